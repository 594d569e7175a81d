"""Insert marks into Python tests, so that a run can tell which checks it reached and which of them failed.

The functions that the marks call are defined in suites.py.
"""

from __future__ import annotations

import ast
import re
from functools import lru_cache
from typing import Any

from haloforge.judge.answers.lexing import DEFINITION_NODES, FUNCTION_NODES

_BRANCHES = (ast.If, ast.IfExp, ast.Try, ast.ExceptHandler, ast.Match)
_RAISES_HELPERS = ("raises", "assertRaises", "assertRaisesRegex", "warns")
_COMPARING_CALL = re.compile(r"^assert|equal|close$|^eq$", re.I)


class MarkInserter(ast.NodeTransformer):
    """Puts `__reached__(number)` after each check, and calls `__failed__(number)` if the check raises.

    The second is needed because handlers, `suppress`, threads and `return_exceptions` can hide a failure from the
    runner. Likewise, `__interrupted__` is called if an error leaves a `with` block that has checks.
    For `steady` and `certain`, see plan.Suite. `within` holds the ancestors of the current node.
    """

    def __init__(self) -> None:
        self.count = 0
        self.steady: set[int] = set()
        self.certain: set[int] = set()
        self.within: list[ast.AST] = []

    def insert(self, tree: ast.Module) -> ast.Module:
        """Return the tests with all marks."""
        return _ComparisonMarker().visit(self.visit(tree))

    def visit(self, node: ast.AST) -> Any:
        self.within.append(node)
        for name in ("body", "orelse", "finalbody"):
            statements = getattr(node, name, None)
            if isinstance(statements, list):
                marked = [inserted for statement in _close_tries(statements) for inserted in self._add_marks(statement)]
                setattr(node, name, marked)
        for branch in (*getattr(node, "handlers", ()), *getattr(node, "cases", ())):
            self.visit(branch)
        self.within.pop()
        return node

    def _add_marks(self, node: ast.stmt) -> list[ast.stmt]:
        """Return the statements that replace `node`."""
        if isinstance(node, ast.Try) and _expects_exception(node):
            number = self._number()
            for handler in node.handlers:
                handler.body.insert(0, _make_mark(number))
            return [self.visit(node)]

        is_a_check = is_check(node)
        count_before = self.count
        self.visit(node)
        if isinstance(node, ast.With | ast.AsyncWith) and self.count > count_before:
            node.body = [_guard(node.body, _make_mark(count_before, "__interrupted__"))]
        if not is_a_check:
            return [node]

        number = self._number()
        if not any(map(_may_fail, self.within)):
            node = _guard([node], _make_mark(number, "__failed__"))
        return [node, _make_mark(number)]

    def _number(self) -> int:
        number = self.count
        self.count += 1
        if not any(isinstance(ancestor, _BRANCHES) for ancestor in self.within):
            self.steady.add(number)
            names = [ancestor.name if isinstance(ancestor, FUNCTION_NODES) else "" for ancestor in self.within[1:]]
            if all(name == "check" or name.startswith("test") for name in names):
                self.certain.add(number)
        return number


class _ComparisonMarker(ast.NodeTransformer):
    """Passes the operands of comparisons, differences and assertion methods through `__compared__` (compared.py)."""

    def visit_Compare(self, node: ast.Compare) -> Any:
        node.left = self._mark(node.left)
        node.comparators = list(map(self._mark, node.comparators))
        return node

    def visit_BinOp(self, node: ast.BinOp) -> Any:
        mark = self._mark if isinstance(node.op, ast.Sub) else self.visit
        node.left = mark(node.left)
        node.right = mark(node.right)
        return node

    def visit_Call(self, node: ast.Call) -> Any:
        name = getattr(node.func, "attr", getattr(node.func, "id", ""))
        if not _COMPARING_CALL.search(name):
            return self.generic_visit(node)
        node.args = list(map(self._mark, node.args))
        return node

    def visit_Constant(self, node: ast.Constant) -> Any:
        return node

    def _mark(self, node: ast.expr) -> ast.expr:
        node = self.visit(node)
        if isinstance(node, ast.Constant | ast.Starred):
            return node
        function = ast.copy_location(ast.Name("__compared__", ast.Load()), node)
        return ast.copy_location(ast.Call(function, [node], []), node)


def _guard(statements: list[ast.stmt], mark: ast.stmt) -> ast.stmt:
    """Return a statement that runs `statements`, and `mark` if they raise."""
    place = statements[0]
    reraise = ast.copy_location(ast.Raise(), place)
    handler = ast.copy_location(ast.ExceptHandler(type=None, name=None, body=[mark, reraise]), place)
    return ast.copy_location(ast.Try(body=statements, handlers=[handler], orelse=[], finalbody=[]), place)


def _expects_exception(node: ast.Try) -> bool:
    """Whether this is a check like `try: f(); assert False / except E: ...`, which passes by reaching a handler."""
    last_statements = node.body[-1:] + node.orelse[-1:]
    return bool(node.handlers) and any(map(_always_fails, last_statements))


def _contains_return(statement: ast.stmt) -> bool:
    return any(isinstance(node, ast.Return) for node in ast.walk(statement))


def _close_tries(statements: list[ast.stmt]) -> list[ast.stmt]:
    """Turn `try: f() / except E: return`, followed by a failure, into a check by moving the failure to its `else`."""
    match statements[-2:]:
        case [ast.Try(orelse=[], finalbody=[]) as tried, last] if _always_fails(last):
            handlers_return = all(isinstance(handler.body[-1], ast.Return) for handler in tried.handlers)
            if handlers_return and not any(map(_contains_return, tried.body)):
                tried.orelse = [last]
                return statements[:-1]
    return statements


@lru_cache(4096)
def _make_mark(number: int, name: str = "__reached__") -> ast.stmt:
    return ast.parse(f"{name}({number})").body[0]


def _may_fail(ancestor: ast.AST) -> bool:
    """Whether checks inside `ancestor` are allowed to fail: the failure is expected, or a handler checks instead."""
    if isinstance(ancestor, ast.Try):
        handler_nodes = (node for handler in ancestor.handlers for node in ast.walk(handler))
        return any(isinstance(node, ast.Assert) or _name_callee(node).startswith("assert") for node in handler_nodes)
    if isinstance(ancestor, ast.With):  # assertRaises(AssertionError)
        return is_check(ancestor) and any("AssertionError" in ast.unparse(part.context_expr) for part in ancestor.items)
    decorators = ancestor.decorator_list if isinstance(ancestor, DEFINITION_NODES) else []
    return any(word in ast.unparse(part) for part in decorators for word in ("xfail", "expectedFailure"))


def is_check(node: ast.stmt) -> bool:
    """Whether a test fails by this statement: an assert, `if …: raise`, `assertEqual(…)`, `with raises(…)`."""
    if isinstance(node, ast.Assert):
        return not _always_fails(node)
    if isinstance(node, ast.If):
        return isinstance(node.body[-1], ast.Raise)
    if isinstance(node, ast.With):
        return any(_name_callee(item.context_expr) in _RAISES_HELPERS for item in node.items)
    return isinstance(node, ast.Expr) and _name_callee(node.value).startswith("assert")


def _name_callee(node: ast.AST) -> str:
    """Return the last part of the called name, such as "fail" for `self.fail()`, or "" if `node` is not a call."""
    return ast.unparse(node.func).rpartition(".")[2] if isinstance(node, ast.Call) else ""


def _always_fails(node: ast.stmt) -> bool:
    if isinstance(node, ast.Assert):
        return isinstance(node.test, ast.Constant) and not node.test.value
    if isinstance(node, ast.Expr):
        return _name_callee(node.value) == "fail"
    return isinstance(node, ast.Raise)
