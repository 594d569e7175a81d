"""Build whole Python programs: compile once as a syntax check, then run in a sandbox with a preloaded interpreter.

Answers with tests in Python are handled by kinds/python/.
"""

from __future__ import annotations

from functools import partial

from haloforge.judge.languages.python.libraries import Libraries
from haloforge.judge.verifiers.builds import Build, Language, Unit

_SCRIPT = "haloforge.judge.sandbox.script"
_PRELOADED_MODULES = (
    "bisect", "collections", "copy", "datetime", "decimal", "fractions", "functools", "heapq", "io", "itertools",
    "math", "operator", "queue", "random", "re", "string", "threading", "typing",
)  # fmt: skip
"""Common imports of stdin/stdout programs. Preloading all of them costs less than importing one in each run."""


def make_python_row(libraries: Libraries) -> dict[str, Language]:
    """Return Python's toolchain entry, for programs that may import these libraries."""
    return {
        "python": Language(
            name="python",
            tools=("python",),
            build=partial(_build, libraries),
            run=(f"{_SCRIPT}:main", "main.py"),
            only_parsed=True,
            ready=partial(libraries.make_flavour, _PRELOADED_MODULES),
        )
    }


def _build(libraries: Libraries, unit: Unit) -> Build:
    return Build(((f"{_SCRIPT}:check", unit.main),), flavour=libraries.make_flavour(_PRELOADED_MODULES))


PYTHON = make_python_row(Libraries())
TOOLCHAINS = {"python": PYTHON}
