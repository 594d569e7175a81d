"""Marks the milestones of tests: their functions and loops that hold a check.

An answer that never calls its callback, or that returns an empty list, skips the checks in there. So it must reach
every milestone that the reference reaches. With or without a reference, it must call a callback that compares a result.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import lru_cache
from typing import TYPE_CHECKING

from haloforge.judge.answers.lexing import mask_literals, replace_spans
from haloforge.judge.answers.parsing import find_span, parse_code

if TYPE_CHECKING:
    from tree_sitter import Node

FUNCTION_TYPES = ("function_declaration", "function_expression", "arrow_function", "method_definition")
REACH = "haloforgeReach"
AWAIT = "haloforgeAwait"
"""The functions by which the tests tell harness.js that a milestone is reached, and that one must be."""
_LOOP_TYPES = ("for_statement", "for_in_statement", "while_statement")
_BRANCH_TYPES = ("if_statement", "switch_statement", "ternary_expression", "catch_clause")
"""Right answers may take different branches, so nothing in one is a milestone."""
_CHECK = re.compile(r"\b(?:assert|expect|should|throw)\b|\bprocess\.exit")
_COMPARISON = re.compile(r"\b(?:assert|expect)\b.*(?:[eE]qual|toBe|===)|!==.*\bthrow\b", re.S)
_EXPECTS_ERROR = re.compile(rb"throws|rejects|expect\b")


@lru_cache(32)
def mark_milestones(tests: str, names: tuple[str, ...], is_typed: bool) -> str:
    """Return the tests with a report at the start of each milestone. Line numbers are kept.

    Args:
        names: the answer's functions.
    """
    mask = mask_literals(tests, "javascript")
    edits = []
    for number, body in enumerate(_find_bodies(parse_code(tests, "typescript"))):
        start, end = find_span(body, tests)
        if not _CHECK.search(mask, start, end):
            continue
        report = f"{REACH}({number})"
        if body.type == "statement_block":
            edits.append((start + 1, start + 1, f"{report};"))
        elif body.type.endswith("statement"):
            edits += [(start, start, f"{{ {report}; "), (end, end, " }")]
        else:
            edits += [(start, start, f"({report}, "), (end, end, ")")]

        callback = body.parent
        if callback and _COMPARISON.search(mask, start, end) and _takes_result(callback, names):
            start, end = find_span(callback, tests)
            edits += [(start, start, f"({AWAIT}({number}), "), (end, end, ")")]

    declarations = [f"\ndeclare const {name}: (milestone: number) => void;" for name in (REACH, AWAIT)]
    return replace_spans(tests, edits) + ("".join(declarations) if is_typed and edits else "")


def _takes_result(function: Node, names: tuple[str, ...]) -> bool:
    """Whether it is the only callback in a call of the answer, and that call is not expected to throw."""
    arguments = function.parent
    if not arguments or arguments.type != "arguments" or not arguments.parent:
        return False
    callbacks = [argument for argument in arguments.named_children if argument.type in FUNCTION_TYPES]
    if len(callbacks) > 1 or _read_callee(arguments.parent).decode() not in names:
        return False

    outer = arguments.parent.parent
    while outer and outer.type != "try_statement" and not _EXPECTS_ERROR.search(_read_callee(outer)):
        outer = outer.parent
    return outer is None


def _read_callee(node: Node) -> bytes:
    callee = node.child_by_field_name("function") if node.type == "call_expression" else None
    return callee.text or b"" if callee else b""


def _find_bodies(root: Node) -> Iterator[Node]:
    """Yield the bodies of functions and loops. Of two that end at the same place, the inner one comes first."""
    bodies = []
    waiting = [] if root.has_error else [root]
    while waiting:
        node = waiting.pop()
        if node.type in (*FUNCTION_TYPES, *_LOOP_TYPES) and (body := node.child_by_field_name("body")):
            bodies.append(body)
        if node.type not in _BRANCH_TYPES:
            waiting += node.named_children
    return reversed(bodies)
