"""The sources of a control run (`selection: uniform`), which shows what training does without the verdicts.

With `raft.control_of`, it repeats a real run's tasks, prefills, sampling decisions and numbers of kept samples.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Sequence

from haloforge.core.errors import BadInput
from haloforge.core.records import VerifiedSample
from haloforge.evaluation.rows import RolloutRows
from haloforge.evaluation.verified import drop_duplicates, hash_sample, sort_by_prompt
from haloforge.run.folders.run import TRAINING_FILES, RunFolder
from haloforge.run.folders.statistics import UpdateEntry, get_provenance
from haloforge.run.loop.policy import SamplingPolicy
from haloforge.run.loop.sources.model import ModelSource, Rates
from haloforge.run.loop.sources.references import References, ReferenceSource
from haloforge.run.loop.training_tasks import TrainingTasks
from haloforge.run.loop.update_planning import CyclePlan, Update, read_update_size
from haloforge.run.objectives import Selection
from haloforge.run.reports import skip_reasons

log = logging.getLogger("haloforge")


def select_uniform(verified: Sequence[VerifiedSample], count: int, seed: int) -> Selection:
    """Keep `count` distinct samples at random, whatever their verdicts."""
    distinct = drop_duplicates(sort_by_prompt(verified))
    distinct.sort(key=lambda judged: hash_sample(seed, judged))
    kept = sort_by_prompt(distinct[:count])
    return Selection(kept, Counter({skip_reasons.NOT_CHOSEN: len(verified) - len(kept)}))


class UniformSource(ModelSource):
    """A control without a real run. It keeps as many samples as the verdicts would."""

    needs_correct_samples = False

    def select(self, verified: Sequence[VerifiedSample], update: Update) -> Selection:
        return select_uniform(verified, self._count_kept(verified, update), self._selection_seed)

    def _count_kept(self, verified: Sequence[VerifiedSample], update: Update) -> int:
        return len(super().select(verified, update).kept)


class ControlSource(UniformSource):
    """A cycle in which the real run trained on its own samples."""

    rolls_back = False  # its degradation is what a control measures

    def __init__(self, tasks: TrainingTasks, policy: SamplingPolicy, rates: Rates, real_run: RunFolder) -> None:
        self._real = RealCycle(real_run, tasks, policy.cycle)
        super().__init__(tasks, policy, rates)

    def _plan_cycle(self) -> CyclePlan:
        return self._real.copy_plan(super()._plan_cycle())

    def may_begin(self, number: int) -> bool:
        return self._real.may_follow(number)

    def find_earlier_samples(self) -> list[RolloutRows]:
        """Also return the real run's samples, if its first update had the same model and settings."""
        earlier = super().find_earlier_samples()
        real_run = self._real.run
        has_same_size = read_update_size(real_run) == self.config.raft.prompts_per_update
        if self.cycle == 1 and has_same_size and have_same_start(self.tasks.folder, real_run):
            earlier.append(RolloutRows(*(real_run.rows(1, name) for name in TRAINING_FILES)))
        return earlier

    def _count_kept(self, verified: Sequence[VerifiedSample], update: Update) -> int:
        if update.number <= len(self._real.kept_counts):
            return self._real.kept_counts[update.number - 1]
        return super()._count_kept(verified, update)

    def observe(self, update: UpdateEntry, is_new: bool) -> None:
        """Show the policy the real run's update in place of the control's own, so that it decides the same."""
        if update["update"] <= len(self._real.updates):
            update = self._real.updates[update["update"] - 1]
        super().observe(update, is_new=is_new and not self._real.updates)


class ControlReferenceSource(ReferenceSource):
    """An SFT epoch of the real run. It ends where that one ended."""

    ends_at_regression = False

    def __init__(
        self, tasks: TrainingTasks, cycle: int, references: References, learning_rate: float, real_run: RunFolder
    ) -> None:
        self._real = RealCycle(real_run, tasks, cycle)
        super().__init__(tasks, cycle, references, learning_rate)

    def _plan_cycle(self) -> CyclePlan:
        return self._real.copy_plan(super()._plan_cycle())

    def may_begin(self, number: int) -> bool:
        return self._real.may_follow(number)


def have_same_start(control: RunFolder, real_run: RunFolder) -> bool:
    """Whether both runs sample the same starting model with the same settings, tools and reward."""
    if get_provenance(control.statistics).list_differing_parts(get_provenance(real_run.statistics)):
        return False
    our_identity = control.statistics["run"]["identity"]
    their_identity = real_run.statistics["run"]["identity"]
    return bool(our_identity) and {**our_identity, "raft": None} == {**their_identity, "raft": None}


class RealCycle:
    """What the real run did in one cycle."""

    def __init__(self, run: RunFolder, tasks: TrainingTasks, cycle: int) -> None:
        self.run = run
        self._tasks = tasks
        self._cycle = cycle
        self.updates = run.read_updates([cycle])
        self._is_open = run.has_begun(cycle) and "trained" not in run.cycle(cycle)
        """Whether the real run has ended within this cycle."""
        self.kept_counts = self._count_kept()
        """How many samples it kept in each update."""

    def _count_kept(self) -> list[int]:
        is_waiting = self._is_open and not self.updates
        if self._tasks.config.raft.update_size or is_waiting:
            return [update["kept"] for update in self.updates]
        return [sum(1 for _ in self.run.rows(self._cycle, "kept").read())]

    def copy_plan(self, own: CyclePlan) -> CyclePlan:
        """Return the real run's plan. If that has no updates in this cycle, the groups are the control's `own`."""
        if self._is_open and not self.updates:
            if self._cycle == 1:
                raise BadInput(f"{self.run.path} (raft.control_of) has not finished an update: continue that run first")
            return own

        raft = self._tasks.config.raft
        prefills: dict[str, str] = {}
        if raft.prefill_from_reference:
            for update in self.updates:
                prefills |= update["openings"]
        if not (raft.update_size and self.updates):
            return CyclePlan(own.groups, prefills)

        followed = CyclePlan([update["prompts"] for update in self.updates], prefills)
        self._require_tasks(followed)
        return _add_rest_of_cycle(followed, own) if self._is_open else followed

    def may_follow(self, number: int) -> bool:
        """Whether the control may begin update `number`. If the real run has ended before it, this is recorded."""
        run = self._tasks.folder.statistics["run"]
        run.pop("is_caught_up", None)
        if not self._is_open or number <= len(self.kept_counts):
            return True

        run["is_caught_up"] = True
        log.info("the control ends with the real run, after %d updates of cycle %d", number - 1, self._cycle)
        return False

    def _require_tasks(self, plan: CyclePlan) -> None:
        unknown = [id_ for group in plan.groups for id_ in group if id_ not in self._tasks.by_id]
        if unknown:
            raise BadInput(
                f"{self.run.path} (raft.control_of) was trained on prompts that this run does not have, such as "
                f"{unknown[0]!r}: give both the same prompts"
            )


def _add_rest_of_cycle(followed: CyclePlan, own: CyclePlan) -> CyclePlan:
    """Append the updates that the real run has yet to do.

    The control stops before them. It plans them because an update's place in its cycle affects sampling and training.
    """
    sampled_ids = {id_ for group in followed.groups for id_ in group}
    rest = [{id_: count for id_, count in group.items() if id_ not in sampled_ids} for group in own.groups]
    rest_prefills = {id_: text for id_, text in own.prefills.items() if id_ not in sampled_ids}
    return CyclePlan([*followed.groups, *filter(None, rest)], followed.prefills | rest_prefills)
