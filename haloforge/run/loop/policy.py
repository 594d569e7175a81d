"""The sampling policy: decides how the next samples are drawn, from the run's earlier updates.

Each update's row stores what was observed, as does the starting model's validation, and decisions depend on nothing
else. So a resumed run repeats its decisions, as does any run that is given the same rows. The decisions do not apply to
held-out prompts.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from statistics import fmean

from haloforge.config import recipe
from haloforge.config.schedule import Schedule
from haloforge.core.records import PAUSED, Sample, Task, VerifiedSample
from haloforge.evaluation.verified import is_solved
from haloforge.judge.api.answers import extract_code, shows_thought
from haloforge.judge.api.tasks import get_kind
from haloforge.run.folders.statistics import UpdateEntry
from haloforge.run.loop.training_tasks import TrainingTasks
from haloforge.run.loop.update_planning import Update

log = logging.getLogger("haloforge")

DECIDED = ("stop", "budget", "max_tokens", "exploration_scale", "temperature")
"""The fields of an `Update` that the policy decides."""
END_OF_BLOCK = "\n```\n"
RECENT_ANSWERS = 256
"""The decision to stop after the first code block looks back over this many answers, or over all if there are fewer."""
MIN_ANSWERS = 10
"""It needs at least this many, which the smallest validation set has."""
MIN_PROSE_SHARE = 0.1
"""Generation stops after the first code block once more than this share of all text comes after it."""
MAX_HARMED_SHARE = 0.02
"""Stopping there may change the extracted program of at most this share of the answers, and of no correct one."""
MIN_BUDGET = 64
"""The smallest token budget. An answer pauses when it has used up an update's budget."""
FIRST_BUDGET_SHARE = 0.25
"""The first budget, as a share of `generation.max_new_tokens`."""
BUDGET_UPDATES = 2
"""Later budgets are the 90th percentile of the answers' lengths, averaged over this many updates."""
LAST_BUDGETS = 3
"""Answers cannot pause in a cycle's last update, so they are truncated after this many budgets."""


@dataclass(frozen=True)
class Decisions:
    budget: int | None = None
    stop: tuple[str, ...] = ()
    samples: int = 0
    """How many samples RAFT has drawn so far."""

    @property
    def is_refining(self) -> bool:
        return self.samples >= recipe.FIRST_SAMPLES


def observe_answers(
    verified: Sequence[VerifiedSample], new: Sequence[Sample], tasks: Mapping[str, Task]
) -> dict[str, int]:
    """Collect the statistics of an update's answers that the policy decides by.

    Args:
        new: the answers that began in this update. A paused one is assumed to be half done.
    """
    lengths = sorted(map(_estimate_length, new)) or [0]
    ninth_decile = lengths[len(lengths) * 9 // 10]
    counts = Counter(answers=len(verified), long=ninth_decile)

    for judged in verified:
        text = judged.sample.text
        task = tasks[judged.sample.prompt_id]

        # An answer is harmed if stopping after its first code block would change the extracted program.
        head, end, prose = text.partition(END_OF_BLOCK)
        is_harmed = bool(prose.strip()) and not _has_same_program(judged, head + end, task)

        counts.update(characters=len(text), prose=len(prose), thinking=int(shows_thought(text)), harmed=int(is_harmed))
        if is_solved(judged, task) and judged.sample.finish_reason == "stop":
            counts.update(right_harmed=int(is_harmed))
    return dict(+counts)


def _estimate_length(sample: Sample) -> int:
    return len(sample.token_ids) * (2 if sample.finish_reason == PAUSED else 1)


def _has_same_program(judged: VerifiedSample, beginning: str, task: Task) -> bool:
    if not get_kind(task).is_code or judged.result.level == "custom":  # such verifiers may read the prose
        return False

    def extract(text: str) -> str:
        entry_points = [task.entry_point] if task.entry_point else []
        return extract_code(text, task.language, entry_points, task.text).code

    return extract(beginning) == extract(judged.sample.text)


class SamplingPolicy:
    """Decides how the samples of one cycle are drawn.

    Args:
        staleness: how many updates the sampling weights lag behind the trained ones. 0 is on-policy.
        history: RAFT's updates in earlier cycles.
        at_start: `observe_answers` of the validation answers of the model that RAFT began with.
    """

    def __init__(
        self,
        tasks: TrainingTasks,
        cycle: int,
        schedule: Schedule,
        staleness: int,
        history: list[UpdateEntry],
        at_start: Mapping[str, int],
    ) -> None:
        config = tasks.config
        self._config = config
        self.cycle = cycle
        self.staleness = staleness
        self._number_in_stage = tasks.count_in_stage(cycle)
        self._schedule = schedule
        self._has_episodes = tasks.have_episodes
        self._needs_whole_groups = tasks.objective.has_advantages or tasks.are_scored
        """Advantages and reward functions both compare a prompt's samples, so none of them may pause."""

        self._observed = [at_start]
        """What was observed at the start, and then in each update."""
        first_budget = self._limit_budget(FIRST_BUDGET_SHARE * config.generation.max_new_tokens)
        self._decisions = [Decisions(first_budget, self._decide_stop(so_far=()))]
        """Entry n has the decisions that apply after the first n updates of `history`."""
        self.history = history
        """RAFT's updates so far."""
        self._earlier_updates = len(self.history)
        for row in self.history:
            self._decide(row)

    def adapt(self, update: Update, updates: int) -> Update:
        """Add the decisions that follow from the updates trained before this one. The cycle has `updates` in all."""
        number = update.number

        # Sampling runs ahead, so it has not seen the last `staleness` updates.
        updates_seen = self._earlier_updates + max(0, number - 1 - self.staleness)
        decisions = self._decisions[min(updates_seen, len(self._decisions) - 1)]
        scale = self._config.raft.exploration_scale if self._number_in_stage > 1 else None
        update = replace(update, exploration_scale=scale, stop=decisions.stop)
        if decisions.is_refining:
            update = replace(update, temperature=self._schedule.refining_temperature)

        can_continue_later = number + self.staleness < updates
        if can_continue_later:
            return replace(update, budget=decisions.budget)

        # A non-terminating answer would hold up the end of the cycle. A limit that the user set is respected.
        if self._schedule.shortens_last_answers and decisions.budget and number > 1 + self.staleness:
            return replace(update, max_tokens=LAST_BUDGETS * decisions.budget)
        return update

    def observe(self, update: UpdateEntry, logs_changes: bool) -> None:
        """Add a finished update to the history."""
        self.history.append(update)
        self._decide(update)

        # A decision that holds from the start is told after the first update.
        earlier_stop = self._decisions[-2].stop if len(self.history) > 1 else ()
        if logs_changes and self._decisions[-1].stop and not earlier_stop:
            log.info("the model keeps writing after its code, so training samples stop after the first code block")

    @property
    def is_refining(self) -> bool:
        """Whether RAFT's first samples have been trained on."""
        return self._decisions[-1].is_refining

    def _limit_budget(self, tokens: float) -> int | None:
        """Return the tokens after which an answer pauses, or None."""
        budget = max(MIN_BUDGET, round(tokens))
        can_pause = self._config.raft.adaptive and not self._needs_whole_groups and not self._has_episodes
        return budget if can_pause and budget < self._config.generation.max_new_tokens else None

    def _decide(self, update: UpdateEntry) -> None:
        self._observed.append(update["observed"])
        before = self._decisions[-1]

        lengths = [observed["long"] for observed in self._observed[-BUDGET_UPDATES:] if "long" in observed]
        samples = before.samples + sum(update["prompts"].values())
        self._decisions.append(
            Decisions(self._limit_budget(fmean(lengths or [0])), self._decide_stop(before.stop), samples)
        )

    def _decide_stop(self, so_far: tuple[str, ...]) -> tuple[str, ...]:
        """Choose the stop strings: the end of the first code block, once that saves time and loses nothing."""
        counts = Counter[str]()
        for observed in reversed(self._observed):
            counts.update(observed)
            if counts["answers"] >= RECENT_ANSWERS:
                break
        if counts["thinking"] or self._has_episodes:  # a thought or a call may have draft code blocks
            return ()

        may_decide = self._config.raft.adaptive and not self._config.generation.stop
        is_safe = not counts["right_harmed"] and counts["harmed"] <= MAX_HARMED_SHARE * counts["answers"]
        saves_time = counts["prose"] > MIN_PROSE_SHARE * counts["characters"]
        if may_decide and counts["answers"] >= MIN_ANSWERS and is_safe and saves_time:
            return (END_OF_BLOCK,)
        return so_far
