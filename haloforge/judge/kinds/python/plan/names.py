"""Decide which names the tests take from the answer, and which from the prompt or a library."""

from __future__ import annotations

import ast
import builtins
import re
import symtable
import sys
import typing
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from haloforge.core.records import Task
from haloforge.judge.answers.lexing import (
    DEFINITION_NODES,
    IMPORT_NODES,
    parse_python,
)
from haloforge.judge.kinds.python.plan.suite import TESTS_FILE, UnusableTests
from haloforge.judge.languages.python import assemble as assembling
from haloforge.judge.languages.python.assemble.grading import find_used_globals


def require_use(tree: ast.Module, asked: Sequence[str], names: Sequence[str]) -> None:
    """Raise UnusableTests if the tests use nothing from the answer, so that every answer would pass."""
    defined = [node.name for node in tree.body if isinstance(node, DEFINITION_NODES)]
    test_helpers = [name for name in defined if not name.lower().startswith(("test", "check"))]

    defines_entry_point = not set(test_helpers).isdisjoint(names)
    asks_only_builtins = all(hasattr(builtins, name) for name in asked)
    if not asked or (defines_entry_point and asks_only_builtins):
        why = f"they define {', '.join(test_helpers)} themselves and " if test_helpers else "they "
        raise UnusableTests(f"its tests check nothing: {why}never call the answer")


def divide_names(
    task: Task,
    nodes: Sequence[ast.AST],
    tests: str,
    entry_points: tuple[str, ...],
    reference: str | None,
    imports_answer: bool,
) -> tuple[str, tuple[str, ...]]:
    """Return the code that runs before the tests, and the names that the tests take from the answer."""
    reference_imports, reference_names = _read_reference(reference)
    used, bound = find_globals(tests)

    # A builtin's name counts only if the answer is meant to redefine it.
    replaced = reference_names.union(entry_points)
    needed = {name for name in used - bound if name in replaced or not hasattr(builtins, name)}

    # Provide the prompt's code and the reference's imports, then the imports that the tests omit.
    lines: list[str] = []
    given: set[str] = set()
    variables = find_reassigned_globals(reference or "")  # the answer changes these, so the tests get no copy
    for node in [*assembling.find_given_code(task, entry_points), *reference_imports]:
        new_names = assembling.find_bound_names(node) - given - variables - set(entry_points)
        if new_names:
            given |= new_names
            text = ast.unparse(node)
            lines.append(_try_import(text) if isinstance(node, IMPORT_NODES) else text)

    for name in sorted((_find_used_modules(nodes) & needed) - given - set(entry_points)):
        given.add(name)
        lines.append(f"import {name}")
    for name in sorted((COMPARISON_HELPERS.keys() & needed) - given - reference_names - {task.entry_point}):
        if not re.search(rf"\b(def|class)\s+{name}\b", task.text):
            given.add(name)
            lines.append(_try_import(COMPARISON_HELPERS[name]))
    given_code = "\n".join(lines) if given & needed else ""

    asked = needed - given
    if variables:
        asked |= variables & find_globals(given_code).used  # the prompt's helpers may read them too
    if not asked and not imports_answer:  # the answer's function may be named like a builtin
        asserts = [node for node in nodes if isinstance(node, ast.Assert)]
        checked = {name for node in asserts for name in assembling.list_callees(node)[:1]}
        asked = (checked & used) - bound
    return given_code, tuple(sorted(name for name in asked if not name.startswith("__")))


def _read_reference(reference: str | None) -> tuple[list[ast.stmt], set[str]]:
    """Return the reference's imports, and the names that its other statements bind."""
    tree = parse_python(reference or "")
    statements = tree.body if tree else []

    imports: list[ast.stmt] = []
    names: set[str] = set()
    for node in statements:
        if isinstance(node, IMPORT_NODES):
            imports.append(node)
        else:
            names |= assembling.find_bound_names(node)
    return imports, names


def list_class_names(prompt: str) -> tuple[str, ...]:
    """Return the prompt's capitalised words, except those that begin a sentence or belong to Python itself."""
    words = set(re.findall(r"(?:(?<=[a-z,>] )|(?<=[`*]))[A-Z]\w*", prompt))
    return tuple(sorted(words - {"Python", *typing.__all__, *dir(builtins)}))


def may_ask_for_classes(prompt: str) -> bool:
    """Whether the prompt speaks of classes, or at least not of functions."""
    return bool(re.search(r"(?i)class|enum|object|type\b", prompt)) or not re.search(r"(?i)function|\bdef ", prompt)


def find_reassigned_globals(code: str) -> set[str]:
    """Return the names in the code's `global` statements."""
    tree = parse_python(code) if "global" in code else None
    if tree is None:
        return set()
    return {name for node in ast.walk(tree) if isinstance(node, ast.Global) for name in node.names}


def _try_import(statement: str) -> str:
    return f"try: {statement}\nexcept ImportError: pass"


COMPARISON_HELPERS = {
    **{name: f"from math import {name}" for name in ("isclose", "isnan", "isinf", "inf", "nan")},
    **{name: f"from collections import {name}" for name in ("Counter", "OrderedDict", "defaultdict", "deque")},
    **{name: f"from pytest import {name}" for name in ("approx", "raises")},
    **{name: f"import {name}" for name in ("pytest", "numpy", "pandas")},
    "allclose": "from numpy import allclose",
    "deepcopy": "from copy import deepcopy",
    "np": "import numpy as np",
    "pd": "import pandas as pd",
}
"""Helpers for comparisons that tests may use without importing them. An answer's own versions could accept anything."""


class _Globals(NamedTuple):
    """The global names of a module."""

    used: set[str]
    bound: set[str]


def find_globals(source: str) -> _Globals:
    top = symtable.symtable(source, TESTS_FILE, "exec")
    bound = {
        symbol.get_name()
        for symbol in top.get_symbols()
        if symbol.is_assigned() or symbol.is_imported() or symbol.is_namespace()
    }
    return _Globals(find_used_globals(top), bound)


def refuse_checks_from_answer(
    nodes: Sequence[ast.AST], from_answer: set[str], modules: tuple[str, ...], entry_point: str | None
) -> None:
    """Raise UnusableTests if the tests take an assertion or a test's decorator from the answer.

    `from_answer` holds the names that the tests use without importing them. Those that they import are added here.
    """
    for node in nodes:
        if isinstance(node, ast.ImportFrom) and node.module in modules:
            from_answer |= assembling.find_bound_names(node)
        elif isinstance(node, ast.Import):
            for alias in node.names:
                if alias.name in modules:
                    from_answer.add(alias.asname or alias.name.partition(".")[0])

    # An assertion of the answer's could accept anything, and a decorator of the answer's could skip a test.
    unsafe = {name for name in from_answer if name.startswith("assert") and name != entry_point}
    for node in nodes:
        if isinstance(node, DEFINITION_NODES) and node.name.lower().startswith("test"):
            for decorator in filter(_may_skip_test, node.decorator_list):
                unsafe |= from_answer & {part.id for part in ast.walk(decorator) if isinstance(part, ast.Name)}
    if unsafe:
        raise UnusableTests(
            f"its tests take {', '.join(sorted(unsafe))} from the answer, which could then skip the checks; define it "
            "in the tests"
        )


def _may_skip_test(decorator: ast.expr) -> bool:
    """Whether the names in a decorator decide if its test runs. They do not in a written-out list of parameters."""
    match decorator:
        case ast.Call(ast.Attribute(attr="parametrize") as callee, [_, ast.List(cases) | ast.Tuple(cases)]):
            is_pytests = ast.unparse(callee).startswith("pytest.")
            has_marks = any(isinstance(node, ast.keyword) and node.arg == "marks" for node in ast.walk(decorator))
            return not is_pytests or has_marks or any(isinstance(case, ast.Starred) for case in cases)
    return True


def _find_used_modules(nodes: Iterable[ast.AST]) -> set[str]:
    """Return the standard modules whose attributes the tests use, such as `sys` for `sys.maxsize`."""
    dotted = [node.value for node in nodes if isinstance(node, ast.Attribute)]
    return {base.id for base in dotted if isinstance(base, ast.Name)} & sys.stdlib_module_names
