"""The sampling policy: plans which prompts are sampled next, and how, from the run's earlier updates.

Each update's row stores what was observed. Decisions follow from those rows alone, so a resumed run makes the same
ones, and a control, which reads the rows of its run, makes that run's. Held-out prompts are answered without them.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import fmean

from haloforge.config import recipe
from haloforge.config.raft import GenerationBlock
from haloforge.core.records import PAUSED, Sample, Task, VerifiedSample
from haloforge.judge.answers.extract import extract_code
from haloforge.judge.answers.turns import shows_thought
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import UpdateEntry
from haloforge.run.loop.training_prompts import TrainingPrompts
from haloforge.run.loop.update_planning import Update, plan_updates
from haloforge.run.rollout.verified import is_solved

log = logging.getLogger("haloforge")

DECIDED = ("stop", "budget", "max_tokens", "exploration_scale", "temperature")
"""The fields of an `Update` that the policy decides."""
END_OF_BLOCK = "\n```\n"
RECENT_PROMPTS = 64
MIN_RIGHT_ANSWERS = 16
"""Decisions look back over this many prompts, and further until this many right answers are among their samples."""
MIN_PROSE_SHARE = 0.1
"""Answers are ended with their first block of code once this share of all text comes behind it."""
MAX_HARMED_SHARE = 0.02
"""Ending them there may change the program of at most this share of the answers, and of no right one."""
MIN_BUDGET = 64
FIRST_BUDGET_SHARE = 0.25
BUDGET_UPDATES = 2
"""An update gives each answer the tokens in which nine of ten recent ones ended; at first, a share of the limit."""
LAST_BUDGETS = 3
"""In a cycle's last update nothing can pause, so an answer gets this many budgets at most."""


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
    verified: Sequence[VerifiedSample], new: Sequence[Sample], prompts: Mapping[str, Task]
) -> dict[str, int]:
    """Count what decisions need to know of an update's answers.

    Args:
        new: the answers that began in this update. One that is paused is taken to be half done.
    """
    lengths = sorted(map(_estimate_length, new)) or [0]
    ninth_decile = lengths[len(lengths) * 9 // 10]
    seen = Counter(answers=len(verified), long=ninth_decile)

    for judged in verified:
        text = judged.sample.text
        task = prompts[judged.sample.prompt_id]

        # An answer would be harmed if its program changed when it is ended with its first block of code.
        head, end, prose = text.partition(END_OF_BLOCK)
        is_harmed = bool(prose.strip()) and not _has_same_program(judged, head + end, task)

        seen.update(characters=len(text), prose=len(prose), thinking=int(shows_thought(text)), harmed=int(is_harmed))
        if is_solved(judged, task) and judged.sample.finish_reason == "stop":
            seen.update(right=1, right_harmed=int(is_harmed))
    return dict(+seen)


def _estimate_length(sample: Sample) -> int:
    return len(sample.token_ids) * (2 if sample.finish_reason == PAUSED else 1)


def _has_same_program(judged: VerifiedSample, beginning: str, task: Task) -> bool:
    if task.tests_kind == "answers" or judged.result.level == "custom":  # such verifiers may read the prose
        return False

    def extract(text: str) -> str:
        entry_points = [task.entry_point] if task.entry_point else []
        return extract_code(text, task.language, entry_points, task.text).code

    return extract(beginning) == extract(judged.sample.text)


class SamplingPolicy:
    """Plans the samples of one cycle, and is the only reader of the run's history.

    Args:
        staleness: the number of updates by which the weights that generate samples are behind. 0 is on-policy.
        is_from_adapter: the run began from an adapter, whose knowledge the whole learning rate would weaken.
    """

    def __init__(
        self, prompts: TrainingPrompts, cycle: int, staleness: int, is_from_adapter: bool, control_of: Path | None
    ) -> None:
        config = prompts.config
        folder = prompts.folder
        self._config = config
        followed = RunFolder(control_of) if control_of else folder
        self._followed = {row["update"]: row for row in followed.read_updates([cycle])} if control_of else {}
        """In a control, its run's updates of this cycle, which take the place of its own."""

        self.cycle = cycle
        self.staleness = staleness
        self.number_in_stage = prompts.count_in_stage(cycle)
        self.is_of_references = cycle in folder.reference_cycles
        self._is_from_adapter = is_from_adapter
        self._follows_references = folder.has_kept_references
        self._has_advantages = prompts.objective.has_advantages
        self._needs_whole_groups = self._has_advantages or prompts.are_scored
        """Advantages and reward functions both compare a prompt's samples, so none of them may pause."""

        self._recent: list[UpdateEntry] = []
        self._decisions = [Decisions(self._limit_budget(FIRST_BUDGET_SHARE * config.generation.max_new_tokens))]
        """The n-th holds after the first n updates of `history`."""
        self.history = followed.read_updates(folder.list_sampled_cycles(cycle))
        """RAFT's updates so far."""
        self._earlier_updates = len(self.history)
        self.updates = plan_updates(prompts, cycle, self.history, control_of)
        """The cycle's updates, without the decisions that `plan` adds."""
        for row in self.history:
            self._decide(row)

    def count_undos(self) -> int:
        return sum("undone" in row for row in self.history)

    def plan(self, number: int) -> Update:
        """Return an update with the decisions that follow from the updates whose training its samples come after."""
        if self.is_of_references:
            return self.updates[number - 1]

        # Sampling runs ahead, so it has not seen the last `staleness` updates.
        seen = self._earlier_updates + max(0, number - 1 - self.staleness)
        decided = self._decisions[min(seen, len(self._decisions) - 1)]
        scale = self._config.raft.exploration_scale if self.number_in_stage > 1 else None
        update = replace(self.updates[number - 1], exploration_scale=scale, stop=decided.stop)
        if decided.is_refining and self._may_raise_temperature:
            update = replace(update, temperature=recipe.REFINING_TEMPERATURE)

        can_continue_later = number + self.staleness < len(self.updates)
        if can_continue_later:
            return replace(update, budget=decided.budget)

        # One endless answer would hold up the cycle's end. A limit that the user chose stays, though.
        is_default_limit = self._config.generation.max_new_tokens == GenerationBlock().max_new_tokens
        if is_default_limit and decided.budget and number > 1 + self.staleness:
            return replace(update, max_tokens=LAST_BUDGETS * decided.budget)
        return update

    def observe(self, update: UpdateEntry, is_new: bool) -> None:
        """Take a finished update into account. The decisions that a new one brings are logged."""
        if self.is_of_references:
            return

        update = self._followed.get(update["update"], update)
        self.history.append(update)
        self._decide(update)
        if is_new and not self._followed:
            self._log_changes(*self._decisions[-2:])

    def has_refining_rate(self) -> bool:
        """Whether the next update trains at `training.refining_rate`."""
        config = self._config
        training = self._config.training
        if self.is_of_references:
            return False
        if self._follows_references or self._has_advantages:
            return True

        # A learning rate that the user chose stays, unless they also chose the refining rate.
        may_lower = bool(training.refining_rate) or training.learning_rate == recipe.LEARNING_RATES[config.method]
        has_learned = self._is_from_adapter or self._decisions[-1].is_refining
        return has_learned and config.raft.refines and may_lower

    @property
    def _may_raise_temperature(self) -> bool:
        """A temperature that the user chose stays."""
        generation = self._config.generation
        is_default = generation.temperature == recipe.TEMPERATURE and generation.temperature_start is None
        return is_default and self._config.raft.refines

    def _limit_budget(self, tokens: float) -> int | None:
        """Return the tokens after which an answer pauses, or None."""
        budget = max(MIN_BUDGET, round(tokens))
        can_pause = self._config.raft.adaptive and not self._needs_whole_groups
        return budget if can_pause and budget < self._config.generation.max_new_tokens else None

    def _log_changes(self, before: Decisions, now: Decisions) -> None:
        if now.stop and not before.stop:
            log.info("the model writes on behind its code, so training samples now end with their first block of code")

    def _decide(self, update: UpdateEntry) -> None:
        self._recent.append(update)
        while _is_enough(self._recent[1:]):
            del self._recent[0]

        lengths = [recent.get("observed", {}).get("long", 0) for recent in self._recent[-BUDGET_UPDATES:]]
        samples = self._decisions[-1].samples + sum(update["prompts"].values())
        self._decisions.append(Decisions(self._limit_budget(fmean(lengths)), self._decide_stop(), samples))

    def _decide_stop(self) -> tuple[str, ...]:
        """End answers with their first block of code, once recent ones show that this saves time and loses nothing."""
        seen = Counter[str]()
        for recent in self._recent:
            seen.update(recent.get("observed"))
        if seen["thinking"]:  # a thought has drafts of code
            return ()

        may_decide = self._config.raft.adaptive and not self._config.generation.stop
        has_evidence = seen["right"] >= MIN_RIGHT_ANSWERS and _is_enough(self._recent)
        is_safe = not seen["right_harmed"] and seen["harmed"] <= MAX_HARMED_SHARE * seen["answers"]
        saves_time = seen["prose"] > MIN_PROSE_SHARE * seen["characters"]
        if may_decide and has_evidence and is_safe and saves_time:
            return (END_OF_BLOCK,)
        return self._decisions[-1].stop


def _is_enough(updates: Sequence[UpdateEntry]) -> bool:
    prompts = sum(len(update["prompts"]) for update in updates)
    right = sum(sum(update["solved"].values()) for update in updates)
    return prompts >= RECENT_PROMPTS and right >= MIN_RIGHT_ANSWERS
