"""Replaces the code of an already imported function, so that a verdict imports nothing anew."""

from __future__ import annotations
import __future__

import ast
import gc
import warnings
from types import CodeType, FunctionType
from typing import Any, Callable, Dict, List, Tuple

from haloforge.judge.languages.python.project.inside.watching import Watch

Functions = Dict[Tuple[str, int], List[FunctionType]]
"""File and first line → the function objects that were made of it."""


def find_functions(locate: Callable[[str], str]) -> Functions:
    """Find the project's live function objects. `locate` returns a file's path in the project, or ""."""
    found: Functions = {}
    for live in gc.get_objects():
        if type(live) is FunctionType and locate(live.__code__.co_filename):
            found.setdefault((locate(live.__code__.co_filename), live.__code__.co_firstlineno), []).append(live)
    return found


def swap_code(functions: Functions, watch: Watch | None, path: str, first: int, name: str, text: str) -> None:
    """Compile only the function's own text and swap it in. The old code is freed. Raises SyntaxError.

    Args: name: with its classes, as in `Outer.Inner.method`. text: from its first decorator to its end.
    """
    *classes, name = name.split(".")
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        _parse_function(text, first)  # also where its module is not imported yet
        for function in functions.get((path, first), ()):
            if function.__code__.co_name == name:
                tree = _parse_function(text, first)
                if classes and "__class__" not in function.__code__.co_freevars:
                    _SuperWithArguments(".".join(classes), tree).visit(tree)
                if watch:
                    watch.instrument(tree)
                code = _compile_like(function.__code__, tree, classes)
                function.__code__ = watch.attach(code) if watch else code


def _parse_function(text: str, first: int) -> Any:
    # Empty lines put the function at its own line. An indented one parses only inside a block, which takes a line.
    is_indented = text[:1].isspace()
    head = "\n" * (first - 2) + "if 1:\n" if is_indented else "\n" * (first - 1)
    module: Any = ast.parse(head + text)

    statements = module.body[0].body + module.body[1:] if is_indented else module.body
    if len(statements) != 1:
        raise SyntaxError("the code leaves its function")
    return statements[0]


def _compile_like(old: CodeType, function: Any, classes: list[str]) -> CodeType:
    """Compile `function` in its classes (for private names and `super()`) with the old code's fixed closure."""
    free = old.co_freevars
    if free:
        function.body.append(ast.parse(f"lambda: [{', '.join(free)}]").body[0])
    inner = function
    for name in reversed(classes):
        outer: Any = ast.parse(f"class {name}: pass").body[0]
        outer.body = [inner]
        inner = outer
    cells = ", ".join(name for name in free if name != "__class__")
    module: Any = ast.parse(f"def _({cells}):\n global {(classes or [function.name])[0]}")
    module.body[0].body.append(inner)
    flags = old.co_flags & __future__.annotations.compiler_flag
    codes = [compile(ast.fix_missing_locations(module), old.co_filename, "exec", flags, dont_inherit=True)]
    for code in codes:  # grows, from the outside in
        if (code.co_name, code.co_firstlineno) == (old.co_name, old.co_firstlineno) and len(codes) > 2:
            return code
        codes += [constant for constant in code.co_consts if isinstance(constant, CodeType)]
    raise SyntaxError(f"the code does not define {old.co_name}")


class _SuperWithArguments(ast.NodeTransformer):
    """Gives `super()` explicit arguments, for a method whose old code has no `__class__` cell."""

    def __init__(self, owner: str, function: Any) -> None:
        arguments = [*function.args.posonlyargs, *function.args.args]
        self._owner = owner
        self._first = arguments[0].arg if arguments else "None"

    def visit_ClassDef(self, node: ast.ClassDef) -> Any:
        return node

    def visit_Call(self, node: ast.Call) -> Any:
        if isinstance(node.func, ast.Name) and node.func.id == "super" and not node.args:
            node.args = [_parse_expression(self._owner), _parse_expression(self._first)]
        return self.generic_visit(node)

    def visit_Name(self, node: ast.Name) -> Any:
        # The mere name `super` makes the compiler ask for that cell.
        others = {"super": "__import__('builtins').super", "__class__": self._owner}
        return _parse_expression(others[node.id]) if node.id in others and isinstance(node.ctx, ast.Load) else node


def _parse_expression(text: str) -> Any:
    return ast.parse(text, mode="eval").body
