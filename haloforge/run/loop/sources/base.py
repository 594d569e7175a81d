"""`SampleSource`: what the loop needs of the source of a cycle's samples."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import Any

from haloforge.core.records import Sample, SampleRequest, VerifiedSample
from haloforge.engine.seeds import derive_seed
from haloforge.evaluation.rows import RolloutRows
from haloforge.run.folders.statistics import CycleEntry, UpdateEntry
from haloforge.run.loop.training_tasks import TrainingTasks
from haloforge.run.loop.update_planning import CyclePlan, Update, list_updates
from haloforge.run.objectives import Selection


class SampleSource(ABC):
    """Plans the updates of one cycle, supplies their samples, and selects those to train on.

    A subclass calls `__init__` last, because that asks it for the cycle's plan.
    """

    stage_name: str
    """The name of the cycle's progress line."""
    unit = "samples"
    """What the log calls the samples."""
    uses_generator = True
    """If false, the trainer keeps the GPU from one update to the next, and the cycle's progress is that of training."""
    staleness = 0
    """How many updates the sampling weights lag behind the trained ones. 0 is on-policy."""
    min_steps = 0
    """The optimizer steps that the cycle needs, if that is more than `training.min_steps`."""
    needs_correct_samples = True
    """Whether there is nothing to train on without them."""
    rolls_back = False
    """Whether a reward collapse or a validation regression returns the run to its best checkpoint."""
    ends_at_regression = False
    """Whether a validation regression ends the cycle."""

    def __init__(self, tasks: TrainingTasks, cycle: int, number_in_stage: int) -> None:
        self.tasks = tasks
        self.config = tasks.config
        self.cycle = cycle
        self.number_in_stage = number_in_stage
        """The cycle's number among those of its kind, from 1. Schedules and the optimizer begin anew at 1."""
        self.updates = list_updates(cycle, self._plan_cycle())
        """The cycle's updates, without what `plan` adds."""

    # ── planning ────────────────────────────────────────────────────────────────────────────────────────────────

    @abstractmethod
    def _plan_cycle(self) -> CyclePlan: ...

    def plan(self, number: int) -> Update:
        """Return update `number`, just before its samples are asked for."""
        return self.updates[number - 1]

    def may_begin(self, number: int) -> bool:
        """Whether this command may go on with update `number`."""
        return True

    # ── samples ─────────────────────────────────────────────────────────────────────────────────────────────────

    def make_requests(self, update: Update, continued: Sequence[Sample]) -> list[SampleRequest]:
        """Return what the generator is asked for. `continued` are the partial rollouts that resume in this update."""
        return []

    def make_samples(self, update: Update) -> list[Sample]:
        """Return the samples that need no generator."""
        return []

    def find_earlier_samples(self) -> list[RolloutRows]:
        """Return samples that were drawn before the cycle began, and that its first update may reuse."""
        return []

    @abstractmethod
    def select(self, verified: Sequence[VerifiedSample], update: Update) -> Selection: ...

    @property
    def _selection_seed(self) -> int:
        return derive_seed(self.config.seed, "select", self.cycle)

    @abstractmethod
    def choose_learning_rate(self) -> float:
        """Return the rate of the next update."""

    # ── records ─────────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def history(self) -> Sequence[UpdateEntry]:
        """The finished updates, also of earlier cycles, whose rewards tell how good the model was."""
        return ()

    def observe(self, update: UpdateEntry, is_new: bool) -> None:  # noqa: B027 - a source need not learn from it
        """Take note of a finished update. It is not new if an earlier command finished it."""

    def measure_update(self, verified: Sequence[VerifiedSample], new: Sequence[Sample]) -> dict[str, Any]:
        """Return `reward_figures` and `observed` of an update's row. `new` are the answers that began in it."""
        return {"reward_figures": {}, "observed": {}}

    @abstractmethod
    def measure_cycle(self, verified: Sequence[VerifiedSample]) -> CycleEntry:
        """Return the figures of the cycle's samples and the name of their selection, for raft_statistics.json."""

    def log_rates(self, entry: CycleEntry) -> None:  # noqa: B027 - a source need not have any
        """Log what the finished cycle's samples say about the model."""
