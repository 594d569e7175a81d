"""Finds the lettered options of a multiple-choice question, and the ways to name the right one."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

_LETTER = r"(?:\(([A-Z])\)|([A-Z])[.):])"
_LAYOUTS = (re.compile(rf"^[ \t]*{_LETTER}", re.M), re.compile(rf"(?<!\S){_LETTER}(?= )"))
"""The two layouts of options: one per line, or all in one line."""


def find_options(question: str) -> dict[str, str]:
    """Map each option's letter, starting at A, to its text. The result is empty if there are fewer than two."""
    for layout in _LAYOUTS:
        # Collect marks in alphabetical order. A stray "A" is dropped if another "A" comes before any "B".
        marks: dict[str, re.Match[str]] = {}
        for mark in layout.finditer(question):
            letter = mark[1] or mark[2]
            if letter == "A" and len(marks) < 2:
                marks = {}
            if ord(letter) - ord("A") == len(marks):
                marks[letter] = mark

        if len(marks) > 1:
            ends = [*(mark.start() for mark in marks.values()), len(question)][1:]
            return {
                letter: question[mark.end() : end].partition("\n")[0].strip().rstrip(",;")
                for (letter, mark), end in zip(marks.items(), ends, strict=True)
            }
    return {}


def list_right_answers(letter: str, options: Mapping[str, str]) -> list[str]:
    """Return the accepted forms of an option: its letter and its text.

    A text that is empty or is itself an option's letter is ambiguous, and is given as "A. text" instead.
    """
    text = options[letter]
    if not text or text.upper() in options:
        text = f"{letter}. {text}"
    return [letter, text]


def complete_answers(answers: Sequence[str], question: str) -> list[str]:
    """Extend `answers` so that an option given by its letter or by its text is accepted in both forms."""
    options = find_options(question)
    letters = [letter for letter in options if letter in answers]
    if not letters:
        letters = [letter for letter, text in options.items() if text in answers]
    return [*answers, *(form for letter in letters for form in list_right_answers(letter, options))]
