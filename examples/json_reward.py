"""Reward functions for answers in JSON, in TRL's form. Each row has a `prompt` and the `schema` of its answer.

haloforge verify examples/json_answers.jsonl --verifier examples/json_reward.py:REWARDS
haloforge raft train --model MODEL --tasks tasks.jsonl --verifier examples/json_reward.py:REWARDS
"""

import json
from typing import Any

from jsonschema import Draft202012Validator


def follows_schema(completions: list[str], schema: list[dict[str, Any]], **_: Any) -> list[float]:
    """1 for a valid answer, less for each rule that it breaks, and −1 if it is no JSON."""
    rewards = []
    for completion, rules in zip(completions, schema, strict=True):
        text = completion.strip().removeprefix("```json").removesuffix("```")
        try:
            answer = json.loads(text)
        except ValueError:
            rewards.append(-1.0)
            continue

        errors = list(Draft202012Validator(rules).iter_errors(answer))
        rewards.append(1 / (1 + len(errors)))
    return rewards


def is_bare(completions: list[str], **_: Any) -> list[float]:
    """Programs that read the answer want no fence around it."""
    return [float("```" not in completion) for completion in completions]


REWARDS = [follows_schema, (is_bare, 0.2)]
