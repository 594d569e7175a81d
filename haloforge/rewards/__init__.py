"""haloforge's judge as the reward of other trainers.

    from haloforge.rewards import code_reward            # TRL:       GRPOTrainer(reward_funcs=code_reward, …)
    from haloforge.rewards import compute_score          # verl:      custom_reward_function.name=compute_score
    from haloforge.rewards import load_environment       # verifiers: load_environment("prompts.jsonl")
    from haloforge.rewards import run_in_sandbox         # in a reward function of your own

Importing this package loads nothing but the standard library, and no trainer. A name is loaded when it is asked for.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from haloforge.rewards.rows import load_rows
    from haloforge.rewards.running import run_in_sandbox
    from haloforge.rewards.trl import code_reward, make_code_reward
    from haloforge.rewards.verifiers import load_environment
    from haloforge.rewards.verl import compute_score, compute_score_batched, load_verl_rows

_MODULES = {
    "code_reward": "trl",
    "make_code_reward": "trl",
    "compute_score": "verl",
    "compute_score_batched": "verl",
    "load_verl_rows": "verl",
    "load_environment": "verifiers",
    "load_rows": "rows",
    "run_in_sandbox": "running",
}
"""Public name → the submodule that defines it."""


def __getattr__(name: str) -> Any:
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(importlib.import_module(f"{__name__}.{_MODULES[name]}"), name)


def __dir__() -> list[str]:
    return sorted({*globals(), *_MODULES})


__all__ = [
    "code_reward",
    "compute_score",
    "compute_score_batched",
    "load_environment",
    "load_rows",
    "load_verl_rows",
    "make_code_reward",
    "run_in_sandbox",
]  # fmt: skip
