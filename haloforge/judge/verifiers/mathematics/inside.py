"""Runs in the sandbox: math-verify, without its own time limits, which need signals and miss a tower of powers."""

from __future__ import annotations

import json
import logging
import re
from typing import Any

from math_verify import LatexExtractionConfig, parse, verify

_WORDS = re.compile(r"(?<![\\a-zA-Z{])[a-zA-Z]{3,}")
_PLAIN_FUNCTIONS = re.compile(r"\b(?:sqrt|sin|cos|tan|log|exp)\b|\\\w+\{[^{}]*\}")
_HEDGE = re.compile(r"\d\D{0,40}\b(?:or|maybe|perhaps|possibly)\b\D{0,40}\d", re.I)


def parse_expected(text: str) -> list[Any]:
    """Empty if it is no mathematics that math-verify can read."""
    text = re.sub(r"(?<!\\)\$", "", text)
    return parse(
        f"$\\boxed{{{text}}}$", [LatexExtractionConfig(boxed_match_priority=0)], "no_fallback", "first_match", None
    )


def parse_answer(text: str) -> list[Any]:
    """In a sentence, math-verify looks for the one expression that it ends with. One that offers two has none."""
    if not _WORDS.search(_PLAIN_FUNCTIONS.sub("", text)):
        return parse_expected(text)
    return [] if _HEDGE.search(text) else parse(text, fallback_mode="no_fallback", parsing_timeout=None)


def compare(argument: bytes) -> None:
    """Of [answer, expected, …], prints whether the answer equals one of them."""
    answer, *expected = json.loads(argument)
    found = parse_answer(answer)
    print(any(verify(parse_expected(one), found, timeout_seconds=None) for one in expected))


def check(argument: bytes) -> None:
    """Prints a line for each text as soon as it is known: whether it can be read."""
    for text in json.loads(argument):
        print(bool(parse_expected(text)), flush=True)


logging.disable()
# What a first use compiles and imports is then there in every box.
for _one, _other in (("1,000", "so it is 1/2."), (r"\frac{x+1}{\sqrt{2}}", r"(3, \pi]"), ("x^2", r"2x \cdot 0.5")):
    verify(parse_expected(_one), parse_answer(_other), timeout_seconds=None)
