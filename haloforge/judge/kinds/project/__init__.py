"""Judges answers to tasks that were mined from a project, with the project's own tests and environment.

    kind.py              reads and writes rows, and gives the prompt's form; sending.py sends a project to a node
    verifier.py          turns an answer into a verdict, which is `violation` if the answer tampers with the tests
    placing.py           inserts the answer (blocks.py) and its helpers (helpers.py) into its function; text only
    stored.py            the project archive beside the tasks: files, environments, tests and their line coverage
    layout.py            a project's parts, sources and tests; manifests.py finds its root and its members
    rechecking.py        finds the tests that still pass after an environment has changed
    suites/              how the tests of each language are built and run
    workspace.py         a sandbox that holds a copy of the project for many verdicts
    workspace_server.py  runs inside it: starts and kills commands, and has tree.py roll back what they wrote

haloforge/data/mining makes such tasks.
"""
