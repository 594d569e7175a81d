"""Insert marks into Python tests, so that a run can tell which checks it reached and which of them failed.

The functions that the marks call are defined in suites.py.
"""

from __future__ import annotations

import ast
from functools import lru_cache
from typing import Any

from haloforge.judge.answers.lexing import DEFINITION_NODES, FUNCTION_NODES

_BRANCHES = (ast.If, ast.IfExp, ast.Try, ast.ExceptHandler, ast.Match)
_RAISES_HELPERS = ("raises", "assertRaises", "assertRaisesRegex", "warns")


class MarkInserter(ast.NodeTransformer):
    """Puts `__reached__(number)` after each check, and calls `__failed__(number)` if the check raises.

    The second is needed because handlers, `suppress`, threads and `return_exceptions` can hide a failure from the
    runner. For `steady` and `certain`, see plan.Suite. `within` holds the ancestors of the current node.
    """

    def __init__(self) -> None:
        self.count = 0
        self.steady: set[int] = set()
        self.certain: set[int] = set()
        self.within: list[ast.AST] = []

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
        self.visit(node)
        if not is_a_check:
            return [node]

        number = self._number()
        if not any(map(_may_fail, self.within)):
            reraise = ast.copy_location(ast.Raise(), node)
            on_failure = ast.ExceptHandler(type=None, name=None, body=[_make_mark(number, "__failed__"), reraise])
            ast.copy_location(on_failure, node)
            guarded = ast.Try(body=[node], handlers=[on_failure], orelse=[], finalbody=[])
            node = ast.copy_location(guarded, node)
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
