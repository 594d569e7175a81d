"""Marks the functions and loops of the tests that hold a check, so that an answer must reach those its reference does.

Otherwise an answer that never calls its callback, or that returns an empty list, would skip the checks in there.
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
"""The function by which the tests report a milestone to harness.js."""
_LOOP_TYPES = ("for_statement", "for_in_statement", "while_statement")
_BRANCH_TYPES = ("if_statement", "switch_statement", "ternary_expression", "catch_clause")
"""Right answers may take different branches, so nothing in one is a milestone."""
_CHECK = re.compile(r"\b(?:assert|expect|should|throw)\b|\bprocess\.exit")


@lru_cache(32)
def mark_milestones(tests: str, is_typed: bool) -> str:
    """Return the tests with a report at the start of each milestone. Line numbers are kept."""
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

    declaration = f"\ndeclare const {REACH}: (milestone: number) => void;\n" if is_typed and edits else ""
    return replace_spans(tests, edits) + declaration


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
