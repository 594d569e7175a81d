"""What runs in the project's own Python, 3.8 or later, inside the sandbox. It needs the standard library alone.

The owner's test command runs as it is. At the moment where pytest or unittest would run the tests that it has
collected, serving.py takes over: each job is a fork, which replaces the code of one function and runs some tests. In
a verdict, watching.py notices what that function reaches for.

These files are copied into the sandbox as the package `haloforge_inside`; starting.py is its `sitecustomize`.
"""

HANGS = "it hangs when it is imported"
