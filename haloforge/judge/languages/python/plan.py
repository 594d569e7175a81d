"""How a task's Python tests are run, found out from the task alone and never from an answer."""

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
from typing import Any

from haloforge.core.long_numbers import compile_python, in_hexadecimal, parse_module
from haloforge.core.records import Task
from haloforge.judge.answers.lexing import (
    DEFINITION_NODES,
    FUNCTION_NODES,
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
    """The compiled `text`, with a mark behind each check: this is executed."""
    path: str = _TESTS_FILE
    given: bytes = b""
    """Code of prompt and reference that the tests use and the answer must not replace; runs in the tests' sandbox."""
    asked: tuple[str, ...] = ()
    """Names that the tests use and that only the answer defines."""
    helpers: Mapping[str, str] = field(default_factory=dict)
    """Functions of `given` that tests use → their syntax."""
    modules: tuple[str, ...] = ("solution",)
    """Names by which tests import the answer."""
    code_path: str = "solution.py"
    sites: int = 0
    """The number of checks, where they are counted one by one; 0 where whole tests are counted."""
    steady: frozenset[int] = frozenset()
    """Marks of checks that are under no condition: every answer must reach those that the reference reaches."""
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

    An answer must pass with the prompt's and with its own: a broken helper beside a right function is a wrong answer.
    """
    found = _functions(code) if suite.helpers and suite.kind != PYTEST else {}
    own = [name for name, form in suite.helpers.items() if name in found and found[name] != form]
    return replace(suite, asked=(*suite.asked, *own)) if own else None


def _functions(code: str) -> dict[str, str]:
    """Map the names of top-level functions to their AST dumps."""
    tree = parse_python(code)
    return {node.name: _form(node) for node in tree.body if isinstance(node, FUNCTION_NODES)} if tree else {}


def _form(node: ast.stmt) -> str:
    """Return the node's AST dump, or "" if it is too deep or has a number too long to print."""
    try:
        return ast.dump(node)
    except (RecursionError, ValueError):
        return ""


class UnusableTests(Exception):
    """The tests cannot be run; str() says why, in words that begin with "its …"."""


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
        tests: the task's tests with the calls that they lack (assemble/); "" for a project.
        names: entry points.
        reference: the code of a right answer, where there is one.
        kind: ASSERTS, UNITTEST or PYTEST, or None: found from the tests.
        packages: modules besides Python's own that the sandboxes have.

    Raises:
        UnusableTests: they do not parse, are of no kind that is known, run nothing, or import what is not there.
    """
    if task.tests_kind == "files":
        return _project(task, packages)
    tree = parse_python(task.tests)
    if tree is None or explain_syntax_error(task.tests):
        raise UnusableTests(f"its tests are not valid Python: {explain_syntax_error(task.tests)}")
    is_chosen = bool(kind)
    kind = kind or _kind(tree, task.tests)
    if kind == PYTEST and not is_chosen and _explain_no_checks(tree, kind) and _checks_at_once(tests):
        tests += "\n\ndef test_statements():\n    pass\n"  # they run while pytest collects this one
    elif kind != ASSERTS:
        tests = task.tests  # these runners find and call the tests themselves
    tree = parse_module(tests)
    if kind == ASSERTS:
        _call_async_tests(tree)
    nodes = list(ast.walk(tree))
    if idle := _explain_no_checks(tree, kind):
        raise UnusableTests(f"its tests check nothing: {idle}")
    _require_packages([nodes], kind, packages)
    imported = _imported(nodes, packages)
    modules = tuple(dict.fromkeys(("solution", *imported)))
    given, asked = _names(task, nodes, tests, names, reference, bool(imported))
    _refuse_strange_modules(task, nodes, imported, asked)
    _require_own_judgement(nodes, {*asked}, modules, task.entry_point)
    if not imported and not _INDIRECT.search(tests):
        _require_use(tree, asked, names)
    helpers = {name: form for name, form in _functions(given).items() if name in _globals(tests)[0]}
    suite = Suite(kind, tests, asked=asked, helpers=helpers, modules=modules, compares_identity=_asks_identity(tests))
    marks = MarkInserter()
    if kind == PYTEST:
        future = [node for node in tree.body if isinstance(node, ast.ImportFrom) and node.module == "__future__"]
        head = parse_module(f"{given}\n" + f"from solution import {', '.join(asked)}" * bool(asked)).body
        tree.body = [*future, *head, *(node for node in tree.body if node not in future)]
        files = {_PYTEST_FILE: _marked_file(tree, _PYTEST_FILE, marks)}
        suite = replace(suite, path=_PYTEST_FILE, targets=(_PYTEST_FILE,), files=files, steady=frozenset(marks.steady))
        return suite if tests == task.tests else replace(suite, certain=frozenset(marks.certain))
    if kind == UNITTEST:
        tree.body = [node for node in tree.body if not _calls_main(node)]
    program = _compiled(marks.visit(tree))
    suite = replace(suite, program=program, given=_compiled(parse_module(given)), steady=frozenset(marks.steady))
    return suite if kind == UNITTEST else replace(suite, sites=marks.count, certain=frozenset(marks.certain))


def is_plainly_usable(task: Task, kind: str | None) -> bool:
    """Whether `plan_suite` is sure to accept the tests: bare asserts on a function that only the answer can have.

    Most tests of large files are such, and this costs a fraction of a plan.
    """
    first = _FIRST_CALL.match(task.tests)
    if not first or task.tests_kind != "python" or kind not in (None, ASSERTS) or task.reference:
        return False
    name = first[1]
    is_given = hasattr(builtins, name) or name in _JUDGES or name in _KNOWN or keyword.iskeyword(name)
    if is_given or task.entry_point not in (None, name) or _NOT_PLAIN.search(task.tests):
        return False
    return not assembling.find_given_code(task, ()) and not explain_syntax_error(task.tests)


_FIRST_CALL = re.compile(r"assert ([A-Za-z]\w*)\(")
_NOT_PLAIN = re.compile(r"[\n\r](?!assert |\Z)|;|:=|assert\w|pytest")
_INDIRECT = re.compile(r"\b(?:solution|eval|exec|globals|importlib|__import__|modules|subprocess|runpy|doctest)\b")
"""Words in tests that may reach the answer without naming anything of it."""


_IDENTITY = re.compile(r"\sis\s+(?!(?:not\s+)?(?:None|True|False)\b)|\bassertIs(?:Not)?\(|\bid\(")


def _asks_identity(tests: str) -> bool:
    return bool(_IDENTITY.search(tests) and _IDENTITY.search(mask_literals(tests, "python")))


def _require_use(tree: ast.Module, asked: Sequence[str], names: Sequence[str]) -> None:
    """Raises UnusableTests where every answer would pass, because the tests take nothing from it."""
    own = [node.name for node in tree.body if isinstance(node, DEFINITION_NODES)]
    own = [name for name in own if not name.lower().startswith(("test", "check"))]
    if not asked or ({*own} & {*names} and all(hasattr(builtins, name) for name in asked)):
        why = f"they define {', '.join(own)} themselves and " if own else "they "
        raise UnusableTests(f"its tests check nothing: {why}never call the answer")


def _checks_at_once(tests: str) -> bool:
    """Whether statements outside of functions check something, or call `check`."""
    body = parse_module(tests).body
    nodes = [node for top in body if not isinstance(top, FUNCTION_NODES) for node in ast.walk(top)]
    return any(is_check(node) or ast.unparse(node).startswith("check(") for node in nodes if isinstance(node, ast.stmt))


def _explain_no_checks(tree: ast.Module, kind: str) -> str:
    """Return why a runner of that kind would execute no check at all; "" where it would."""
    if kind == ASSERTS:
        runs = any(not isinstance(node, DEFINITION_NODES) and not assembling.says_nothing(node) for node in tree.body)
        return "" if runs else "no statement calls the functions that they define"
    if any(isinstance(node, ast.ClassDef) for node in tree.body):
        return ""
    if kind == UNITTEST:
        return "they have no TestCase class"
    tests = any(isinstance(node, FUNCTION_NODES) and node.name.startswith("test") for node in ast.walk(tree))
    return "" if tests else "they have no function whose name begins with test"


def _compiled(tree: ast.Module, path: str = _TESTS_FILE) -> bytes:
    """Return marshalled bytecode. Sandboxes run the same interpreter as this process."""
    return marshal.dumps(compile_python(tree, path)) if tree.body else b""


def _marked_file(tree: ast.Module, path: str, marks: MarkInserter) -> str:
    """Return the source of a module that runs `tree` with marks inserted."""
    code = base64.b64encode(_compiled(marks.visit(tree), path)).decode()
    return f"exec(__import__('marshal').loads(__import__('base64').b64decode('{code}')))\n" if code else ""


# ---- names -----------------------------------------------------------------------------------------------


def _names(
    task: Task, nodes: Sequence[ast.AST], tests: str, names: tuple[str, ...], reference: str | None, imported: bool
) -> tuple[str, tuple[str, ...]]:
    """Return the code that runs before the tests, and the names that the tests take from the answer."""
    used, bound = _globals(tests)
    wanted = used - bound
    right = tree.body if (tree := parse_python(reference or "")) else []
    imports = [node for node in right if isinstance(node, ast.Import | ast.ImportFrom)]
    defined = {name for node in right if node not in imports for name in assembling.find_bound_names(node)}
    ours = {name for name in wanted if name in names or (name in defined and hasattr(builtins, name))}
    wanted = {name for name in wanted if not hasattr(builtins, name)} | ours
    parts: list[str] = []
    given: set[str] = set()
    for node in [*assembling.find_given_code(task, names), *imports]:
        found = assembling.find_bound_names(node) - given - set(names)
        if found:
            given |= found
            text = ast.unparse(node)
            is_import = isinstance(node, ast.Import | ast.ImportFrom)
            parts.append(f"try: {text}\nexcept ImportError: pass" if is_import else text)
    for name in sorted(_modules_used(nodes) & wanted - given - set(names)):
        given.add(name)
        parts.append(f"import {name}")
    for name in sorted(_JUDGES.keys() & wanted - given - defined - {task.entry_point}):
        if not re.search(rf"\b(def|class)\s+{name}\b", task.text):
            given.add(name)
            parts.append(f"try: {_JUDGES[name]}\nexcept ImportError: pass")
    if not given & wanted:
        given = set()
        parts = []
    asked = wanted - given
    if not asked and not imported:  # an answer that has the name of a builtin
        checked = {name for node in nodes if isinstance(node, ast.Assert) for name in assembling.list_callees(node)[:1]}
        asked = checked & used - bound
    return "\n".join(parts), tuple(sorted(name for name in asked if not name.startswith("__")))


_JUDGES = {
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


def _globals(source: str) -> tuple[set[str], set[str]]:
    """Return global names that a module uses, and those that it binds."""
    top = symtable.symtable(in_hexadecimal(source), _TESTS_FILE, "exec")
    bound = {s.get_name() for s in top.get_symbols() if s.is_assigned() or s.is_imported() or s.is_namespace()}
    return find_used_globals(top), bound


def _imported(nodes: Iterable[ast.AST], packages: frozenset[str]) -> tuple[str, ...]:
    """Return modules that the tests import and that neither Python nor a package provides: they must be the answer."""
    found = [name for node in nodes if not getattr(node, "level", 0) for name in _list_imported(node)]
    return tuple(name for name in dict.fromkeys(found) if name.partition(".")[0] not in _KNOWN | packages)


def _require_packages(tests: Iterable[Sequence[ast.AST]], kind: str, packages: frozenset[str]) -> None:
    """Raises UnusableTests where the tests import a package that their sandbox lacks, outside of a `try`."""
    has = packages | sys.stdlib_module_names | ({"pytest"} if kind == PYTEST else set())
    for nodes in tests:
        tried = {id(node) for one in nodes if isinstance(one, ast.Try) for node in ast.walk(one)}
        wanted = {root for node in nodes if id(node) not in tried for root in _roots(node)}
        if lacking := sorted(wanted & _KNOWN - has):
            remedy = "choose verifier pytest" if lacking == ["pytest"] else "name it in verifier.python_packages"
            raise UnusableTests(f"its tests import {', '.join(lacking)}, which their sandbox lacks: {remedy}")


def _refuse_strange_modules(
    task: Task, nodes: Sequence[ast.AST], imported: Sequence[str], asked: Sequence[str]
) -> None:
    """Raises UnusableTests where tests that have the answer already import a module of which the task says nothing."""
    told = {"solution", "main", *re.findall(r"\w+", f"{task.text} {task.reference} {task.entry_point}")}
    tried = {id(node) for one in nodes if isinstance(one, ast.Try) for node in ast.walk(one)}
    taken: dict[str, set[str]] = {}
    for node in (node for node in nodes if id(node) not in tried):
        if isinstance(node, ast.ImportFrom) and node.module and node.module in imported:
            taken.setdefault(node.module, set()).update(alias.name for alias in node.names)
        for alias in node.names if isinstance(node, ast.Import) else ():
            if alias.name in imported:
                dotted = (one for one in nodes if isinstance(one, ast.Attribute))
                taken[alias.name] = {
                    one.attr for one in dotted if ast.unparse(one.value) == (alias.asname or alias.name)
                }
    strange = sorted(name for name, words in taken.items() if words - {"*"} and not told & {*name.split("."), *words})
    has_star = any("*" in words for words in taken.values())
    if strange and task.text and not has_star and (told.intersection(asked) or len(strange) < len(taken)):
        raise UnusableTests(
            f"its tests import {', '.join(strange)}, which their sandbox lacks: name it in verifier.python_packages, "
            "or in the prompt if the answer is to be that module"
        )


_KNOWN = {
    *sys.stdlib_module_names, "pytest", "numpy", "pandas", "scipy", "sklearn", "matplotlib", "requests", "torch",
    "hypothesis", "parameterized", "ddt", "mock", "nose", "freezegun", "assertpy", "hamcrest", "sure", "expects",
    "sympy", "networkx", "yaml", "dateutil", "pytz", "attr", "attrs", "pydantic", "tensorflow", "jax", "responses",
    "faker", "pytest_mock", "pytest_asyncio", "timeout_decorator", "testfixtures", "deepdiff", "snapshottest",
    "bs4", "PIL", "cv2", "flask", "django", "fastapi", "httpx", "aiohttp", "sqlalchemy", "lxml", "seaborn", "nltk",
    "statsmodels", "polars", "openpyxl", "mpmath", "more_itertools", "sortedcontainers", "requests_mock", "pyfakefs",
}  # fmt: skip
"""Modules that are never the answer: one that supplied `hypothesis` or `assertpy` would decide what is checked."""


def _require_own_judgement(
    nodes: Sequence[ast.AST], theirs: set[str], modules: tuple[str, ...], entry_point: str | None
) -> None:
    """Raises UnusableTests where what the answer gives (`theirs`, and imports) decides whether a check is run."""
    for node in nodes:
        if isinstance(node, ast.ImportFrom) and node.module in modules:
            theirs |= assembling.find_bound_names(node)
        elif isinstance(node, ast.Import):
            theirs |= {a.asname or a.name.partition(".")[0] for a in node.names if a.name in modules}
    judges = {name for name in theirs if name.startswith("assert") and name != entry_point}
    for node in nodes:
        if isinstance(node, DEFINITION_NODES) and node.name.lower().startswith("test"):
            for decorator in node.decorator_list:
                judges |= theirs & {part.id for part in ast.walk(decorator) if isinstance(part, ast.Name)}
    if judges:
        raise UnusableTests(
            f"its tests take {', '.join(sorted(judges))} from the answer, which could then skip the checks; define it "
            "in the tests"
        )


def _modules_used(nodes: Iterable[ast.AST]) -> set[str]:
    """Return modules of Python that tests use (`sys.maxsize`) without importing them."""
    dotted = [node.value for node in nodes if isinstance(node, ast.Attribute)]
    return {base.id for base in dotted if isinstance(base, ast.Name)} & sys.stdlib_module_names


# ---- kinds -----------------------------------------------------------------------------------------------


def _kind(tree: ast.Module, text: str) -> str:
    classes = [node for node in tree.body if isinstance(node, ast.ClassDef)]
    if "pytest" in text and any("pytest" in (*_roots(node), getattr(node, "id", "")) for node in ast.walk(tree)):
        return PYTEST
    if any("TestCase" in ast.unparse(base) for node in classes for base in node.bases):
        return UNITTEST
    functions = [node for node in tree.body if isinstance(node, FUNCTION_NODES) and node.name.startswith("test")]
    if not functions and not classes:
        return ASSERTS
    called = set(assembling.list_callees(tree))
    if any(node.args.args and node.name not in called for node in functions):
        return PYTEST  # fixtures
    if any(node.name.startswith("Test") for node in classes) and not called & {node.name for node in classes}:
        return PYTEST
    return ASSERTS


def _list_imported(node: ast.AST) -> list[str]:
    if isinstance(node, ast.Import):
        return [alias.name for alias in node.names]
    return [node.module] if isinstance(node, ast.ImportFrom) and node.module else []


def _roots(node: ast.AST) -> list[str]:
    return [name.partition(".")[0] for name in _list_imported(node)]


def _calls_main(node: ast.stmt) -> bool:
    return isinstance(node, ast.Expr) and isinstance(node.value, ast.Call) and (
        ast.unparse(node.value.func) in ("unittest.main", "main")
    )  # fmt: skip


def _call_async_tests(tree: ast.Module) -> None:
    waiting = [node for node in tree.body if isinstance(node, ast.AsyncFunctionDef) and node.name.startswith("test")]
    called = assembling.list_callees(tree) if waiting else []
    for node in waiting:
        if node.name not in called:
            tree.body += parse_module(f"import asyncio\nasyncio.run({node.name}())").body


# ---- projects --------------------------------------------------------------------------------------------


def _project(task: Task, packages: frozenset[str]) -> Suite:
    path = task.code_path or ""
    if not path.endswith(".py"):
        raise UnusableTests(f"its code_path is {path!r}, which is not a Python file")
    kind, named = _parse_command(task.cmd)
    modules = tuple(name for name in _module_names(path) if not _is_package(name, path, task.files))
    tests = {name: text for name, text in task.files.items() if name != path}
    beside = {name: text for name, text in tests.items() if not _is_test(name, text)}
    marks = MarkInserter()
    marked = {}
    for name, text in tests.items():
        tree = parse_python(text) if name.endswith(".py") and name not in beside else None
        if tree and any(isinstance(node, ast.stmt) and is_check(node) for node in ast.walk(tree)):
            marked[name] = _marked_file(parse_module(text), name, marks)
    starred = [
        text for text in tests.values() if parse_python(text) and re.search(r"^\s*from .+ import \*", text, re.M)
    ]
    asked = {name for text in starred for used, bound in [_globals(text)] for name in used - bound - {*dir(builtins)}}
    public = tuple(sorted(name for name in asked if not name.startswith("__")))
    trees = [tree for name, text in tests.items() if name not in beside and (tree := parse_python(text))]
    _require_packages([list(ast.walk(tree)) for tree in trees], kind, packages)
    suite = Suite(kind, asked=public, modules=modules, code_path=path, steady=frozenset(marks.steady))
    compares_identity = any(_asks_identity(text) for name, text in tests.items() if name not in beside)
    suite = replace(suite, files=tests | marked, beside=beside, compares_identity=compares_identity)
    if kind == PYTEST:
        return replace(suite, targets=tuple(named or ["."]))
    if named[:1] == ["discover"] or not named:
        return replace(suite, discover=named[1] if len(named) > 1 else ".")
    targets = [word.removesuffix(".py").replace("/", ".") if word.endswith(".py") else word for word in named]
    return replace(suite, targets=tuple(targets))


def _parse_command(cmd: str | None) -> tuple[str, list[str]]:
    """Return the kind of a project's tests, and the modules or paths that its command names. Raises UnusableTests."""
    with suppress(ValueError):  # an open quote, or no words
        words = shlex.split(cmd or "", comments=True)
        runner, *rest = words[2:] if words[1:2] == ["-m"] and words[0].startswith("python") else words
        if runner in ("unittest", "pytest", "py.test"):
            return UNITTEST if runner == "unittest" else PYTEST, [word for word in rest if not word.startswith("-")]
    raise UnusableTests(f"its cmd is {cmd!r}; expected python -m unittest or pytest, with modules or paths")


def _module_names(path: str) -> tuple[str, ...]:
    """Return the names by which tests may import a file: mod, src.pkg.mod and pkg.mod for `src/pkg/mod.py`."""
    parts = [part for part in PurePosixPath(path).with_suffix("").parts if part != "."]
    parts = parts[:-1] if parts[-1] == "__init__" and len(parts) > 1 else parts
    names = [".".join(parts[at:]) for at in range(len(parts))]
    return (*names[-1:], *names[:-1])


def _is_package(name: str, path: str, files: Mapping[str, str]) -> bool:
    """Whether a short name of the module at `path` is that of a package: `slugify/slugify.py` is not `slugify`."""
    its_file = f"/{name.replace('.', '/')}/__init__.py"
    return f"/{path}" != its_file and any(f"/{file}".endswith(its_file) for file in files if file != path)


def _is_test(name: str, text: str) -> bool:
    path = PurePosixPath(name)
    tree = parse_python(text) if path.suffix == ".py" else None
    roots = {root for node in ast.walk(tree) for root in _roots(node)} if tree else set()
    return (
        path.name.startswith(("test_", "conftest"))
        or path.stem.endswith(("_test", "_tests"))
        or bool({"tests", "test"} & set(path.parts[:-1]))
        or any(part.startswith(".") for part in path.parts)
        or "expected" in path.name
        or bool(roots & {"unittest", "pytest"})
    )
