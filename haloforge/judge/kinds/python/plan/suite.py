"""The result of a plan: a task's tests, compiled and ready to run."""

from __future__ import annotations

import ast
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from haloforge.judge.answers.lexing import (
    mask_literals,
)
from haloforge.judge.kinds.python import bytecode
from haloforge.judge.kinds.python.marks import MarkInserter

ASSERTS = "asserts"
UNITTEST = "unittest"
PYTEST = "pytest"
TESTS_FILE = "tests.py"


@dataclass(frozen=True, slots=True)
class Suite:
    """A task's tests, ready to run."""

    kind: str
    text: str = ""
    """The tests as the task has them; "" for a project, whose tests are files."""
    program: str = ""
    """The compiled `text`, with a mark after each check. This is what is executed."""
    path: str = TESTS_FILE
    given: str = ""
    """Compiled code from the prompt and the reference that the tests use. It runs in the tests' sandbox, so the
    answer cannot replace it."""
    asked: tuple[str, ...] = ()
    """Names that the tests use and that only the answer defines."""
    reassigned: tuple[str, ...] = ()
    """Those of `asked` that the answer's functions assign to. The tests must read them anew at each use."""
    helpers: Mapping[str, str] = field(default_factory=dict)
    """The functions of `given` that the tests use: name → AST dump."""
    modules: tuple[str, ...] = ("solution",)
    """Names by which tests import the answer."""
    libraries: tuple[str, ...] = ()
    """The modules of a user's environment that the tests import."""
    code_path: str = "solution.py"
    sites: int = 0
    """The number of checks if they are counted one by one, or 0 if whole tests are counted."""
    steady: frozenset[int] = frozenset()
    """Marks of checks outside any branch. An answer must reach those of them that the reference reaches."""
    certain: frozenset[int] = frozenset()
    """Marks of checks that every answer must reach, with a reference or without."""
    compares_identity: bool = False
    """Whether the tests ask if two objects are the same one."""
    class_names: tuple[str, ...] = ()
    """The words of the prompt that may name a class."""
    has_constructors: bool = True
    """Whether a call such as `Area(2)` constructs an object. It does not if the prompt asks only for functions."""
    keeps_output: bool = False
    """Whether what the tests and the answer print is compared with the task's `tests_output`."""
    targets: tuple[str, ...] = ()
    """Test modules (unittest) or paths (pytest)."""
    discover: str = ""
    files: Mapping[str, str] = field(default_factory=dict)
    """Path → text of the files in the tests' sandbox."""
    beside: Mapping[str, str] = field(default_factory=dict)
    """Path → text of the files in the answer's sandbox: all of a project that is not a test."""

    def spec(self) -> dict[str, Any]:
        """Return the suite as JSON data for haloforge.judge.kinds.python.suites."""
        names = (
            "kind", "text", "path", "asked", "reassigned", "modules", "targets", "discover", "compares_identity",
            "class_names", "has_constructors", "keeps_output", "code_path", "program", "given",
        )  # fmt: skip
        return {name: getattr(self, name) for name in names}


class UnusableTests(Exception):
    """The tests cannot be run. The message says why, and begins with "its …"."""


_IDENTITY_CHECK = re.compile(r"\sis\s+(?!(?:not\s+)?(?:None|True|False)\b)|\bassertIs(?:Not)?\(|\bid\(")
"""A comparison by identity, other than with None, True or False."""


def asks_identity(tests: str) -> bool:
    return bool(_IDENTITY_CHECK.search(tests) and _IDENTITY_CHECK.search(mask_literals(tests, "python")))


def write_marked_file(tree: ast.Module, path: str, marks: MarkInserter, as_bytecode: bool) -> str:
    """Return the source of a module that runs `tree` with marks inserted."""
    code = bytecode.dump_code(marks.insert(tree), path, as_bytecode)
    return f"exec(__import__('sys').modules['{bytecode.__name__}'].load_code('{code}'))\n" if code else ""
