"""Recognises the names that people give to an expected answer, however they spell them."""

from __future__ import annotations

import re
from functools import lru_cache

_NAMES_AN_ANSWER = re.compile(
    r"(?:(?:correct|right|true|gold|golden|gt|ref|reference|final|expected|target|short)_)?"
    r"(?:answers?|ans|labels?|targets?)|answer_(?:key|text|value)|(?:correct|expected|final)_(?:result|value|option)"
    r"|ground_?truths?(?:_answer)?|gt|gold|golden"
)


def names_an_answer(name: str) -> bool:
    return bool(_NAMES_AN_ANSWER.fullmatch(to_snake_case(name)))


@lru_cache(maxsize=4096)
def to_snake_case(name: str) -> str:
    """Return `test_code` for `testCode`, `Test Code` and `test-code`."""
    return re.sub(r"(?<=[a-z])(?=[A-Z])|[ -]", "_", name.strip()).lower()
