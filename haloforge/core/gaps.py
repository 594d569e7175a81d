"""Locates the missing code in a project task's prompt: a marked fill-in-the-middle gap, or a function's body."""

from __future__ import annotations

import re
from typing import NamedTuple

GAP_KIND = "gap"
"""The category of a project's tasks in which some code is left out."""
GAP_MARK = "MISSING"
"""The comment that marks where the code is left out."""

_BLOCK = re.compile(r"^(`{3,})(\w*)\n(.*?)\n\1$", re.S | re.M)
"""Matches a fenced code block. Groups: fence, language, code."""
_GAP = re.compile(rf"^([ \t]*)(?:#|//) {GAP_MARK}$", re.M)
"""Matches a line with only the GAP_MARK comment, and captures its indentation."""


class Gap(NamedTuple):
    """The code around whole lines that are missing."""

    before: str
    after: str
    margin: str
    """The indentation of what is missing; for a body, that of its function."""
    language: str = "python"
    is_body: bool = False
    """A function's whole body is missing. Otherwise it is one statement."""


def find_gap(text: str) -> Gap | None:
    """Return the marked gap in the last code block that has one, because few-shot examples may precede the task."""
    for _, language, code in reversed(_BLOCK.findall(text)):
        if match := _GAP.search(code):
            return Gap(code[: match.start()], code[match.end() :] + "\n", match[1], language or "python")
    return None


def find_body(text: str, prefill: str) -> Gap | None:
    """Locate the missing body, if the prefill is an opening fence plus a function signature that `text` also has."""
    fence, *signature = prefill.split("\n")
    if not fence.startswith("```") or not signature or not signature[-1].strip():
        return None

    # The signature's lines may have any indentation in the text. That of its first line is the margin.
    later_lines = "".join(rf"\n[ \t]*{re.escape(row.strip())}[ \t]*" for row in signature[1:])
    pattern = re.compile(rf"^([ \t]*){re.escape(signature[0].strip())}[ \t]*{later_lines}$", re.M)
    for _, language, code in _BLOCK.findall(text):
        matches = list(pattern.finditer(code))
        if matches:
            last = matches[-1]
            margin = last[1]
            end = last.end()
            closing_brace = "" if language == "python" else f"\n{margin}}}"
            return Gap(code[:end] + "\n", closing_brace + code[end:] + "\n", margin, language, is_body=True)
    return None
