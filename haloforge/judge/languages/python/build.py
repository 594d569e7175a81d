"""Build whole Python programs: compile once as a syntax check, then run in a sandbox with a preloaded interpreter.

Answers with tests in Python are handled by kinds/python/.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache, partial

from haloforge.judge.sandbox import Flavour, modules, packages
from haloforge.judge.verifiers.builds import Build, Language, Unit

_SCRIPT = "haloforge.judge.sandbox.script"
_PRELOADED_MODULES = (
    "bisect", "collections", "copy", "datetime", "decimal", "fractions", "functools", "heapq", "io", "itertools",
    "math", "operator", "queue", "random", "re", "string", "threading", "typing",
)  # fmt: skip
"""Common imports of stdin/stdout programs. Preloading all of them costs less than importing one in each run."""


def make_python_row(names: Sequence[str] = ()) -> dict[str, Language]:
    """Return Python's toolchain entry. `names` are the pip names of extra packages that programs may import."""
    names = tuple(names)
    return {
        "python": Language(
            name="python",
            tools=("python",),
            build=partial(_build, names),
            run=(f"{_SCRIPT}:main", "main.py"),
            only_parsed=True,
            ready=partial(_flavour, names),
        )
    }


def _build(names: tuple[str, ...], unit: Unit) -> Build:
    return Build(((f"{_SCRIPT}:check", unit.main),), flavour=_flavour(names))


@cache
def _flavour(names: tuple[str, ...]) -> Flavour:
    """Return the sandbox flavour with these packages. Raises MissingTool if one is absent."""
    return Flavour((*_PRELOADED_MODULES, *modules(names)), packages(names))


PYTHON = make_python_row()
TOOLCHAINS = {"python": PYTHON}
