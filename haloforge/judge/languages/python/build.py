"""Python: whole programs, compiled once to see that they can be, then called in a box that holds a Python already.

Not here: answers with tests in Python (verifier.py).
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache, partial

from haloforge.judge.sandbox import Flavour, modules, packages
from haloforge.judge.verifiers.builds import Build, Language, Unit

_SCRIPT = "haloforge.judge.sandbox.script"
_USUAL = (
    "bisect", "collections", "copy", "datetime", "decimal", "fractions", "functools", "heapq", "io", "itertools",
    "math", "operator", "queue", "random", "re", "string", "threading", "typing",
)  # fmt: skip
"""What programs that read and print usually import: each would cost a run more than holding all of them costs a box."""


def make_python_row(names: Sequence[str] = ()) -> dict[str, Language]:
    """The row, with packages that programs may import besides the standard library, by the names that pip has."""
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
    """Raises MissingTool: a package is absent."""
    return Flavour((*_USUAL, *modules(names)), packages(names))


PYTHON = make_python_row()
TOOLCHAINS = {"python": PYTHON}
