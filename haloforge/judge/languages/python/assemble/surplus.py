"""Removes what follows a Python answer's function: a base model's run-on text, and usage examples."""

from __future__ import annotations

import ast
import re
from collections.abc import Sequence
from itertools import islice

from haloforge.judge.answers.lexing import parse_python
from haloforge.judge.answers.names import find_bound_names, find_unshared_lines

_MOST_STOPS = 20
"""The maximum number of places at which a cut is tried."""
_GOES_ON = re.compile(r"(?>(?:\n(?:#.*+|[ \t]*+)(?=\n))*)\n[ \t]+\S")
"""Comments at the margin, and then more of the function."""
_DEFINITIONS = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)
_GIVE_NAMES = (*_DEFINITIONS, ast.Import, ast.ImportFrom, ast.Assign, ast.AnnAssign)


def cut_at_stop(began: str, body: str, stop: Sequence[str] = ()) -> str:
    """Cut `body`, which continues the code `began`, at the first stop text after its function.

    Without stop texts, any line at the margin is one. Of the rest it keeps the complete definitions that the
    function uses.
    """
    pattern = "|".join(map(re.escape, stop)) or r"\n(?=\S)"
    ends = [found.start() for found in islice(re.finditer(pattern, body), _MOST_STOPS)]
    for end in ends:
        tree = None if _GOES_ON.match(body, end) or not body[:end].strip() else parse_python(began + body[:end])
        if tree:
            rests = (body[end:last] for last in reversed([*ends, len(body)]) if last >= end)
            rest = next(text for text in rests if parse_python(text) is not None)
            return "\n".join([body[:end], *_list_needed(tree, rest), ""])
    return body


def _list_needed(tree: ast.Module, rest: str) -> list[str]:
    nodes = (parse_python(rest) or ast.Module([], [])).body
    there = {name for node in tree.body for name in find_bound_names(node)}
    needed: list[ast.AST] = [tree]
    for one in needed:
        used = _list_names(one) - there
        needed += [n for n in nodes if n not in needed and isinstance(n, _GIVE_NAMES) and find_bound_names(n) & used]
    rows = rest.split("\n")
    return ["\n".join(rows[_find_first_line(node) - 1 : node.end_lineno]) for node in nodes if node in needed]


def _find_first_line(node: ast.stmt) -> int:
    return min(one.lineno for one in (node, *getattr(node, "decorator_list", ())))


def remove_reading_example(code: str, names: Sequence[str]) -> str:
    """Remove the statements after the definition of one of `names` that read input or use what was read.

    Tests that call a function give it no input, so such an example could only fail.
    """
    tree = parse_python(code) if "input" in code or "stdin" in code else None
    if tree is None:
        return code
    rows, is_behind = code.split("\n"), False
    reading = {"input", "stdin"} - {node.name for node in tree.body if isinstance(node, _DEFINITIONS)}
    for node in find_unshared_lines(tree.body):
        used = _list_names(node) | {one.attr for one in ast.walk(node) if isinstance(one, ast.Attribute)} & {"stdin"}
        is_behind |= bool(find_bound_names(node) & {*names, "Solution"})
        if used & reading and not find_bound_names(node) & {*names, "Solution"}:
            reading |= find_bound_names(node)
            if is_behind and not isinstance(node, _DEFINITIONS):
                lines = slice(node.lineno - 1, node.end_lineno)
                rows[lines] = [""] * len(rows[lines])
    return "\n".join(rows)


def _list_names(tree: ast.AST) -> set[str]:
    return {node.id for node in ast.walk(tree) if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load)}
