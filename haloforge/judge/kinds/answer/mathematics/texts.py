"""Compares final answers as text. Markup and layout may differ; characters, their order and line breaks may not."""

from __future__ import annotations

import re

from haloforge.judge.answers.final_answer import remove_markup
from haloforge.judge.kinds.answer.mathematics.words import remove_short_label, remove_styles

_FENCED = re.compile(r"```\w*\n(.*?)\n?```", re.S)
_SPACE_AROUND_PUNCTUATION = re.compile(r" ?([,;:()\[\]{}+*/×=→]) ?| (-) ")
_REASON = re.compile(r",? (?:because|since) ")
_LIST_OF_ONE = re.compile(r"\[\s*(['\"])([^'\"]+)\1\s*\]")


def is_same_text(given: str, expected: str) -> bool:
    """Whether two texts are equal, apart from the markup around them and the amount of white space."""
    return _normalise(given) == _normalise(expected)


def says_text(final: str, expected: str) -> bool:
    """Whether `final` is the expected text: alone, after a label ("Total: …") or before a reason ("… because")."""
    readings = [final, remove_short_label(final), _REASON.split(final, maxsplit=1)[0]]
    return any(is_same_text(reading, expected) for reading in readings)


def open_list_of_one(final: str) -> str:
    """Unwrap a one-element list, `['72']` → `72`, as is done for expected answers. Other texts stay as they are."""
    match = _LIST_OF_ONE.fullmatch(final)
    return match[2] if match else final


def _normalise(text: str) -> list[str]:
    """Return the lines of a text in the form in which they are compared."""
    text = text.strip()
    if fenced := _FENCED.fullmatch(text):
        text = fenced[1].strip()

    # In a grid, a trailing full stop or star is a cell, and must not be removed as markup.
    is_grid = "\n" in text or text.endswith("..") or not re.search(r"[^\W_]", text)
    if not is_grid:
        text = remove_markup(text)
    if re.search(r"\\text|\\ |\\q?quad", text):
        text = "\n".join(map(remove_styles, text.split("\n")))

    # JSON and Python print the same list with other quotation marks and line breaks.
    if re.fullmatch(r"[\[{].*[\]}]", text, re.S):
        text = text.replace("'", '"').replace("\n", " ")

    lines = [" ".join(line.split()) for line in text.split("\n")]
    return [_SPACE_AROUND_PUNCTUATION.sub(r"\1\2", line) for line in lines if line]
