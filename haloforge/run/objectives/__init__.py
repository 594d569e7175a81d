"""Training objectives: which samples of an update are trained on, with which weights, and by which loss.

Each module here is a value of `raft.objective`, and defines its `Objective` under the name OBJECTIVE. So a new
objective is one new file. docs/concepts/raft.md#objectives has the formulas.
"""

from __future__ import annotations

import importlib
import pkgutil
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from haloforge.config import RaftBlock
from haloforge.core.errors import BadInput
from haloforge.core.records import Task, VerifiedSample
from haloforge.trainer.loss import Loss


class Selection(NamedTuple):
    kept: list[VerifiedSample]
    """The samples to train on, sorted by prompt and index."""
    left_out: Counter[str]
    """How many of the others were left out for which reason (haloforge/run/reports/skip_reasons.py)."""
    weights: Mapping[str, float] = {}
    """The factor on each sample's loss, by id. Empty if all samples weigh the same."""


@dataclass(frozen=True)
class Objective:
    select: Callable[[Sequence[VerifiedSample], Mapping[str, Task], RaftBlock, int], Selection]
    """Chooses and weighs an update's samples, given their prompts by id, the settings and a seed."""
    make_loss: Callable[[RaftBlock], Loss]
    has_advantages: bool = False
    """The weights are advantages within a prompt. Its samples are then drawn and trained on together, with the
    sampler's log-probabilities, at the schedule's refining rate."""


def find_objective(raft: RaftBlock) -> Objective:
    """Return the objective that the settings name. Raises BadInput if there is none."""
    names = [module.name for module in pkgutil.iter_modules(__path__) if not module.name.startswith("_")]
    if raft.objective not in names:
        raise BadInput(f"raft.objective is {raft.objective!r}; choose one of {', '.join(names)}")

    objective: Objective = importlib.import_module(f"{__name__}.{raft.objective}").OBJECTIVE
    return objective
