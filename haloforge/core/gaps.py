"""Finds the place of the missing code in the prompt of a project's task: a marked gap, or a function's body."""

from __future__ import annotations

import re
from typing import NamedTuple

GAP_KIND = "gap"
"""The category of a project's tasks in which some code is left out."""
GAP_MARK = "MISSING"
"""The comment that stands where the code is left out."""

_BLOCK = re.compile(r"^(`{3,})(\w*)\n(.*?)\n\1$", re.S | re.M)
_GAP = re.compile(rf"^([ \t]*)(?:#|//) {GAP_MARK}$", re.M)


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
    """Return the marked gap in the last block of code that has one, because examples may stand before the task."""
    for _, language, code in reversed(_BLOCK.findall(text)):
        if found := _GAP.search(code):
            return Gap(code[: found.start()], code[found.end() :] + "\n", found[1], language or "python")
    return None


def find_body(text: str, prefill: str) -> Gap | None:
    """Return the missing body, if the prefill is an opening fence and a function's head that the text shows too."""
    fence, *head = prefill.split("\n")
    if not fence.startswith("```") or not head or not head[-1].strip():
        return None

    # The head's lines may stand at any indentation in the text. The first one's is the margin.
    rest = "".join(rf"\n[ \t]*{re.escape(row.strip())}[ \t]*" for row in head[1:])
    pattern = re.compile(rf"^([ \t]*){re.escape(head[0].strip())}[ \t]*{rest}$", re.M)
    for _, language, code in _BLOCK.findall(text):
        matches = list(pattern.finditer(code))
        if matches:
            last = matches[-1]
            margin = last[1]
            end = last.end()
            close = "" if language == "python" else f"\n{margin}}}"
            return Gap(code[:end] + "\n", close + code[end:] + "\n", margin, language, is_body=True)
    return None
