"""Marks behind the checks of Python tests: by them a run knows which checks it came to, and which failed.

What the marks call is in suites.py.
"""

from __future__ import annotations

import ast
from functools import lru_cache
from typing import Any

from haloforge.judge.answers.lexing import DEFINITION_NODES, FUNCTION_NODES

_BRANCHES = (ast.If, ast.IfExp, ast.Try, ast.ExceptHandler, ast.Match)
_RAISES = ("raises", "assertRaises", "assertRaisesRegex", "warns")


class MarkInserter(ast.NodeTransformer):
    """Puts `__reached__(number)` behind each statement that checks, and `__failed__(number)` where it fails: handlers,
    `suppress`, threads and `return_exceptions` may keep that from whoever runs the tests."""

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
                marked = [each for statement in _close_tries(statements) for each in self._marked(statement)]
                setattr(node, name, marked)
        for branch in (*getattr(node, "handlers", ()), *getattr(node, "cases", ())):
            self.visit(branch)
        self.within.pop()
        return node

    def _marked(self, node: ast.stmt) -> list[ast.stmt]:
        if isinstance(node, ast.Try) and node.handlers and any(map(_always_fails, node.body[-1:] + node.orelse[-1:])):
            number = self._number()
            for handler in node.handlers:
                handler.body.insert(0, _mark(number))
            return [self.visit(node)]
        checks = is_check(node)
        self.visit(node)
        if not checks:
            return [node]
        number = self._number()
        if not any(map(_may_fail, self.within)):
            again = ast.copy_location(ast.Raise(), node)
            failed = ast.copy_location(ast.ExceptHandler(None, None, [_mark(number, "__failed__"), again]), node)
            node = ast.copy_location(ast.Try([node], [failed], [], []), node)
        return [node, _mark(number)]

    def _number(self) -> int:
        number = self.count
        self.count = self.count + 1
        if not any(isinstance(above, _BRANCHES) for above in self.within):
            self.steady.add(number)
            names = [above.name if isinstance(above, FUNCTION_NODES) else "" for above in self.within[1:]]
            if all(name == "check" or name.startswith("test") for name in names):
                self.certain.add(number)
        return number


def _close_tries(statements: list[ast.stmt]) -> list[ast.stmt]:
    """`try: f() / except E: return` with a failure behind it is a check: the failure becomes its `else`."""
    match statements[-2:]:
        case [ast.Try(orelse=[], finalbody=[]) as tried, last] if _always_fails(last):
            if all(isinstance(handler.body[-1], ast.Return) for handler in tried.handlers) and not any(
                isinstance(node, ast.Return) for part in tried.body for node in ast.walk(part)
            ):
                tried.orelse = [last]
                return statements[:-1]
    return statements


@lru_cache(4096)
def _mark(number: int, name: str = "__reached__") -> ast.stmt:
    return ast.parse(f"{name}({number})").body[0]


def _may_fail(above: ast.AST) -> bool:
    """Whether checks in here may fail: tests that are expected to, and what has another check in case one fails."""
    if isinstance(above, ast.Try):
        handling = (node for handler in above.handlers for node in ast.walk(handler))
        return any(isinstance(node, ast.Assert) or _called(node).startswith("assert") for node in handling)
    if isinstance(above, ast.With):  # assertRaises(AssertionError)
        return is_check(above) and any("AssertionError" in ast.unparse(each.context_expr) for each in above.items)
    decorators = above.decorator_list if isinstance(above, DEFINITION_NODES) else []
    return any(word in ast.unparse(each) for each in decorators for word in ("xfail", "expectedFailure"))


def is_check(node: ast.stmt) -> bool:
    """Whether a test fails by this statement: an assert, `if …: raise`, `assertEqual(…)`, `with raises(…)`."""
    if isinstance(node, ast.Assert):
        return not _always_fails(node)
    if isinstance(node, ast.If):
        return isinstance(node.body[-1], ast.Raise)
    if isinstance(node, ast.With):
        return any(_called(each.context_expr) in _RAISES for each in node.items)
    return isinstance(node, ast.Expr) and _called(node.value).startswith("assert")


def _called(node: ast.AST) -> str:
    """Return the last part of the name that a call calls; "" for any other node."""
    return ast.unparse(node.func).rpartition(".")[2] if isinstance(node, ast.Call) else ""


def _always_fails(node: ast.stmt) -> bool:
    if isinstance(node, ast.Assert):
        return isinstance(node.test, ast.Constant) and not node.test.value
    return isinstance(node, ast.Raise) or (isinstance(node, ast.Expr) and _called(node.value) == "fail")
