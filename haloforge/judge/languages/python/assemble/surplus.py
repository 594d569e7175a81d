"""Removes what follows a Python answer's function: a base model's run-on text, and usage examples."""

from __future__ import annotations

import ast
import re
from collections.abc import Sequence
from itertools import islice

from haloforge.judge.answers.assemble.needs import choose_needed
from haloforge.judge.answers.lexing import DEFINITION_NODES, parse_python
from haloforge.judge.answers.names import (
    find_bound_names,
    find_read_names,
    find_unshared_lines,
    list_declared,
    list_uses,
    remove_statements,
)

_MOST_STOPS = 20
"""The maximum number of places at which a cut is tried."""
_GOES_ON = re.compile(r"(?>(?:\n(?:#.*+|[ \t]*+)(?=\n))*)\n[ \t]+\S")
"""Comments at the margin, and then more of the function."""


def cut_at_stop(began: str, body: str, stop: Sequence[str] = ()) -> str:
    """Cut `body`, which continues the code `began`, at the first stop text after its function.

    Without stop texts, any line at the margin is one. Of the rest it keeps the complete definitions that the
    function uses.
    """
    pattern = "|".join(map(re.escape, stop)) or r"\n(?=\S)"
    ends = [found.start() for found in islice(re.finditer(pattern, body), _MOST_STOPS)]
    for end in ends:
        is_end = body[:end].strip() and not _GOES_ON.match(body, end)
        if is_end and (own := list_declared(began + body[:end], "python")):
            rests = (body[end:last] for last in reversed([*ends, len(body)]) if last >= end)
            rest = list_declared(next(text for text in rests if parse_python(text) is not None), "python")
            needed = choose_needed([one for one in rest if one.names], list_uses(own), own)
            return "\n".join([body[:end], *(one.text for one in needed), ""])
    return body


def remove_reading_example(code: str, names: Sequence[str]) -> str:
    """Remove the statements after the definition of one of `names` that read input or use what was read.

    Tests that call a function give it no input, so such an example could only fail.
    """
    tree = parse_python(code) if "input" in code or "stdin" in code else None
    if tree is None:
        return code
    gone, is_behind = [], False
    reading = {"input", "stdin"} - {node.name for node in tree.body if isinstance(node, DEFINITION_NODES)}
    for node in find_unshared_lines(tree.body):
        used = find_read_names(node) | {getattr(one, "attr", "") for one in ast.walk(node)} & {"stdin"}
        is_behind |= bool(find_bound_names(node) & {*names, "Solution"})
        if used & reading and not find_bound_names(node) & {*names, "Solution"}:
            reading |= find_bound_names(node)
            if is_behind and not isinstance(node, DEFINITION_NODES):
                gone.append(node)
    return remove_statements(code, gone)
