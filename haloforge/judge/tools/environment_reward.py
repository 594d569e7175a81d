"""The verifier of a run whose only reward is its environment's `get_reward`, which is added to any reward function."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

VERIFIER_NAME = f"{__name__}:nothing_else"


def nothing_else(completions: Sequence[Any]) -> list[None]:
    return [None] * len(completions)
