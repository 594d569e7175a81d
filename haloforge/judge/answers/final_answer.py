"""Which part of a model's text is its answer: one, found without a look at the right answers."""

from __future__ import annotations

import re

from haloforge.judge.answers.turns import remove_thoughts

_TAG = re.compile(r"<answer>", re.I)
_TAG_END = re.compile(r"</answer>", re.I)
_BOXED = re.compile(r"\\(?:boxed|fbox)\s*\{")
_ANNOUNCED = re.compile(r"\banswer(?:\*\*)?(?::| is\b:?)(?:\*\*)?|^#### (?=\S*\d\S*\s*\Z)", re.I | re.M)
_AROUND = (
    ("**", "**"), ("*", "*"), ("`", "`"), ("$", "$"), ("\\(", "\\)"), ("\\text{", "}"),
    ('"', '"'), ("“", "”"), ("„", "“"), ("«", "»"), ("'", "'"), ("‘", "’"),
)  # fmt: skip
"""Markup and quotation marks."""
_MOST_AROUND = 5


def find_final_answer(text: str, as_it_stands: bool = False) -> str:
    """What `text` answers, without markup, quotation marks and a final full stop around it.

    Thoughts are taken off. Then it is what stands in `<answer>…</answer>` or in `\\boxed{…}`, or the line behind the
    last "Answer:", "The answer is" or "####"; else the whole text. Boxes that differ are one answer together, a list,
    so a text gains nothing by offering several.

    Args:
        as_it_stands: `text` has no thoughts.
    """
    said = text if as_it_stands else remove_thoughts(text)
    if tagged := _TAG.split(said)[1:]:
        said = _TAG_END.split(tagged[-1])[0]
    if boxes := list_boxes(said):
        said = ", ".join(boxes)
    if announced := list(_ANNOUNCED.finditer(said)):
        said = said[announced[-1].end() :].strip().partition("\n")[0]
    return remove_markup(said)


def list_boxes(text: str) -> list[str]:
    """What stands in `\\boxed{…}`, each once. An empty box only repeats the prompt."""
    boxes = (_up_to_the_brace(piece).strip() for piece in _BOXED.split(text)[1:])
    return list({"".join(box.split()): box for box in boxes if box}.values())


def remove_markup(text: str) -> str:
    """`text` without markup, quotation marks and a final full stop around it."""
    text = text.strip()
    for _ in range(_MOST_AROUND):
        before = text
        text = text.removesuffix(".").rstrip()
        for first, last in _AROUND:
            inside = text[len(first) : len(text) - len(last)]
            if len(text) > len(first + last) and text == first + inside + last and first not in inside:
                text = inside.strip()
        if text == before:
            break
    return text


def _up_to_the_brace(text: str) -> str:
    """`text` up to the brace that closes one before it."""
    depth = 1
    for found in re.finditer(r"(?<!\\)[{}]", text):
        depth += 1 if found[0] == "{" else -1
        if depth == 0:
            return text[: found.start()]
    return text
