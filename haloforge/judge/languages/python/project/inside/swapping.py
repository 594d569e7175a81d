"""Replace the code of an already imported function, so that judging an answer needs no new import."""

from __future__ import annotations
import __future__

import ast
import gc
import warnings
from types import CodeType, FunctionType
from typing import Any, Callable, Dict, List, Tuple

from haloforge.judge.languages.python.project.inside.watching import Watch

Functions = Dict[Tuple[str, int], List[FunctionType]]
"""(file, first line) → the function objects created from that definition."""


def find_functions(locate: Callable[[str], str]) -> Functions:
    """Find the project's live function objects. `locate` returns a file's path in the project, or ""."""
    functions: Functions = {}
    for live in gc.get_objects():
        if type(live) is FunctionType and locate(live.__code__.co_filename):
            functions.setdefault((locate(live.__code__.co_filename), live.__code__.co_firstlineno), []).append(live)
    return functions


def swap_code(functions: Functions, watch: Watch | None, path: str, first: int, name: str, text: str) -> None:
    """Compile only the function's own text and swap it in. The old code is freed. Raises SyntaxError.

    Args:
        first: the number of the function's first line.
        name: the name with its classes, as in `Outer.Inner.method`.
        text: the source, from the first decorator to the function's end.
    """
    *classes, name = name.split(".")
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        _parse_function(text, first)  # reports a syntax error even if the module is not imported yet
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
    # Empty lines keep the function's line numbers. An indented function parses only inside a block, hence `if 1:`.
    is_indented = text[:1].isspace()
    head = "\n" * (first - 2) + "if 1:\n" if is_indented else "\n" * (first - 1)
    module: Any = ast.parse(head + text)

    statements = module.body[0].body + module.body[1:] if is_indented else module.body
    if len(statements) != 1:
        raise SyntaxError("the code leaves its function")
    return statements[0]


def _compile_like(old: CodeType, function: Any, classes: list[str]) -> CodeType:
    """Compile `function` so that it can replace `old`, which requires the same free variables.

    It is compiled inside its classes, so that private names and `super()` work.
    """
    free_variables = old.co_freevars
    if free_variables:
        # Mention every free variable, even those that the new code does not use.
        function.body.append(ast.parse(f"lambda: [{', '.join(free_variables)}]").body[0])

    # Wrap the function in its classes, and those in an outer function that binds the free variables.
    inner = function
    for name in reversed(classes):
        outer: Any = ast.parse(f"class {name}: pass").body[0]
        outer.body = [inner]
        inner = outer
    cells = ", ".join(name for name in free_variables if name != "__class__")
    module: Any = ast.parse(f"def _({cells}):\n global {(classes or [function.name])[0]}")
    module.body[0].body.append(inner)

    # Compile the wrapper, and find the function's code object inside it.
    flags = old.co_flags & __future__.annotations.compiler_flag
    codes = [compile(ast.fix_missing_locations(module), old.co_filename, "exec", flags, dont_inherit=True)]
    for code in codes:  # the list grows during the loop, outermost code first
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
        # Any use of the name `super` makes the compiler require the `__class__` cell.
        replacements = {"super": "__import__('builtins').super", "__class__": self._owner}
        if node.id in replacements and isinstance(node.ctx, ast.Load):
            return _parse_expression(replacements[node.id])
        return node


def _parse_expression(text: str) -> Any:
    return ast.parse(text, mode="eval").body
