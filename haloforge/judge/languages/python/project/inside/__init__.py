"""Code that runs inside the sandbox, in the project's own Python (3.8 or later). It uses only the standard library.

The owner's test command runs unchanged. When pytest or unittest is about to run the collected tests, serving.py takes
over: each job is a fork, which replaces the code of one function and runs some tests. When an answer is judged,
watching.py reports its "reaches": attempts to access the tests, the test framework or the interpreter's internals.

These files are copied into the sandbox as the package `haloforge_inside`; starting.py is its `sitecustomize`.
"""

HANGS = "it hangs when it is imported"
