# /// script
# dependencies = ["reasoning-gym==0.1.25"]
# ///
"""Prints questions of reasoning-gym (Apache-2.0) as JSON: kind → [question, answer] pairs.

python_tool.py runs it with uv in an environment of its own, because reasoning-gym needs many packages that we do not.
"""

import json
import re
from typing import Any

TRAINED: dict[str, dict[str, Any]] = {
    "chain_sum": {"min_terms": 3, "max_terms": 5, "min_digits": 5, "max_digits": 6},
    "products": {"min_digits": 4, "max_digits": 5},
    "lcm": {"min_value": 100, "max_value": 9999},
    "count_bits": {"min_n": 10**5},
    "calendar_arithmetic": {"tasks": ["weekday_of_date"]},
    "spell_backward": {"min_word_len": 7},
}
UNTRAINED: dict[str, dict[str, Any]] = {
    "basic_arithmetic": {"min_terms": 3, "max_terms": 4, "min_digits": 3, "max_digits": 4},
    "gcd": {"min_value": 1000, "max_value": 99999},
    "fraction_simplification": {"styles": ("plain",), "min_factor": 7},
    "base_conversion": {"min_value": 100},
    "letter_counting": {"min_words": 10},
}
"""The generators, with settings that make their questions too hard to answer without computing."""


def generate(kind: str, settings: dict[str, Any]) -> list[tuple[str, str]]:
    import reasoning_gym

    rows = reasoning_gym.create_dataset(kind, size=600, seed=0, **settings)
    answers = {row["question"].strip(): row["answer"] for row in rows}

    def can_be_guessed(question: str, answer: str) -> bool:
        return answer in re.findall(r"-?\w+", question) or (kind == "gcd" and int(answer) < 6)

    return [(question, answer) for question, answer in answers.items() if not can_be_guessed(question, answer)]


if __name__ == "__main__":
    print(json.dumps({kind: generate(kind, settings) for kind, settings in (TRAINED | UNTRAINED).items()}))
