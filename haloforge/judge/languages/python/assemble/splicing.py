"""An answer that is one function of a project's Python file, put in that function's place."""

from __future__ import annotations

import ast

from haloforge.core.records import Task
from haloforge.judge.answers.lexing import DEFINITION_NODES, FUNCTION_NODES, parse_python
from haloforge.judge.answers.names import find_first_line


def splice_answer(code: str, task: Task) -> str:
    """Return the file with the answer in it; `code` itself, if it is a whole file.

    It is one function where the project has the file (at `code_path`), the row names an `entry_point` in it, and the
    answer defines that and none of the file's other functions and classes. What the answer has besides, such as
    imports and helpers, comes along.
    """
    file = task.files.get(task.code_path or "")
    module, answer = parse_python(file or ""), parse_python(code)
    place = find_function(module, task.entry_point or "") if module else None
    if file is None or module is None or answer is None or place is None:
        return code
    others = {node.name for node in module.body if isinstance(node, DEFINITION_NODES) and node is not place}
    defined = {node.name for node in answer.body if isinstance(node, DEFINITION_NODES)}
    if place.name not in defined or defined & others:
        return code
    lines = file.split("\n")
    return "\n".join([*lines[: find_first_line(place) - 1], *code.rstrip("\n").split("\n"), *lines[place.end_lineno :]])


def find_function(module: ast.Module, name: str) -> ast.FunctionDef | ast.AsyncFunctionDef | None:
    """Return the function of that name at the top of a module."""
    return next((node for node in module.body if isinstance(node, FUNCTION_NODES) and node.name == name), None)
