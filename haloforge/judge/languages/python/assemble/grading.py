"""Give a Python answer the setup of its benchmark's grader: imports, recursion limit, files and `class Solution`.

LeetCode, for example, provides imports, node classes and a high recursion limit.
"""

from __future__ import annotations

import ast
import builtins
import importlib
import re
import symtable
from functools import cache

from haloforge.core.records import Task
from haloforge.judge.answers.lexing import parse_module, parse_python
from haloforge.judge.answers.names import find_bound_names, find_read_names
from haloforge.judge.profiles import CALLS_HEAD, STAR_IMPORTS, get_profile

_DESCRIPTORS = {"input.txt": 0, "output.txt": 1}
_REDIRECT_OPEN = (
    "open = lambda file, *a, _open=open, **k: "
    "(lambda f: __import__('atexit').register(lambda: f.closed or f.flush()) and f)"
    "(_open(__import__('os').dup({0}[file]) if file in {0} else file, *a, **k))"
)
"""Replaces `open`, so that input.txt and output.txt mean stdin and stdout."""
_IGNORE_STACK_LIMIT = (
    "__import__('resource').setrlimit = lambda what, most, _set=__import__('resource').setrlimit: "
    "None if what == __import__('resource').RLIMIT_STACK else _set(what, most)"
)
"""Ignores a contest program's request for a larger stack: the sandbox's is large, and its limits cannot be changed."""
RECURSION_LIMIT = 50_000
_NODE_CLASSES = {
    "ListNode": "class ListNode:\n    def __init__(self, val=0, next=None):\n        self.val, self.next = val, next",
    "TreeNode": "class TreeNode:\n    def __init__(self, val=0, left=None, right=None):\n"
    "        self.val, self.left, self.right = val, left, right",
}
_NODE_NAMES = {*_NODE_CLASSES, "Node"}
_SOLUTION_CLASS = re.compile(r"\bclass\s+Solution\b|\bSolution\s*\(\s*\)")


def set_up_answer(code: str, task: Task) -> str:
    """Add the setup that the task's grader would give `code`, with only the imports that it uses."""
    setup = get_profile(task.graded_as).python
    is_called = task.tests.startswith(CALLS_HEAD)
    asks_for_stack = "RLIMIT_STACK" in code
    needs_setup = setup.imports or is_called or asks_for_stack
    if not needs_setup or not code.strip():
        return code
    tree = parse_python(code)
    if tree is None:
        return code

    statements = list_imports(setup.imports, _find_unbound_names(code))
    if setup.recursion_limit:
        statements.append(f"__import__('sys').setrecursionlimit({setup.recursion_limit})")
    if asks_for_stack:
        statements.append(_IGNORE_STACK_LIMIT)
    uses_io_files = setup.files and all(name in code for name in setup.files)
    if task.cases and uses_io_files:
        statements.append(_REDIRECT_OPEN.format({name: _DESCRIPTORS[name] for name in setup.files}))

    if statements:
        code = put_first(code, tree, "; ".join(statements) + "\n")
    if is_called:
        code += _adapt_entry_point(tree, task)
    return code


def list_imports(imports: tuple[str, ...], names: set[str]) -> list[str]:
    """Return import statements for the `names` that `imports` (see PythonSetup) provide."""
    known = _index_imports(imports)
    lines = [known[name] for name in sorted(names - {*dir(builtins)}) if name in known]
    return sorted(lines, key=lambda line: line.startswith("from"))


def put_first(code: str, tree: ast.Module, lines: str) -> str:
    """Insert `lines` at the start of `code`, after any `from __future__` imports."""
    futures = [node for node in tree.body if isinstance(node, ast.ImportFrom) and node.module == "__future__"]
    if not lines or not futures:
        return lines + code

    at = futures[-1].end_lineno or 0
    rows = code.split("\n")
    return "\n".join(rows[:at]) + "\n" + lines + "\n".join(rows[at:])


@cache
def _index_imports(imports: tuple[str, ...]) -> dict[str, str]:
    """Map each name that `imports` provide to the statement that imports only it."""
    statements: dict[str, str] = {}
    for entry in imports:
        module, _, listed = entry.partition(": ")
        names = _list_public_names(module) if listed == "*" else listed.split()
        if names:
            statements |= {name: f"from {module} import {name}" for name in names}
        else:
            local_name = module.split()[-1]  # `numpy as np`
            statements[local_name] = f"import {module}"
    return statements


def _list_public_names(module: str) -> list[str]:
    loaded = importlib.import_module(module)
    return getattr(loaded, "__all__", None) or [name for name in dir(loaded) if not name.startswith("_")]


def lacks_names(code: str) -> bool:
    """Whether the code uses a global name that it does not bind, and that is not built in."""
    tree = parse_python(code)
    if tree is None:
        return True
    return bool(_find_unbound_names(code) - _find_top_names(tree) - set(dir(builtins)))


def _find_top_names(tree: ast.Module) -> set[str]:
    """Return the names that a module's top-level statements bind."""
    return {name for node in tree.body for name in find_bound_names(node)}


def _find_unbound_names(code: str) -> set[str]:
    """Return global names that the code uses and neither imports nor defines as a function or class."""
    try:
        top = symtable.symtable(code, "answer", "exec")
    except (SyntaxError, ValueError, RecursionError, MemoryError):  # running it will say so
        return set()

    defined = {symbol.get_name() for symbol in top.get_symbols() if symbol.is_imported() or symbol.is_namespace()}
    variables = {symbol.get_name() for symbol in top.get_symbols() if symbol.is_assigned()}
    # Assigned names count as unbound, since `stdin = stdin.buffer` needs its import.
    # np and pd are the exception, because those packages may not be installed.
    return find_used_globals(top) - defined - (variables & {"np", "pd"})


def find_used_globals(scope: symtable.SymbolTable) -> set[str]:
    """Return the global names that a scope, or one inside it, reads."""
    used = set()
    scopes = [scope]
    for inner in scopes:  # the list grows during the loop
        scopes += inner.get_children()
        for symbol in inner.get_symbols():
            if symbol.is_referenced() and symbol.is_global():
                used.add(symbol.get_name())
    return used


def _adapt_entry_point(tree: ast.Module, task: Task) -> str:
    """Return code that wraps the answer's function as a `Solution` method, or the reverse, to match the tests."""
    name = task.entry_point or ""
    bound = _find_top_names(tree)
    calls_method = f"Solution().{name}(" in task.tests
    is_function = name in bound and "Solution" not in bound
    is_method = "Solution" in bound and name not in bound

    if calls_method and is_function:
        return f"\nclass Solution:\n    {name} = staticmethod({name})\n"
    if not calls_method and is_method:
        return f"\n{name} = Solution().{name}\n"
    return ""


def wants_solution_class(task: Task) -> bool:
    return bool(_SOLUTION_CLASS.search(task.text) or _SOLUTION_CLASS.search(task.tests))


def makes_own_nodes(task: Task) -> bool:
    """Whether tests of a `class Solution` build lists or trees from their own classes, which are not plain data."""
    if "Node" not in task.tests or not wants_solution_class(task):
        return False
    tree = parse_python(task.tests)
    if tree is None:
        return False

    # Tests may carry helpers that they never use. Follow the names from the statements that do run.
    defined = {node.name: node for node in tree.body if isinstance(node, ast.ClassDef | ast.FunctionDef)}
    unused = {name: node for name, node in defined.items() if not re.search("test|^check$", name, re.I)}
    reached = [node for node in tree.body if node not in unused.values()]
    for node in reached:  # the list grows during the loop
        for name in find_read_names(node) & unused.keys():
            reached.append(unused.pop(name))
    return any(name in defined and name not in unused for name in _NODE_NAMES)


def find_missing_lines(tree: ast.Module, lacking: frozenset[str], tests: ast.Module | None) -> list[str]:
    """Return the lines that an answer lacks to run as it would on LeetCode.

    Args:
        tree: the parsed answer.
        lacking: the names that the answer uses, and neither binds nor imports.
        tests: the parsed tests, whose node classes take precedence over LeetCode's.
    """
    used = set(lacking)
    node_classes = dict(_NODE_CLASSES)
    if tests:
        test_classes = {node.name: ast.unparse(node) for node in tests.body if isinstance(node, ast.ClassDef)}
        node_classes |= {name: test_classes[name] for name in _NODE_NAMES & test_classes.keys()}
        used |= (find_read_names(tests) & _NODE_CLASSES.keys()) - test_classes.keys()

    # The added classes may need imports too.
    bound = _find_top_names(tree)
    classes = [node_classes[name] for name in sorted(used - bound) if name in node_classes]
    for text in classes:
        used |= find_read_names(parse_module(text))

    lines = list_imports(STAR_IMPORTS, used - bound) + classes
    if any(_recurses(node) for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)):
        lines.append(f"__import__('sys').setrecursionlimit({RECURSION_LIMIT})")
    return lines


def _recurses(function: ast.FunctionDef) -> bool:
    """Return whether the function refers to itself, as a name or as an attribute."""
    nodes = (node for part in function.body for node in ast.walk(part))
    return any(function.name in (getattr(node, "id", ""), getattr(node, "attr", "")) for node in nodes)
