"""Plan how a task's Python tests are run. The plan depends only on the task, never on an answer."""

from __future__ import annotations

import ast
import builtins
import keyword
import re
from dataclasses import replace

from haloforge.core.records import Task
from haloforge.judge.answers.lexing import (
    DEFINITION_NODES,
    FUNCTION_NODES,
    explain_syntax_error,
    parse_module,
    parse_python,
)
from haloforge.judge.kinds.python.bytecode import dump_code
from haloforge.judge.kinds.python.marks import MarkInserter, is_check
from haloforge.judge.kinds.python.plan.files import plan_project
from haloforge.judge.kinds.python.plan.imports import (
    LIBRARY_MODULES,
    choose_answer_modules,
    list_given_imports,
    list_imported_roots,
    list_unknown_modules,
    list_user_libraries,
    refuse_missing,
    require_packages,
)
from haloforge.judge.kinds.python.plan.names import (
    COMPARISON_HELPERS,
    divide_names,
    find_globals,
    find_reassigned_globals,
    list_class_names,
    may_ask_for_classes,
    refuse_checks_from_answer,
    require_use,
)
from haloforge.judge.kinds.python.plan.suite import (
    ASSERTS,
    PYTEST,
    TESTS_FILE,
    UNITTEST,
    Suite,
    UnusableTests,
    asks_identity,
    write_marked_file,
)
from haloforge.judge.languages.python import assemble as assembling
from haloforge.judge.languages.python.libraries import Libraries

_PYTEST_FILE = "test_of_the_task.py"


def add_answer_helpers(suite: Suite, code: str) -> Suite | None:
    """Return a suite that uses the answer's helpers where they differ from the prompt's, or None if none do.

    An answer must pass with both versions: a right function with a broken helper is a wrong answer.
    """
    if not suite.helpers or suite.kind == PYTEST:
        return None

    answer_functions = _dump_functions(code)
    redefined = [name for name in suite.helpers if name in answer_functions]
    changed = [name for name in redefined if answer_functions[name] != suite.helpers[name]]
    return replace(suite, asked=(*suite.asked, *changed)) if changed else None


def mark_reassigned(suite: Suite, code: str) -> Suite:
    """Return a suite whose tests see the current values of the global variables that this code changes."""
    reassigned = find_reassigned_globals(code).intersection(suite.asked)
    return replace(suite, reassigned=tuple(sorted(reassigned)))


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


def plan_suite(
    task: Task,
    tests: str,
    names: tuple[str, ...],
    reference: str | None,
    kind: str | None,
    libraries: Libraries,
) -> Suite:
    """Return the suite of a task.

    Args:
        tests: the task's tests with any missing calls added (assemble/); "" for a project.
        names: the entry points.
        reference: the code of a right answer, if there is one.
        kind: ASSERTS, UNITTEST or PYTEST; None detects it from the tests.
        libraries: what the sandboxes have besides the standard library.

    Raises:
        UnusableTests: the tests do not parse, are of an unknown kind, check nothing, or import a missing package.
    """
    if task.tests_kind == "files":
        suite = plan_project(task, libraries)
    else:
        suite = _plan_text(task, tests, names, reference, kind, libraries)
    return replace(
        suite,
        class_names=list_class_names(task.text),
        has_constructors=may_ask_for_classes(task.text),
        keeps_output=task.tests_output is not None,
    )


def _plan_text(
    task: Task, tests: str, names: tuple[str, ...], reference: str | None, kind: str | None, libraries: Libraries
) -> Suite:
    packages = libraries.list_modules()
    kind, tests = _choose_kind_and_text(task, tests, kind)
    tree = parse_module(tests)
    if kind == ASSERTS:
        _call_async_tests(tree)
    nodes = list(ast.walk(tree))
    if reason := _explain_no_checks(tree, kind):
        raise UnusableTests(f"its tests check nothing: {reason}")
    require_packages([nodes], kind, packages)

    # Decide which names the tests take from the answer. There must be some, but no assertion or test decorator.
    unknown = list_unknown_modules(nodes, packages)
    given, asked = divide_names(task, nodes, tests, names, reference, imports_answer=bool(unknown))
    imported = choose_answer_modules(task, nodes, unknown, asked, reference)
    modules = tuple(dict.fromkeys(("solution", *imported)))
    given_imports = list_given_imports(given, find_globals(tests).used)
    refuse_missing({root for node in given_imports for root in list_imported_roots(node)}, kind, packages, verb="use")
    refuse_checks_from_answer(nodes, {*asked}, modules, task.entry_point)
    if not imported and not _INDIRECT_ACCESS.search(tests):
        require_use(tree, asked, names)

    helpers = {name: dump for name, dump in _dump_functions(given).items() if name in find_globals(tests).used}
    suite = Suite(kind, tests, asked=asked, helpers=helpers, modules=modules, compares_identity=asks_identity(tests))
    suite = replace(suite, libraries=list_user_libraries([*nodes, *given_imports], libraries))
    if kind == PYTEST:
        return _add_pytest_file(suite, tree, given, libraries.runs_our_bytecode, checks_on_import=tests != task.tests)
    return _add_program(suite, tree, given, libraries.runs_our_bytecode)


def _choose_kind_and_text(task: Task, tests: str, chosen_kind: str | None) -> tuple[str, str]:
    """Return the kind of the tests, and the text that its runner gets. Raises UnusableTests."""
    tree = parse_python(task.tests)
    if tree is None or explain_syntax_error(task.tests):
        raise UnusableTests(f"its tests are not valid Python: {explain_syntax_error(task.tests)}")

    kind = chosen_kind or _detect_kind(tree, task.tests)
    if kind == ASSERTS:
        return kind, tests

    # Top-level checks that use pytest run during collection, but pytest also needs one test to collect.
    has_nothing_to_collect = kind == PYTEST and not chosen_kind and _explain_no_checks(tree, kind)
    if has_nothing_to_collect and _has_top_level_checks(tests):
        return kind, tests + "\n\ndef test_statements():\n    pass\n"
    return kind, task.tests  # these runners find and call the tests themselves


def _add_pytest_file(suite: Suite, tree: ast.Module, given: str, as_bytecode: bool, checks_on_import: bool) -> Suite:
    """Complete the suite with one file for pytest: the given code, an import of the answer, and the marked tests."""
    head = f"{given}\n"
    if suite.asked:
        head += f"from solution import {', '.join(suite.asked)}"
    futures = [node for node in tree.body if isinstance(node, ast.ImportFrom) and node.module == "__future__"]
    rest = [node for node in tree.body if node not in futures]
    tree.body = [*futures, *parse_module(head).body, *rest]

    marks = MarkInserter()
    files = {_PYTEST_FILE: write_marked_file(tree, _PYTEST_FILE, marks, as_bytecode)}
    suite = replace(suite, path=_PYTEST_FILE, targets=(_PYTEST_FILE,), files=files, steady=frozenset(marks.steady))
    return replace(suite, certain=frozenset(marks.certain)) if checks_on_import else suite


def _add_program(suite: Suite, tree: ast.Module, given: str, as_bytecode: bool) -> Suite:
    """Complete a suite of asserts or for unittest with the compiled, marked tests."""
    if suite.kind == UNITTEST:
        tree.body = [node for node in tree.body if not _calls_main(node)]

    marks = MarkInserter()
    program = dump_code(marks.insert(tree), TESTS_FILE, as_bytecode)
    given_program = dump_code(parse_module(given), TESTS_FILE, as_bytecode)
    suite = replace(suite, program=program, given=given_program, steady=frozenset(marks.steady))
    if suite.kind == UNITTEST:  # whole tests are counted, not their checks
        return suite
    return replace(suite, sites=marks.count, certain=frozenset(marks.certain))


def is_plainly_usable(task: Task, kind: str | None) -> bool:
    """Whether `plan_suite` is sure to accept the tests: bare asserts on a function that only the answer defines.

    Most tasks in large datasets are like this, and the check costs a fraction of a full plan.
    """
    first = _FIRST_CALL.match(task.tests)
    runs_as_asserts = task.tests_kind == "python" and kind in (None, ASSERTS)
    if not first or not runs_as_asserts or task.reference:
        return False

    name = first[1]
    is_builtin = hasattr(builtins, name) or keyword.iskeyword(name)
    if is_builtin or name in COMPARISON_HELPERS or name in LIBRARY_MODULES:
        return False
    if task.entry_point not in (None, name) or _NOT_PLAIN.search(task.tests):
        return False
    return not assembling.find_given_code(task, ()) and not explain_syntax_error(task.tests)


_FIRST_CALL = re.compile(r"assert ([A-Za-z]\w*)\(")
_NOT_PLAIN = re.compile(r"[\n\r](?!assert |\Z)|;|:=|assert\w|pytest")
"""Signs that tests are more than one bare `assert` per line."""
_INDIRECT_ACCESS = re.compile(
    r"\b(?:solution|eval|exec|globals|importlib|__import__|modules|subprocess|runpy|doctest)\b"
)
"""Words by which tests may reach the answer without naming any of its definitions."""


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
        statements = [node for node in tree.body if not isinstance(node, DEFINITION_NODES)]
        runs_nothing = all(map(assembling.is_docstring_or_import, statements))
        return "no statement calls the functions that they define" if runs_nothing else ""

    if any(isinstance(node, ast.ClassDef) for node in tree.body):
        return ""
    if kind == UNITTEST:
        return "they have no TestCase class"
    has_test = any(isinstance(node, FUNCTION_NODES) and node.name.startswith("test") for node in ast.walk(tree))
    return "" if has_test else "they have no function whose name begins with test"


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
    return "pytest" in list_imported_roots(node)


def _calls_main(node: ast.stmt) -> bool:
    if not isinstance(node, ast.Expr) or not isinstance(node.value, ast.Call):
        return False
    return ast.unparse(node.value.func) in ("unittest.main", "main")


def _call_async_tests(tree: ast.Module) -> None:
    """Append a call of each async `test…` function that the tests never call."""
    coroutines = [node for node in tree.body if isinstance(node, ast.AsyncFunctionDef)]
    async_tests = [node for node in coroutines if node.name.startswith("test")]
    called = assembling.list_callees(tree) if async_tests else []
    for node in async_tests:
        if node.name not in called:
            tree.body += parse_module(f"import asyncio\nasyncio.run({node.name}())").body
