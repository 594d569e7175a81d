"""The names of a row's fields: haloforge's own, and those that people give to an expected answer."""

from __future__ import annotations

import re
from functools import lru_cache

CHECK_FIELDS = ("tests", "test_cases", "tests_kind", "files", "code_path", "cmd")
OWN_FIELDS = (
    "prompt", "text", "id", "task_id", "language", *CHECK_FIELDS, "time_limit_s", "memory_mb", "cflags",
    "compare", "validator_flags", "entry_point", "checker", "reference", "canonical_solution", "in_process",
    "few_shot", "help", "graded_as", "other_references",
)  # fmt: skip
"""The fields of haloforge's own row format."""
EVALUATION_KEY = "evaluation_only"
"""The key that marks a row as not for training."""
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
