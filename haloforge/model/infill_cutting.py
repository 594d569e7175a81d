"""Cuts what a model wrote into a gap as editors do, because a model that fills in the middle seldom stops by itself."""

from __future__ import annotations

import re
from itertools import accumulate, pairwise
from typing import NamedTuple

from haloforge.core.gaps import Gap
from haloforge.judge.answers.lexing import mask_literals, measure_nesting, measure_statements
from haloforge.judge.answers.parsing import count_statements

_GOES_ON = re.compile(r"\s*(?:(?:else|elif|except|finally|catch)\b|[{.?:]|&&|\|\|)")
"""The start of a line that belongs to the statement before it, at the same indentation."""
_MAX_TRIED_ENDS = 8


class Middle(NamedTuple):
    code: str
    is_whole: bool
    """Whether more text followed the code, which is then complete even if the model hit its token limit."""

    def format_answer(self, gap: Gap) -> str:
        return f"```{gap.language}\n{self.code}\n```"


def cut_middle(text: str, gap: Gap) -> Middle:
    """Return the part of a model's text that belongs into the gap.

    It ends where the text leaves the gap's block or runs into the code behind the gap. Unless the gap is a whole
    body, it also ends where a second statement begins.

    Args:
        text: what the model wrote, from the start of the gap's first line.
    """
    text = text.replace("\r\n", "\n")
    block = text[: _find_block_end(text, gap)]
    rows = block.split("\n")
    following = next((row.rstrip() for row in gap.after.split("\n") if row.strip()), None)
    statements = measure_statements(block, gap.language)
    level = max(len(gap.margin), next(iter(statements.values()), 0))
    ends = [
        at
        for previous, at in pairwise(statements)
        if statements[at] <= level
        and not rows[previous].lstrip().startswith(("@", "#["))
        and (rows[at].rstrip() == following or not (gap.is_body or _GOES_ON.match(rows[at])))
    ]
    end = min(ends, default=len(rows))
    if not gap.is_body:  # the grammar knows better than the layout, unless the statement is broken
        tried = sorted({*ends, *(at for at, row in enumerate(rows) if row.rstrip() == following), len(rows)})
        longest_first = reversed(tried[:_MAX_TRIED_ENDS])
        end = next((at for at in longest_first if count_statements("\n".join(rows[:at]), gap.language) == 1), end)
    return Middle("\n".join(rows[:end]).rstrip(), end < len(rows) or block != text)


def _find_block_end(text: str, gap: Gap) -> int:
    """Return the offset at which the text leaves the gap's block, by a fence, a brace or Python's indentation."""
    mask = mask_literals(f"\n{text}".replace("\n```", "\n\0\0\0")[1:], gap.language).partition("\0\0\0")[0]
    text = text[: len(mask)]
    if gap.language == "python":
        statements = measure_statements(text, gap.language)
        level = max(len(gap.margin) + gap.is_body, next(iter(statements.values()), 0))
        end = next((at for at, indent in statements.items() if indent < level), None)
        return len("\n".join(text.split("\n")[:end]))
    depths = accumulate(measure_nesting(char, "{", "}") for char in mask)
    end = next((at for at, depth in enumerate(depths) if depth < 0), None)
    return end if end is not None and count_statements(text, gap.language) is None else len(text)
