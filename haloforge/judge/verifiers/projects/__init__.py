"""Answers to tasks that were mined from a project, judged by its own tests in its own environment.

    verifier.py          from an answer to a verdict, which is a violation if the answer tampers with the tests
    placing.py           puts the answer (blocks.py) and its helpers (helpers.py) into its function; text only
    stored.py            the project stored beside the tasks: files, environments, tests and the lines that they reach
    rechecking.py        finds the tests that still hold after an environment has changed
    suites/              how the tests of each language are built and run
    workspace.py         a sandbox that holds a copy of the project for many verdicts
    workspace_server.py  runs inside it: starts commands, ends them, and has tree.py undo what they wrote

haloforge/data/mining makes such tasks.
"""
