"""Truncates a fill-in-the-middle completion to its gap, as code editors do, because models seldom stop there."""

from __future__ import annotations

import re
from itertools import accumulate, pairwise
from typing import NamedTuple

from haloforge.core.gaps import Gap
from haloforge.judge.api.answers import count_statements, mask_literals, measure_nesting, measure_statements

_CONTINUATION = re.compile(r"\s*(?:(?:else|elif|except|finally|catch)\b|[{.?:]|&&|\|\|)")
"""Matches a line that continues the previous statement at the same indentation, such as `else:` or `.map(f)`."""
_DECORATOR_PREFIXES = ("@", "#[")
_MAX_TRIED_ENDS = 8


class Middle(NamedTuple):
    code: str
    is_whole: bool
    """Whether more text followed the code, which is then complete even if the model hit its token limit."""

    def format_answer(self, gap: Gap) -> str:
        return f"```{gap.language}\n{self.code}\n```"


def cut_middle(text: str, gap: Gap) -> Middle:
    """Return the part of a model's text that belongs in the gap.

    It ends where the text leaves the gap's block or repeats the code after the gap. Unless the gap is a whole function
    body, it also ends where a second statement begins.

    Args:
        text: what the model wrote, from the start of the gap's first line.
    """
    text = text.replace("\r\n", "\n")
    block = text[: _find_block_end(text, gap)]
    lines = block.split("\n")
    first_line_after = next((line.rstrip() for line in gap.after.split("\n") if line.strip()), None)

    # By indentation: the middle may end before any later statement at the gap's level, except after a decorator.
    statements = measure_statements(block, gap.language)
    gap_indent = max(len(gap.margin), next(iter(statements.values()), 0))
    ends = []
    for previous, number in pairwise(statements):
        if statements[number] > gap_indent or lines[previous].lstrip().startswith(_DECORATOR_PREFIXES):
            continue
        repeats_suffix = lines[number].rstrip() == first_line_after
        is_second_statement = not gap.is_body and not _CONTINUATION.match(lines[number])
        if repeats_suffix or is_second_statement:
            ends.append(number)
    end = min(ends, default=len(lines))

    # By grammar, which is more reliable unless the code is broken: take the longest text that is one statement.
    if not gap.is_body:
        suffix_repeats = [number for number, line in enumerate(lines) if line.rstrip() == first_line_after]
        candidate_ends = sorted({*ends, *suffix_repeats, len(lines)})
        for candidate in reversed(candidate_ends[:_MAX_TRIED_ENDS]):
            if count_statements("\n".join(lines[:candidate]), gap.language) == 1:
                end = candidate
                break

    code = "\n".join(lines[:end]).rstrip()
    return Middle(code, is_whole=end < len(lines) or block != text)


def _find_block_end(text: str, gap: Gap) -> int:
    """Return the offset at which the text leaves the gap's block, by a fence, a brace or Python's indentation."""
    # Mask literals and comments, and cut at the first Markdown fence. The fence is replaced with NUL bytes first, so
    # that its backticks do not open a string.
    without_fences = f"\n{text}".replace("\n```", "\n\0\0\0")[1:]
    mask = mask_literals(without_fences, gap.language).partition("\0\0\0")[0]
    text = text[: len(mask)]

    if gap.language == "python":
        statements = measure_statements(text, gap.language)
        gap_indent = max(len(gap.margin) + gap.is_body, next(iter(statements.values()), 0))
        end = next((index for index, indent in statements.items() if indent < gap_indent), None)
        return len("\n".join(text.split("\n")[:end]))

    # In other languages the block ends at the first unmatched closing brace, unless the whole text parses.
    depths = accumulate(measure_nesting(char, "{", "}") for char in mask)
    end = next((index for index, depth in enumerate(depths) if depth < 0), None)
    return end if end is not None and count_statements(text, gap.language) is None else len(text)
