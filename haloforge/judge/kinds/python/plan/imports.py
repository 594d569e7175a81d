"""Tell which modules that tests import are libraries, and which are the answer.

An answer in the place of a missing library would decide what the tests expect. So a module is the answer only if the
task shows that; any other that the sandbox lacks makes the task unusable.
"""

from __future__ import annotations

import ast
import re
import sys
from collections.abc import Collection, Iterable, Sequence

from haloforge.core.records import Task
from haloforge.judge.answers.lexing import IMPORT_NODES, parse_python
from haloforge.judge.answers.names import find_bound_names, find_read_names
from haloforge.judge.kinds.python.loading import MISSING_LIBRARY_ADVICE
from haloforge.judge.kinds.python.plan.suite import PYTEST, UnusableTests
from haloforge.judge.languages.python.asked_libraries import PLAIN_LIBRARIES
from haloforge.judge.languages.python.libraries import Libraries

_ANSWER_MODULE = re.compile(
    r"(?:your_|my_)?(?:solution|sol|main|answer|submission|candidate)\d*|(?:your|my|student)_(?:module|code|file|script)"
)
"""Names that stand for the answer, whatever the task."""
_IMPORTING_FUNCTIONS = ("import_module", "__import__", "importorskip")


def list_unknown_modules(nodes: Iterable[ast.AST], packages: frozenset[str]) -> tuple[str, ...]:
    """Return the modules that the tests import and that are no known library."""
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
    """Raise UnusableTests if the tests import, outside a `try`, a known library that their sandbox lacks."""
    for nodes in tests:
        imported = {root for node in _list_outside_try(nodes) for root in list_imported_roots(node)}
        refuse_missing(imported & LIBRARY_MODULES, kind, packages)


def list_user_libraries(nodes: Iterable[ast.AST], libraries: Libraries) -> tuple[str, ...]:
    """Return the modules of a user's environment that these nodes import."""
    if not libraries.environment:
        return ()
    available = libraries.list_modules() - PLAIN_LIBRARIES
    return tuple(
        sorted({name for node in nodes for name in _list_imported(node) if name.partition(".")[0] in available})
    )


def list_given_imports(given: str, used: Collection[str]) -> list[ast.AST]:
    """Return the imports in `given` (see plan.Suite) that the names which the tests use depend on."""
    tree = parse_python(given) if given else None
    if tree is None:
        return []

    needed = set(used)
    for node in reversed(tree.body):  # a helper needs the imports before it
        if not needed.isdisjoint(find_bound_names(node)):
            needed |= find_read_names(node)

    imports = [node for node in ast.walk(tree) if isinstance(node, IMPORT_NODES)]
    return [node for node in imports if needed & find_bound_names(node)]


def refuse_missing(roots: set[str], kind: str, packages: frozenset[str], verb: str = "import") -> None:
    """Raise UnusableTests if the tests' sandbox lacks one of these top-level modules."""
    available = packages | sys.stdlib_module_names | ({"pytest"} if kind == PYTEST else set())
    missing = sorted(roots - available)
    if missing:
        remedy = "choose verifier pytest" if missing == ["pytest"] else MISSING_LIBRARY_ADVICE
        raise UnusableTests(f"its tests {verb} {', '.join(missing)}, which their sandbox lacks: {remedy}")


def choose_answer_modules(
    task: Task, nodes: Sequence[ast.AST], unknown: Sequence[str], asked: Sequence[str], reference: str | None
) -> tuple[str, ...]:
    """Return those of the `unknown` modules that are the answer.

    Args:
        asked: the names that the tests use without importing them.

    Raises:
        UnusableTests: another one is imported outside a `try`.
    """
    if not unknown:
        return ()

    taken = {module: _find_taken_names(nodes, module, asked) for module in unknown}
    starred = {node.module for node in nodes if isinstance(node, ast.ImportFrom) and node.names[0].name == "*"}
    libraries = _find_libraries(task.text, reference, unknown, starred)
    candidates = [module for module in unknown if module not in libraries]
    chosen = [module for module in candidates if _is_declared_answer(module, taken[module], task, reference)]

    # If the tests reach the answer in no other way, it is the module of which the prompt names the most.
    if not chosen and candidates:
        words = set(re.findall(r"\w+", task.text))
        best = max(candidates, key=lambda module: (len(taken[module] & words), module not in words))
        has_no_rival = bool(task.text) or len(candidates) == 1
        is_only_way = best in starred or not asked or (words.isdisjoint(asked) and not words.isdisjoint(taken[best]))
        chosen = [best] if has_no_rival and is_only_way else []

    # The same names from another module are a fallback, as in `except ImportError:`.
    answers_names = {name for module in chosen for name in taken[module]}
    chosen += [module for module in candidates if taken[module] and taken[module] <= answers_names]

    required = {module for node in _list_outside_try(nodes) for module in _list_imported(node)}
    missing = sorted({module.partition(".")[0] for module in required.intersection(unknown).difference(chosen)})
    if missing:
        raise UnusableTests(
            f"its tests import {', '.join(missing)}, which their sandbox lacks: {MISSING_LIBRARY_ADVICE}; "
            f"or name {missing[0]}.py in the prompt if the answer is to be that module"
        )
    return tuple(dict.fromkeys(chosen))


def _find_libraries(
    prompt: str, reference: str | None, modules: Sequence[str], starred: Collection[object]
) -> set[str]:
    """Return the modules that the reference imports, or that the prompt tells the answer to use."""
    tree = parse_python(reference or "")
    imported = {root for node in ast.walk(tree) for root in list_imported_roots(node)} if tree else set()

    libraries = set()
    for module in modules:
        root = module.partition(".")[0]
        use = rf"\b(?:with|using|uses?) (?:the )?(?:library |package |module )?`?{root}\b(?!\(|\.py)"
        if module in starred:  # then the tests do not show which names are whose
            use += rf"|\b{root}\.(?!py\b)\w"
        if root in imported or (re.search(use, prompt, re.I) and not _ANSWER_MODULE.fullmatch(root)):
            libraries.add(module)
    return libraries


def _is_declared_answer(module: str, taken: set[str], task: Task, reference: str | None) -> bool:
    """Whether the module's name says that it is the answer, or the task defines all that the tests take from it."""
    name = module.rpartition(".")[2]
    if _ANSWER_MODULE.fullmatch(module) or re.search(rf"\b{name}\.py\b", task.text):
        return True

    tree = parse_python(reference or "")
    statements = [node for node in tree.body if not isinstance(node, IMPORT_NODES)] if tree else []
    defined = {bound for node in statements for bound in find_bound_names(node)}
    defined.update(re.findall(r"\b(?:def|class|[Ww]rite|[Ii]mplement|[Dd]efine)\s+`?(\w+)", task.text))
    return task.entry_point in taken or (bool(taken) and taken <= defined)


def _find_taken_names(nodes: Sequence[ast.AST], module: str, asked: Sequence[str]) -> set[str]:
    """Return the names that the tests take from a module. With `import *`, those are `asked`."""
    taken: set[str] = set()
    for node in nodes:
        if isinstance(node, ast.ImportFrom) and node.module == module:
            for alias in node.names:
                taken.update(asked if alias.name == "*" else [alias.name])
        elif isinstance(node, ast.Import):
            for alias in node.names:
                if alias.name == module:
                    taken |= _find_attributes(nodes, owner=alias.asname or alias.name)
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
    if isinstance(node, ast.Call) and getattr(node.func, "attr", getattr(node.func, "id", "")) in _IMPORTING_FUNCTIONS:
        name = node.args[0].value if node.args and isinstance(node.args[0], ast.Constant) else None
        return [name] if isinstance(name, str) and name[:1].isidentifier() else []
    return [node.module] if isinstance(node, ast.ImportFrom) and node.module else []


def list_imported_roots(node: ast.AST) -> list[str]:
    return [name.partition(".")[0] for name in _list_imported(node)]
