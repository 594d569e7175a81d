"""Tell which modules that tests import are libraries, and which are the answer."""

from __future__ import annotations

import ast
import re
import sys
from collections.abc import Iterable, Sequence

from haloforge.core.records import Task
from haloforge.judge.languages.python.plan.suite import PYTEST, UnusableTests


def list_answer_modules(nodes: Iterable[ast.AST], packages: frozenset[str]) -> tuple[str, ...]:
    """Return modules that the tests import and that neither Python nor a package provides: they must be the answer."""
    imported = []
    for node in nodes:
        is_relative = isinstance(node, ast.ImportFrom) and node.level
        if not is_relative:
            imported += _list_imported(node)

    libraries = LIBRARY_MODULES | packages
    return tuple(name for name in dict.fromkeys(imported) if name.partition(".")[0] not in libraries)


def _list_outside_try(nodes: Sequence[ast.AST]) -> list[ast.AST]:
    """Return the nodes outside any `try`. An import inside a `try` is optional."""
    tries = [node for node in nodes if isinstance(node, ast.Try)]
    tried = {id(inner) for node in tries for inner in ast.walk(node)}
    return [node for node in nodes if id(node) not in tried]


def require_packages(tests: Iterable[Sequence[ast.AST]], kind: str, packages: frozenset[str]) -> None:
    """Raise UnusableTests if the tests import, outside a `try`, a package that their sandbox lacks."""
    available = packages | sys.stdlib_module_names
    if kind == PYTEST:
        available |= {"pytest"}

    for nodes in tests:
        imported = {root for node in _list_outside_try(nodes) for root in list_imported_roots(node)}
        missing = sorted((imported & LIBRARY_MODULES) - available)
        if missing:
            remedy = "choose verifier pytest" if missing == ["pytest"] else "name it in verifier.python_packages"
            raise UnusableTests(f"its tests import {', '.join(missing)}, which their sandbox lacks: {remedy}")


def refuse_unknown_modules(task: Task, nodes: Sequence[ast.AST], imported: Sequence[str], asked: Sequence[str]) -> None:
    """Raise UnusableTests if the tests already reach the answer, and also import a module that the task never names."""
    taken = _find_taken_names(nodes, imported)
    has_star = any("*" in names for names in taken.values())
    if has_star or not task.text:  # then nothing tells which module is the answer
        return

    mentioned = {"solution", "main", *re.findall(r"\w+", f"{task.text} {task.reference} {task.entry_point}")}
    unknown = []
    for module, names in taken.items():
        if names and mentioned.isdisjoint([*module.split("."), *names]):
            unknown.append(module)

    has_answer_already = not mentioned.isdisjoint(asked) or len(unknown) < len(taken)
    if unknown and has_answer_already:
        raise UnusableTests(
            f"its tests import {', '.join(sorted(unknown))}, which their sandbox lacks: name it in "
            "verifier.python_packages, or in the prompt if the answer is to be that module"
        )


def _find_taken_names(nodes: Sequence[ast.AST], modules: Sequence[str]) -> dict[str, set[str]]:
    """Map each of these modules that is imported outside of a `try` to the names that the tests take from it."""
    taken: dict[str, set[str]] = {}
    for node in _list_outside_try(nodes):
        if isinstance(node, ast.ImportFrom) and node.module and node.module in modules:
            taken.setdefault(node.module, set()).update(alias.name for alias in node.names)
        elif isinstance(node, ast.Import):
            for alias in node.names:
                if alias.name in modules:
                    taken[alias.name] = _find_attributes(nodes, owner=alias.asname or alias.name)
    return taken


def _find_attributes(nodes: Sequence[ast.AST], owner: str) -> set[str]:
    return {node.attr for node in nodes if isinstance(node, ast.Attribute) and ast.unparse(node.value) == owner}


LIBRARY_MODULES = {
    *sys.stdlib_module_names, "pytest", "numpy", "pandas", "scipy", "sklearn", "matplotlib", "requests", "torch",
    "hypothesis", "parameterized", "ddt", "mock", "nose", "freezegun", "assertpy", "hamcrest", "sure", "expects",
    "sympy", "networkx", "yaml", "dateutil", "pytz", "attr", "attrs", "pydantic", "tensorflow", "jax", "responses",
    "faker", "pytest_mock", "pytest_asyncio", "timeout_decorator", "testfixtures", "deepdiff", "snapshottest",
    "bs4", "PIL", "cv2", "flask", "django", "fastapi", "httpx", "aiohttp", "sqlalchemy", "lxml", "seaborn", "nltk",
    "statsmodels", "polars", "openpyxl", "mpmath", "more_itertools", "sortedcontainers", "requests_mock", "pyfakefs",
}  # fmt: skip
"""Modules that are never taken for the answer. An answer in the place of `hypothesis` would decide what is checked."""


def _list_imported(node: ast.AST) -> list[str]:
    if isinstance(node, ast.Import):
        return [alias.name for alias in node.names]
    return [node.module] if isinstance(node, ast.ImportFrom) and node.module else []


def list_imported_roots(node: ast.AST) -> list[str]:
    return [name.partition(".")[0] for name in _list_imported(node)]
