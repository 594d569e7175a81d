"""The settings that all reward adapters share: which verifier to use, and how verdicts map to rewards."""

from __future__ import annotations

import logging
import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cache
from typing import Any

from haloforge.core.cpus import count_cpus
from haloforge.core.errors import BadInput, RunStopped
from haloforge.core.records import COMPILED, PASSED, STATUSES, UNDECIDED, VerifyResult
from haloforge.judge.api.verdicts import Judge, get_judge

_log = logging.getLogger(__name__)


@dataclass(frozen=True)
class RewardSettings:
    """How answers are verified, and which reward each verdict gets."""

    verifier: str | None = None
    """A name from `haloforge verifiers list`, or your own class as package.module:Class or file.py:Class.

    A named verifier uses its own reward levels. None: `auto` verifies, and the reward is 1 if all tests pass, else 0.
    """
    workers: int | None = None
    """The number of answers verified at once. None: one per core, divided among this machine's `torchrun` processes."""
    rewards: Mapping[str, float] | None = None
    """Status → reward, such as {"passed": 1.0}. It overrides the verifier's rewards; unlisted statuses get 0."""
    cache: bool = True
    """Read and write the verdicts on disk, which `haloforge verify` and runs share."""
    arguments: Mapping[str, Any] = field(default_factory=dict)
    """Arguments of the verifier: cpu_s, memory_mb, allow_weak, …"""

    def __post_init__(self) -> None:
        """Raise BadInput for an invalid value."""
        if self.workers is not None and (not isinstance(self.workers, int) or self.workers < 1):
            raise BadInput(f"workers is {self.workers!r}; expected a whole number from 1, or None")
        for status, reward in (self.rewards or {}).items():
            if status not in STATUSES or status in UNDECIDED:
                valid_statuses = ", ".join(name for name in STATUSES if name not in UNDECIDED)
                raise BadInput(
                    f"rewards has {status!r}, which no verdict with a reward has; choose among {valid_statuses}"
                )
            if not isinstance(reward, int | float):
                raise BadInput(f"rewards has {reward!r} for {status}; expected a number")

    def get_judge(self) -> Judge:
        """Return this process's judge. Raises BadInput for an unknown verifier or arguments that it does not take."""
        processes = max(1, int(os.environ.get("LOCAL_WORLD_SIZE") or 1))
        workers = self.workers or max(1, count_cpus() // processes)
        return get_judge(self.verifier or "auto", {"max_workers": workers, **self.arguments}, self.cache)

    def reward_of(self, result: VerifyResult) -> float | None:
        """Return the reward for a verdict, or None if the answer could not be judged."""
        if result.status in UNDECIDED:
            return None
        if self.rewards is not None:
            return float(self.rewards.get(result.status, 0.0))
        if self.verifier:
            return result.reward
        if result.status == COMPILED:
            _warn_of_untested_rows()
        return float(result.status == PASSED)

    def decided_reward_of(self, result: VerifyResult) -> float:
        """Like `reward_of`, for trainers that need a number. Raises RunStopped if the answer could not be judged."""
        reward = self.reward_of(result)
        if reward is None:
            raise RunStopped(f"an answer could not be judged ({result.status}): {explain_unjudged(result)}")
        return reward


def explain_unjudged(result: VerifyResult) -> str:
    return ": ".join(filter(None, (result.details, result.error)))


@cache
def _warn_of_untested_rows() -> None:
    _log.warning(
        'every answer to a row without tests earns 0; to pay for compiling, name a verifier ("auto") or set '
        'rewards={"passed": 1, "compiled": 1}'
    )
