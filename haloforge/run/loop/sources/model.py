"""The model's own answers as the source of a cycle's samples: reinforcement learning by the run's objective."""

from __future__ import annotations

import itertools
import logging
from collections.abc import Sequence
from dataclasses import replace
from statistics import fmean
from typing import Any, NamedTuple

from haloforge.config.schedule import decay_rate
from haloforge.core.records import Sample, SampleRequest, VerifiedSample
from haloforge.evaluation.rows import RolloutRows
from haloforge.run import metrics
from haloforge.run.eligibility import list_rewards
from haloforge.run.folders.run import FORECAST_FILES
from haloforge.run.folders.statistics import REWARD, CycleEntry, UpdateEntry, count_rollbacks
from haloforge.run.loop.policy import SamplingPolicy, observe_answers
from haloforge.run.loop.selection import select_samples
from haloforge.run.loop.sources.base import SampleSource
from haloforge.run.loop.training_tasks import TrainingTasks
from haloforge.run.loop.update_planning import CyclePlan, Update, plan_sampling
from haloforge.run.objectives import Selection
from haloforge.run.reports.tables import describe_calls, format_share

log = logging.getLogger("haloforge")


class Rates(NamedTuple):
    """The learning rates for the model's own samples, before decay and rollbacks."""

    first: float
    later: float
    """After RAFT's first samples."""


class ModelSource(SampleSource):
    rolls_back = True

    def __init__(self, tasks: TrainingTasks, policy: SamplingPolicy, rates: Rates) -> None:
        self._rates = rates
        self._policy = policy
        self.staleness = policy.staleness
        self.stage_name = "learn" if tasks.config.raft.update_size else "generate & verify"
        super().__init__(tasks, policy.cycle, tasks.count_in_stage(policy.cycle))

    def _plan_cycle(self) -> CyclePlan:
        return plan_sampling(self.tasks, self.cycle, self.history)

    def plan(self, number: int) -> Update:
        return self._policy.adapt(self.updates[number - 1], len(self.updates))

    def make_requests(self, update: Update, continued: Sequence[Sample]) -> list[SampleRequest]:
        prefills: dict[str, str] = {}
        for planned in self.updates[: update.number]:
            prefills |= planned.prefills

        requests = [self.tasks.continue_request(sample, prefills) for sample in continued]
        requests += self.tasks.make_requests(self.cycle, update.counts, update.prefills)
        return [_apply_decisions(request, update) for request in requests]

    def find_earlier_samples(self) -> list[RolloutRows]:
        """Return the samples of a forecast, which are the starting model's."""
        if self.cycle > 1:
            return []
        return [RolloutRows(*(self.tasks.folder.rows(1, name) for name in FORECAST_FILES))]

    def select(self, verified: Sequence[VerifiedSample], update: Update) -> Selection:
        return select_samples(verified, self.tasks.by_id, self.config.raft, update, self._selection_seed)

    def choose_learning_rate(self) -> float:
        rate = self._rates.later if self._policy.is_refining else self._rates.first
        return decay_rate(rate, self.config.raft.lr_decay, self.number_in_stage) / 2 ** count_rollbacks(self.history)

    @property
    def history(self) -> Sequence[UpdateEntry]:
        return self._policy.history

    def observe(self, update: UpdateEntry, is_new: bool) -> None:
        self._policy.observe(update, logs_changes=is_new)

    def measure_update(self, verified: Sequence[VerifiedSample], new: Sequence[Sample]) -> dict[str, Any]:
        observed = observe_answers(verified, new, self.tasks.by_id) if self.config.raft.adaptive else {}
        calls = metrics.summarise_episodes(judged.sample for judged in verified)
        calls.pop("failed_calls", None)  # a log row has only numbers
        return {"reward_figures": {**self._summarise_rewards(verified), **calls}, "observed": observed}

    def _summarise_rewards(self, verified: Sequence[VerifiedSample]) -> dict[str, float]:
        by_prompt = list_rewards(verified, self.tasks.by_id, self.config.raft)
        groups = [list(rewards.values()) for rewards in by_prompt]
        if not groups:
            return {}
        return {
            "reward": fmean(itertools.chain(*groups)),
            "equal_reward_share": fmean(len(set(rewards)) == 1 for rewards in groups),
        }

    def measure_cycle(self, verified: Sequence[VerifiedSample]) -> CycleEntry:
        return metrics.summarise_samples(verified, self.tasks.by_id) | {"selection": self.config.raft.selection}

    def log_rates(self, entry: CycleEntry) -> None:
        rates = f"pass rate {format_share(entry['pass_rate'])}, compile rate {format_share(entry['compile_rate'])}"
        if entry["criterion"] == "compiled":
            rates = f"compile rate {format_share(entry['compile_rate'])}"
        if entry["criterion"] == REWARD:
            rates = f"mean reward {format_share(entry['mean_reward'])}"
        if "failed_calls" in entry:
            rates += f"; {describe_calls(entry)}"
        seconds = entry["seconds"]["generate_and_verify"]
        log.info("cycle %d: %d samples in %.1f s, %s", self.cycle, entry["samples"], seconds, rates)


def _apply_decisions(request: SampleRequest, update: Update) -> SampleRequest:
    limit = request.max_new_tokens
    if update.max_tokens:
        limit = min(limit, len(request.begun) + update.max_tokens)
    temperature = update.temperature or request.temperature
    return replace(request, stop=update.stop, budget=update.budget, max_new_tokens=limit, temperature=temperature)
