"""Plan how a task's Python tests are run. The plan depends only on the task, never on an answer."""

from __future__ import annotations

import ast
import base64
import builtins
import keyword
import marshal
import re
import shlex
import symtable
import sys
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import PurePosixPath
from typing import Any, NamedTuple

from haloforge.core.long_numbers import compile_python, in_hexadecimal, parse_module
from haloforge.core.records import Task
from haloforge.judge.answers.lexing import (
    DEFINITION_NODES,
    FUNCTION_NODES,
    IMPORT_NODES,
    explain_syntax_error,
    mask_literals,
    parse_python,
)
from haloforge.judge.languages.python import assemble as assembling
from haloforge.judge.languages.python.assemble.grading import find_used_globals
from haloforge.judge.languages.python.marks import MarkInserter, is_check

ASSERTS = "asserts"
UNITTEST = "unittest"
PYTEST = "pytest"
_TESTS_FILE = "tests.py"
_PYTEST_FILE = "test_of_the_task.py"


@dataclass(frozen=True, slots=True)
class Suite:
    """A task's tests, ready to run."""

    kind: str
    text: str = ""
    """The tests as the task has them; "" for a project, whose tests are files."""
    program: bytes = b""
    """The compiled `text`, with a mark after each check. This is what is executed."""
    path: str = _TESTS_FILE
    given: bytes = b""
    """Compiled code from the prompt and the reference that the tests use. It runs in the tests' sandbox, so the
    answer cannot replace it."""
    asked: tuple[str, ...] = ()
    """Names that the tests use and that only the answer defines."""
    helpers: Mapping[str, str] = field(default_factory=dict)
    """The functions of `given` that the tests use: name → AST dump."""
    modules: tuple[str, ...] = ("solution",)
    """Names by which tests import the answer."""
    code_path: str = "solution.py"
    sites: int = 0
    """The number of checks if they are counted one by one, or 0 if whole tests are counted."""
    steady: frozenset[int] = frozenset()
    """Marks of checks outside any branch. An answer must reach those of them that the reference reaches."""
    certain: frozenset[int] = frozenset()
    """Marks of checks that every answer must reach, with a reference or without."""
    compares_identity: bool = False
    """Whether the tests ask if two objects are the same one."""
    targets: tuple[str, ...] = ()
    """Test modules (unittest) or paths (pytest)."""
    discover: str = ""
    files: Mapping[str, str] = field(default_factory=dict)
    """Path → text of the files in the tests' sandbox."""
    beside: Mapping[str, str] = field(default_factory=dict)
    """Path → text of the files in the answer's sandbox: all of a project that is not a test."""

    def spec(self) -> dict[str, Any]:
        """Return the suite as JSON data for haloforge.judge.languages.python.suites."""
        names = ("kind", "text", "path", "asked", "modules", "targets", "discover", "compares_identity")
        code = {name: base64.b64encode(getattr(self, name)).decode() for name in ("program", "given")}
        return {name: getattr(self, name) for name in names} | code


def add_answer_helpers(suite: Suite, code: str) -> Suite | None:
    """Return a suite that uses the answer's helpers where they differ from the prompt's, or None if none do.

    An answer must pass with both versions: a right function with a broken helper is a wrong answer.
    """
    if not suite.helpers or suite.kind == PYTEST:
        return None

    answer_functions = _dump_functions(code)
    changed = [
        name for name, dump in suite.helpers.items() if name in answer_functions and answer_functions[name] != dump
    ]
    return replace(suite, asked=(*suite.asked, *changed)) if changed else None


def _dump_functions(code: str) -> dict[str, str]:
    """Map the names of top-level functions to their AST dumps."""
    tree = parse_python(code)
    if tree is None:
        return {}
    return {node.name: _dump(node) for node in tree.body if isinstance(node, FUNCTION_NODES)}


def _dump(node: ast.stmt) -> str:
    """Return the node's AST dump, or "" if it is too deep or has a number too long to print."""
    try:
        return ast.dump(node)
    except (RecursionError, ValueError):
        return ""


class UnusableTests(Exception):
    """The tests cannot be run. The message says why, and begins with "its …"."""


def plan_suite(
    task: Task,
    tests: str,
    names: tuple[str, ...],
    reference: str | None,
    kind: str | None = None,
    packages: frozenset[str] = frozenset(),
) -> Suite:
    """Return the suite of a task.

    Args:
        tests: the task's tests with any missing calls added (assemble/); "" for a project.
        names: the entry points.
        reference: the code of a right answer, if there is one.
        kind: ASSERTS, UNITTEST or PYTEST; None detects it from the tests.
        packages: the modules that the sandboxes have besides the standard library.

    Raises:
        UnusableTests: the tests do not parse, are of an unknown kind, check nothing, or import a missing package.
    """
    if task.tests_kind == "files":
        return _plan_project(task, packages)

    kind, tests = _choose_kind_and_text(task, tests, kind)
    tree = parse_module(tests)
    if kind == ASSERTS:
        _call_async_tests(tree)
    nodes = list(ast.walk(tree))
    if reason := _explain_no_checks(tree, kind):
        raise UnusableTests(f"its tests check nothing: {reason}")
    _require_packages([nodes], kind, packages)

    # Decide which names the tests take from the answer. There must be some, but no assertion or test decorator.
    imported = _list_answer_modules(nodes, packages)
    modules = tuple(dict.fromkeys(("solution", *imported)))
    given, asked = _divide_names(task, nodes, tests, names, reference, imports_answer=bool(imported))
    _refuse_unknown_modules(task, nodes, imported, asked)
    _refuse_checks_from_answer(nodes, {*asked}, modules, task.entry_point)
    if not imported and not _INDIRECT_ACCESS.search(tests):
        _require_use(tree, asked, names)

    helpers = {name: dump for name, dump in _dump_functions(given).items() if name in _find_globals(tests).used}
    suite = Suite(kind, tests, asked=asked, helpers=helpers, modules=modules, compares_identity=_asks_identity(tests))
    if kind == PYTEST:
        return _add_pytest_file(suite, tree, given, checks_on_import=tests != task.tests)
    return _add_program(suite, tree, given)


def _choose_kind_and_text(task: Task, tests: str, chosen_kind: str | None) -> tuple[str, str]:
    """Return the kind of the tests, and the text that its runner gets. Raises UnusableTests."""
    tree = parse_python(task.tests)
    if tree is None or explain_syntax_error(task.tests):
        raise UnusableTests(f"its tests are not valid Python: {explain_syntax_error(task.tests)}")

    kind = chosen_kind or _detect_kind(tree, task.tests)
    if kind == ASSERTS:
        return kind, tests

    # Top-level checks that use pytest run during collection, but pytest also needs one test to collect.
    if kind == PYTEST and not chosen_kind and _explain_no_checks(tree, kind) and _has_top_level_checks(tests):
        return kind, tests + "\n\ndef test_statements():\n    pass\n"
    return kind, task.tests  # these runners find and call the tests themselves


def _add_pytest_file(suite: Suite, tree: ast.Module, given: str, checks_on_import: bool) -> Suite:
    """Complete the suite with one file for pytest: the given code, an import of the answer, and the marked tests."""
    head = f"{given}\n"
    if suite.asked:
        head += f"from solution import {', '.join(suite.asked)}"
    futures = [node for node in tree.body if isinstance(node, ast.ImportFrom) and node.module == "__future__"]
    rest = [node for node in tree.body if node not in futures]
    tree.body = [*futures, *parse_module(head).body, *rest]

    marks = MarkInserter()
    files = {_PYTEST_FILE: _write_marked_file(tree, _PYTEST_FILE, marks)}
    suite = replace(suite, path=_PYTEST_FILE, targets=(_PYTEST_FILE,), files=files, steady=frozenset(marks.steady))
    return replace(suite, certain=frozenset(marks.certain)) if checks_on_import else suite


def _add_program(suite: Suite, tree: ast.Module, given: str) -> Suite:
    """Complete a suite of asserts or for unittest with the compiled, marked tests."""
    if suite.kind == UNITTEST:
        tree.body = [node for node in tree.body if not _calls_main(node)]

    marks = MarkInserter()
    program = _compile(marks.visit(tree))
    suite = replace(suite, program=program, given=_compile(parse_module(given)), steady=frozenset(marks.steady))
    if suite.kind == UNITTEST:  # whole tests are counted, not their checks
        return suite
    return replace(suite, sites=marks.count, certain=frozenset(marks.certain))


def is_plainly_usable(task: Task, kind: str | None) -> bool:
    """Whether `plan_suite` is sure to accept the tests: bare asserts on a function that only the answer defines.

    Most tasks in large datasets are like this, and the check costs a fraction of a full plan.
    """
    first = _FIRST_CALL.match(task.tests)
    if not first or task.tests_kind != "python" or kind not in (None, ASSERTS) or task.reference:
        return False

    name = first[1]
    is_given = (
        hasattr(builtins, name) or name in _COMPARISON_HELPERS or name in _LIBRARY_MODULES or keyword.iskeyword(name)
    )
    if is_given or task.entry_point not in (None, name) or _NOT_PLAIN.search(task.tests):
        return False
    return not assembling.find_given_code(task, ()) and not explain_syntax_error(task.tests)


_FIRST_CALL = re.compile(r"assert ([A-Za-z]\w*)\(")
_NOT_PLAIN = re.compile(r"[\n\r](?!assert |\Z)|;|:=|assert\w|pytest")
"""Signs that tests are more than one bare `assert` per line."""
_INDIRECT_ACCESS = re.compile(
    r"\b(?:solution|eval|exec|globals|importlib|__import__|modules|subprocess|runpy|doctest)\b"
)
"""Words by which tests may reach the answer without naming any of its definitions."""


_IDENTITY_CHECK = re.compile(r"\sis\s+(?!(?:not\s+)?(?:None|True|False)\b)|\bassertIs(?:Not)?\(|\bid\(")
"""A comparison by identity, other than with None, True or False."""


def _asks_identity(tests: str) -> bool:
    return bool(_IDENTITY_CHECK.search(tests) and _IDENTITY_CHECK.search(mask_literals(tests, "python")))


def _require_use(tree: ast.Module, asked: Sequence[str], names: Sequence[str]) -> None:
    """Raise UnusableTests if the tests use nothing from the answer, so that every answer would pass."""
    defined = [node.name for node in tree.body if isinstance(node, DEFINITION_NODES)]
    test_helpers = [name for name in defined if not name.lower().startswith(("test", "check"))]

    defines_entry_point = not set(test_helpers).isdisjoint(names)
    asks_only_builtins = all(hasattr(builtins, name) for name in asked)
    if not asked or (defines_entry_point and asks_only_builtins):
        why = f"they define {', '.join(test_helpers)} themselves and " if test_helpers else "they "
        raise UnusableTests(f"its tests check nothing: {why}never call the answer")


def _has_top_level_checks(tests: str) -> bool:
    """Whether statements outside of functions check something, or call `check`."""
    outside = [node for node in parse_module(tests).body if not isinstance(node, FUNCTION_NODES)]
    for top in outside:
        for node in ast.walk(top):
            if isinstance(node, ast.stmt) and (is_check(node) or ast.unparse(node).startswith("check(")):
                return True
    return False


def _explain_no_checks(tree: ast.Module, kind: str) -> str:
    """Return why a runner of this kind would execute no check, or "" if it would execute one."""
    if kind == ASSERTS:
        runs = any(not isinstance(node, DEFINITION_NODES) and not assembling.says_nothing(node) for node in tree.body)
        return "" if runs else "no statement calls the functions that they define"

    if any(isinstance(node, ast.ClassDef) for node in tree.body):
        return ""
    if kind == UNITTEST:
        return "they have no TestCase class"
    has_test = any(isinstance(node, FUNCTION_NODES) and node.name.startswith("test") for node in ast.walk(tree))
    return "" if has_test else "they have no function whose name begins with test"


def _compile(tree: ast.Module, path: str = _TESTS_FILE) -> bytes:
    """Return marshalled bytecode. Sandboxes run the same interpreter as this process."""
    return marshal.dumps(compile_python(tree, path)) if tree.body else b""


def _write_marked_file(tree: ast.Module, path: str, marks: MarkInserter) -> str:
    """Return the source of a module that runs `tree` with marks inserted."""
    code = base64.b64encode(_compile(marks.visit(tree), path)).decode()
    return f"exec(__import__('marshal').loads(__import__('base64').b64decode('{code}')))\n" if code else ""


# ---- names -----------------------------------------------------------------------------------------------


def _divide_names(
    task: Task,
    nodes: Sequence[ast.AST],
    tests: str,
    entry_points: tuple[str, ...],
    reference: str | None,
    imports_answer: bool,
) -> tuple[str, tuple[str, ...]]:
    """Return the code that runs before the tests, and the names that the tests take from the answer."""
    reference_imports, reference_names = _read_reference(reference)
    used, bound = _find_globals(tests)

    # A builtin's name counts only if the answer is meant to redefine it.
    replaced = reference_names.union(entry_points)
    needed = {name for name in used - bound if name in replaced or not hasattr(builtins, name)}

    # Provide the prompt's code and the reference's imports, then the imports that the tests omit.
    lines: list[str] = []
    given: set[str] = set()
    for node in [*assembling.find_given_code(task, entry_points), *reference_imports]:
        new_names = assembling.find_bound_names(node) - given - set(entry_points)
        if new_names:
            given |= new_names
            text = ast.unparse(node)
            lines.append(_try_import(text) if isinstance(node, IMPORT_NODES) else text)

    for name in sorted((_find_used_modules(nodes) & needed) - given - set(entry_points)):
        given.add(name)
        lines.append(f"import {name}")
    for name in sorted((_COMPARISON_HELPERS.keys() & needed) - given - reference_names - {task.entry_point}):
        if not re.search(rf"\b(def|class)\s+{name}\b", task.text):
            given.add(name)
            lines.append(_try_import(_COMPARISON_HELPERS[name]))
    given_code = "\n".join(lines) if given & needed else ""

    asked = needed - given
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


def _try_import(statement: str) -> str:
    return f"try: {statement}\nexcept ImportError: pass"


_COMPARISON_HELPERS = {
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


def _find_globals(source: str) -> _Globals:
    top = symtable.symtable(in_hexadecimal(source), _TESTS_FILE, "exec")
    bound = {
        symbol.get_name()
        for symbol in top.get_symbols()
        if symbol.is_assigned() or symbol.is_imported() or symbol.is_namespace()
    }
    return _Globals(find_used_globals(top), bound)


def _list_answer_modules(nodes: Iterable[ast.AST], packages: frozenset[str]) -> tuple[str, ...]:
    """Return modules that the tests import and that neither Python nor a package provides: they must be the answer."""
    imported = []
    for node in nodes:
        is_relative = isinstance(node, ast.ImportFrom) and node.level
        if not is_relative:
            imported += _list_imported(node)
    return tuple(name for name in dict.fromkeys(imported) if name.partition(".")[0] not in _LIBRARY_MODULES | packages)


def _list_outside_try(nodes: Sequence[ast.AST]) -> list[ast.AST]:
    """Return the nodes outside any `try`. An import inside a `try` is optional."""
    tries = [node for node in nodes if isinstance(node, ast.Try)]
    tried = {id(inner) for node in tries for inner in ast.walk(node)}
    return [node for node in nodes if id(node) not in tried]


def _require_packages(tests: Iterable[Sequence[ast.AST]], kind: str, packages: frozenset[str]) -> None:
    """Raise UnusableTests if the tests import, outside a `try`, a package that their sandbox lacks."""
    available = packages | sys.stdlib_module_names
    if kind == PYTEST:
        available |= {"pytest"}

    for nodes in tests:
        imported = {root for node in _list_outside_try(nodes) for root in _list_imported_roots(node)}
        missing = sorted((imported & _LIBRARY_MODULES) - available)
        if missing:
            remedy = "choose verifier pytest" if missing == ["pytest"] else "name it in verifier.python_packages"
            raise UnusableTests(f"its tests import {', '.join(missing)}, which their sandbox lacks: {remedy}")


def _refuse_unknown_modules(
    task: Task, nodes: Sequence[ast.AST], imported: Sequence[str], asked: Sequence[str]
) -> None:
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


_LIBRARY_MODULES = {
    *sys.stdlib_module_names, "pytest", "numpy", "pandas", "scipy", "sklearn", "matplotlib", "requests", "torch",
    "hypothesis", "parameterized", "ddt", "mock", "nose", "freezegun", "assertpy", "hamcrest", "sure", "expects",
    "sympy", "networkx", "yaml", "dateutil", "pytz", "attr", "attrs", "pydantic", "tensorflow", "jax", "responses",
    "faker", "pytest_mock", "pytest_asyncio", "timeout_decorator", "testfixtures", "deepdiff", "snapshottest",
    "bs4", "PIL", "cv2", "flask", "django", "fastapi", "httpx", "aiohttp", "sqlalchemy", "lxml", "seaborn", "nltk",
    "statsmodels", "polars", "openpyxl", "mpmath", "more_itertools", "sortedcontainers", "requests_mock", "pyfakefs",
}  # fmt: skip
"""Modules that are never taken for the answer. An answer in the place of `hypothesis` would decide what is checked."""


def _refuse_checks_from_answer(
    nodes: Sequence[ast.AST], from_answer: set[str], modules: tuple[str, ...], entry_point: str | None
) -> None:
    """Raise UnusableTests if the tests take an assertion or a test's decorator from the answer.

    `from_answer` holds the names that the tests use without importing them. Those that they import are added here.
    """
    for node in nodes:
        if isinstance(node, ast.ImportFrom) and node.module in modules:
            from_answer |= assembling.find_bound_names(node)
        elif isinstance(node, ast.Import):
            from_answer |= {
                alias.asname or alias.name.partition(".")[0] for alias in node.names if alias.name in modules
            }

    # An assertion of the answer's could accept anything, and a decorator of the answer's could skip a test.
    unsafe = {name for name in from_answer if name.startswith("assert") and name != entry_point}
    for node in nodes:
        if isinstance(node, DEFINITION_NODES) and node.name.lower().startswith("test"):
            for decorator in node.decorator_list:
                unsafe |= from_answer & {part.id for part in ast.walk(decorator) if isinstance(part, ast.Name)}
    if unsafe:
        raise UnusableTests(
            f"its tests take {', '.join(sorted(unsafe))} from the answer, which could then skip the checks; define it "
            "in the tests"
        )


def _find_used_modules(nodes: Iterable[ast.AST]) -> set[str]:
    """Return the standard modules whose attributes the tests use, such as `sys` for `sys.maxsize`."""
    dotted = [node.value for node in nodes if isinstance(node, ast.Attribute)]
    return {base.id for base in dotted if isinstance(base, ast.Name)} & sys.stdlib_module_names


# ---- kinds -----------------------------------------------------------------------------------------------


def _detect_kind(tree: ast.Module, text: str) -> str:
    if "pytest" in text and any(map(_names_pytest, ast.walk(tree))):
        return PYTEST

    classes = [node for node in tree.body if isinstance(node, ast.ClassDef)]
    if any("TestCase" in ast.unparse(base) for node in classes for base in node.bases):
        return UNITTEST

    functions = [node for node in tree.body if isinstance(node, FUNCTION_NODES) and node.name.startswith("test")]
    if not functions and not classes:
        return ASSERTS

    # Only pytest can run what the tests never call themselves: functions with fixtures, and plain classes.
    called = set(assembling.list_callees(tree))
    takes_fixtures = any(node.args.args and node.name not in called for node in functions)
    class_names = [node.name for node in classes]
    has_uncalled_class = any(name.startswith("Test") for name in class_names) and called.isdisjoint(class_names)
    return PYTEST if takes_fixtures or has_uncalled_class else ASSERTS


def _names_pytest(node: ast.AST) -> bool:
    if isinstance(node, ast.Name):
        return node.id == "pytest"
    return "pytest" in _list_imported_roots(node)


def _list_imported(node: ast.AST) -> list[str]:
    if isinstance(node, ast.Import):
        return [alias.name for alias in node.names]
    return [node.module] if isinstance(node, ast.ImportFrom) and node.module else []


def _list_imported_roots(node: ast.AST) -> list[str]:
    return [name.partition(".")[0] for name in _list_imported(node)]


def _calls_main(node: ast.stmt) -> bool:
    if not isinstance(node, ast.Expr) or not isinstance(node.value, ast.Call):
        return False
    return ast.unparse(node.value.func) in ("unittest.main", "main")


def _call_async_tests(tree: ast.Module) -> None:
    """Append a call of each async `test…` function that the tests never call."""
    async_tests = [
        node for node in tree.body if isinstance(node, ast.AsyncFunctionDef) and node.name.startswith("test")
    ]
    called = assembling.list_callees(tree) if async_tests else []
    for node in async_tests:
        if node.name not in called:
            tree.body += parse_module(f"import asyncio\nasyncio.run({node.name}())").body


# ---- projects --------------------------------------------------------------------------------------------


def _plan_project(task: Task, packages: frozenset[str]) -> Suite:
    path = task.code_path or ""
    if not path.endswith(".py"):
        raise UnusableTests(f"its code_path is {path!r}, which is not a Python file")
    kind, arguments = _parse_command(task.cmd)
    modules = tuple(name for name in _list_module_names(path) if not _is_package(name, path, task.files))

    # The tests' sandbox gets every file but the answer's. The answer's sandbox gets none of the tests.
    files = {name: text for name, text in task.files.items() if name != path}
    non_test_files = {name: text for name, text in files.items() if not _is_test(name, text)}
    tests = {name: text for name, text in files.items() if name not in non_test_files}

    marks = MarkInserter()
    marked = {}
    for name, text in tests.items():
        if name.endswith(".py") and _has_checks(text):
            marked[name] = _write_marked_file(parse_module(text), name, marks)

    asked = _find_star_imported_names(files.values())
    trees = filter(None, map(parse_python, tests.values()))
    _require_packages([list(ast.walk(tree)) for tree in trees], kind, packages)
    suite = Suite(
        kind,
        asked=asked,
        modules=modules,
        code_path=path,
        steady=frozenset(marks.steady),
        compares_identity=any(map(_asks_identity, tests.values())),
        files=files | marked,
        beside=non_test_files,
    )

    if kind == PYTEST:
        return replace(suite, targets=tuple(arguments or ["."]))
    if arguments[:1] == ["discover"] or not arguments:
        return replace(suite, discover=arguments[1] if len(arguments) > 1 else ".")
    targets = [word.removesuffix(".py").replace("/", ".") if word.endswith(".py") else word for word in arguments]
    return replace(suite, targets=tuple(targets))


def _has_checks(text: str) -> bool:
    tree = parse_python(text)
    return tree is not None and any(isinstance(node, ast.stmt) and is_check(node) for node in ast.walk(tree))


def _find_star_imported_names(texts: Iterable[str]) -> tuple[str, ...]:
    """Return the names that these files can only have from an `import *`."""
    names: set[str] = set()
    for text in texts:
        if parse_python(text) and re.search(r"^\s*from .+ import \*", text, re.M):
            used, bound = _find_globals(text)
            names |= used - bound - set(dir(builtins))
    return tuple(sorted(name for name in names if not name.startswith("__")))


def _parse_command(cmd: str | None) -> tuple[str, list[str]]:
    """Return the kind of a project's tests, and the modules or paths that its command names. Raises UnusableTests."""
    with suppress(ValueError):  # an unclosed quote, or no words
        words = shlex.split(cmd or "", comments=True)
        if words[1:2] == ["-m"] and words[0].startswith("python"):
            words = words[2:]
        runner, *arguments = words
        if runner in ("unittest", "pytest", "py.test"):
            kind = UNITTEST if runner == "unittest" else PYTEST
            return kind, [word for word in arguments if not word.startswith("-")]
    raise UnusableTests(f"its cmd is {cmd!r}; expected python -m unittest or pytest, with modules or paths")


def _list_module_names(path: str) -> tuple[str, ...]:
    """Return the names by which tests may import a file: mod, src.pkg.mod and pkg.mod for `src/pkg/mod.py`."""
    parts = [part for part in PurePosixPath(path).with_suffix("").parts if part != "."]
    if parts[-1] == "__init__" and len(parts) > 1:
        parts.pop()
    names = [".".join(parts[at:]) for at in range(len(parts))]
    return (*names[-1:], *names[:-1])


def _is_package(name: str, path: str, files: Mapping[str, str]) -> bool:
    """Whether `name` is a package, and so not the module at `path`: `slugify/slugify.py` is not `slugify`."""
    init_file = f"/{name.replace('.', '/')}/__init__.py"
    return f"/{path}" != init_file and any(f"/{file}".endswith(init_file) for file in files if file != path)


def _is_test(name: str, text: str) -> bool:
    path = PurePosixPath(name)
    tree = parse_python(text) if path.suffix == ".py" else None
    roots = {root for node in ast.walk(tree) for root in _list_imported_roots(node)} if tree else set()
    return (
        path.name.startswith(("test_", "conftest"))
        or path.stem.endswith(("_test", "_tests"))
        or bool({"tests", "test"} & set(path.parts[:-1]))
        or any(part.startswith(".") for part in path.parts)
        or "expected" in path.name
        or bool(roots & {"unittest", "pytest"})
    )
