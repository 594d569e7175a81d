"""Adapts how training samples are generated to what the run's earlier updates have shown (`raft.adaptive`).

Each update's row stores what was observed. Decisions follow from those rows alone, so a resumed run makes the same
ones, and a control makes those of its run. Held-out prompts are always answered without them.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from statistics import fmean

from haloforge.config import RaftConfig, recipe
from haloforge.core.records import PAUSED, Sample, Task, VerifiedSample
from haloforge.judge.answers.extract import extract_code
from haloforge.run.folders.run import UpdateEntry
from haloforge.run.rollout.metrics import count_outcomes
from haloforge.run.rollout.verified import is_solved

log = logging.getLogger("haloforge")

END_OF_BLOCK = "\n```\n"
RECENT_PROMPTS, MIN_RIGHT_ANSWERS = 64, 16
"""Decisions look back over this many prompts, and further until this many right answers are among their samples."""
MIN_PROSE_SHARE = 0.1
"""Answers are ended with their first block of code once this share of all text comes behind it."""
MAX_HARMED_SHARE = 0.02
"""That may change the program of at most this share of the answers, and of no right one."""
MIN_BUDGET, FIRST_BUDGET_SHARE, BUDGET_UPDATES = 64, 0.25, 2
"""An update gives each answer the tokens in which nine of ten recent ones ended; at first, a share of the limit."""
STALL_SOMETIMES_SHARE, STALL_NEVER_SHARE = 0.2, 0.25
"""A run has stalled if few prompts are solved sometimes, which are those that teach, while many are never solved."""


@dataclass(frozen=True)
class Decisions:
    budget: int | None = None
    stop: tuple[str, ...] = ()
    has_stalled: bool = False


def observe_answers(
    verified: Sequence[VerifiedSample], new: Sequence[Sample], prompts: Mapping[str, Task]
) -> dict[str, int]:
    """Count what decisions need to know of an update's answers.

    Args:
        new: the answers that began in this update. One that is paused is taken to be half done.
    """
    lengths = sorted(len(one.token_ids) * (2 if one.finish_reason == PAUSED else 1) for one in new) or [0]
    seen = Counter(answers=len(verified), long=lengths[len(lengths) * 9 // 10])
    for one in verified:
        text, task = one.sample.text, prompts[one.sample.prompt_id]
        head, end, prose = text.partition(END_OF_BLOCK)
        is_harmed = bool(prose.strip()) and not _has_same_program(one, head + end, task)
        seen.update(characters=len(text), prose=len(prose), thinking=int("think>" in text), harmed=int(is_harmed))
        if is_solved(one, task) and one.sample.finish_reason == "stop":
            seen.update(right=1, right_harmed=int(is_harmed))
    return dict(+seen)


def _has_same_program(one: VerifiedSample, beginning: str, task: Task) -> bool:
    if task.tests_kind == "answers" or one.result.level == "custom":  # such verifiers may read the prose
        return False
    how = task.language, [task.entry_point] if task.entry_point else [], task.text
    return extract_code(beginning, *how).code == extract_code(one.sample.text, *how).code


class Steering:
    """Follows a run's updates. `decisions[n]` holds after the first n of them."""

    def __init__(self, config: RaftConfig, can_explore: bool, updates: Iterable[UpdateEntry]) -> None:
        self._config, self._explores = config, can_explore and config.raft.adaptive
        self._recent: list[UpdateEntry] = []
        self.decisions = [Decisions(self._limit_budget(FIRST_BUDGET_SHARE * config.generation.max_new_tokens))]
        for update in updates:
            self._decide(update)

    def choose_scale(self, cycle: int, decisions: Decisions) -> float | None:
        """Return the factor on the adapter that generates samples, or None if the run does not explore."""
        if scale := self._config.raft.exploration_scale:
            return scale if cycle > 1 else None
        return recipe.EXPLORATION_SCALE if decisions.has_stalled and self._explores else None

    def _limit_budget(self, tokens: float) -> int | None:
        """None: no answer pauses. Advantages need all of a prompt's samples in one update."""
        raft, budget = self._config.raft, max(MIN_BUDGET, round(tokens))
        can_pause = raft.adaptive and raft.sample_weight != "relative"
        return budget if can_pause and budget < self._config.generation.max_new_tokens else None

    def add(self, update: UpdateEntry) -> None:
        """Take a new update into account, and log each decision that it brings."""
        self._decide(update)
        before, now = self.decisions[-2:]
        if now.stop and not before.stop:
            log.info("the model writes on behind its code, so training samples now end with their first block of code")
        if now.has_stalled and not before.has_stalled:
            counts = _count_prompts(self._recent)
            log.log(
                logging.INFO if self._explores else logging.WARNING,
                "the run has stalled: of its last %d prompts, %d are always solved, %d never, only %d sometimes. %s",
                *(sum(counts.values()), counts["always"], counts["never"], counts["sometimes"]),
                f"It now explores, with the adapter scaled by {recipe.EXPLORATION_SCALE}"
                if self._explores
                else "A raft.exploration_scale of 0.4 or less, generation.few_shot or more samples may solve new ones",
            )

    def _decide(self, update: UpdateEntry) -> None:
        recent, decided, config = self._recent, self.decisions[-1], self._config
        recent.append(update)
        while _is_enough(recent[1:]):
            del recent[0]
        is_trained = len(self.decisions) >= len(recent) + 2  # the first two updates may have sampled the start point
        if config.raft.samples_per_prompt > 1 and is_trained and _has_stalled(_count_prompts(recent)):
            decided = replace(decided, has_stalled=True)
        seen = sum((Counter(one.get("observed")) for one in recent), Counter[str]())
        lengths = [one.get("observed", {}).get("long", 0) for one in recent[-BUDGET_UPDATES:]]
        decided = replace(decided, budget=self._limit_budget(fmean(lengths)))
        if seen["thinking"]:  # a thought has drafts of code
            decided = replace(decided, stop=())
        elif config.raft.adaptive and seen["right"] >= MIN_RIGHT_ANSWERS:
            is_safe = (
                _is_enough(recent) and not seen["right_harmed"] and seen["harmed"] <= MAX_HARMED_SHARE * seen["answers"]
            )
            if is_safe and seen["prose"] > MIN_PROSE_SHARE * seen["characters"] and not config.generation.stop:
                decided = replace(decided, stop=(END_OF_BLOCK,))
        self.decisions.append(decided)


def _is_enough(updates: Sequence[UpdateEntry]) -> bool:
    prompts, right = sum(len(one["prompts"]) for one in updates), sum(sum(one["solved"].values()) for one in updates)
    return prompts >= RECENT_PROMPTS and right >= MIN_RIGHT_ANSWERS


def _count_prompts(updates: Sequence[UpdateEntry]) -> dict[str, int]:
    solved, samples = (sum((Counter(one[key]) for one in updates), Counter[str]()) for key in ("solved", "prompts"))
    return count_outcomes((min(solved[id_], count), count) for id_, count in samples.items())


def _has_stalled(counts: Mapping[str, int]) -> bool:
    seen = sum(counts.values())
    few_teach = counts["sometimes"] < min(STALL_SOMETIMES_SHARE * seen, counts["always"])
    return few_teach and counts["never"] > STALL_NEVER_SHARE * seen
