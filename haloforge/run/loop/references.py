"""Decides which of a run's first cycles train on the tasks' references, and whether what they teach is kept.

References can teach far more than a model's own answers, or do harm, and only a measurement tells which. So some
training prompts are set aside for validation, and cycle 1 trains on a few references, so that a loss shows early.
Cycles on all references follow while they help, and then RAFT, which begins at the start unless they have beaten it.

Such a cycle is like any other, but its samples are the references. They too must pass their tests.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from haloforge.config import RaftConfig, recipe
from haloforge.core.records import Task
from haloforge.data.likeness import join_pairs
from haloforge.data.overlap import assign_groups
from haloforge.judge.answers.turns import shows_thought
from haloforge.run.folders.run import VALIDATION_SET, Checkpoint, RunFolder
from haloforge.run.loop.final_model import MIN_VALIDATION, count_changes, is_better, read_validation, wins_validation
from haloforge.run.loop.protocols import References

log = logging.getLogger("haloforge")

MAX_CYCLES = 3
MIN_REFERENCES = 32
"""Fewer references than this, beside the validation prompts, could hardly show a gain."""
VALIDATION_SHARE, MAX_VALIDATION = 0.15, 128
MAX_PARAPHRASES = 16
"""An answer that more tasks share is a label, such as a class or a command, which training must see too."""


@dataclass(frozen=True)
class ReferenceStage:
    references: References | None
    prompts: Mapping[str, Task]
    held_out: Mapping[str, Mapping[str, Task]]
    config: RaftConfig
    folder: RunFolder
    control_of: RunFolder | None
    """A control makes the decisions of its run, so that the two differ only in RAFT's selection."""

    def plan_validation(self) -> None:
        """Choose the validation prompts of a new run that will try its references."""
        run = self.folder.statistics["run"]
        if not self.references or "validation" in run or self.folder.has_begun(1):
            return
        if self.control_of:
            run |= {key: value for key, value in self.control_of.statistics["run"].items() if "validation" in key}
        elif self.config.raft.num_cycles < 2:
            log.info("the references are not tried, because the last cycle is always RAFT's: ask for two or more")
        elif given := self.held_out.get(VALIDATION_SET):
            log.info("the tasks' references are tried first, and validated on the held-out set %r", VALIDATION_SET)
            run |= {"validation": list(given), "validation_is_held_out": True}
        else:
            self._set_validation_aside(self.references)
        self.folder.save()

    def collect_validation(self) -> dict[str, Task]:
        sets = [self.prompts] if self.folder.list_set_aside() else self.held_out.values()
        return {id_: tasks[id_] for id_ in self.folder.list_validation() for tasks in sets if id_ in tasks}

    def _set_validation_aside(self, references: References) -> None:
        ids = self._choose_validation(references.texts)
        count = len(references.texts.keys() - set(ids))
        if count < MIN_REFERENCES or len(ids) < MIN_VALIDATION // 2:
            log.info("the references are not tried: %d of them and %d validation prompts are too few", count, len(ids))
        else:
            log.info("the tasks' references are tried first; %d training prompts are set aside to validate", len(ids))
            self.folder.statistics["run"]["validation"] = ids

    def _choose_validation(self, texts: Mapping[str, str]) -> list[str]:
        """Draw the ids. Tasks with one question, answer or mined function give each other away, so stay together."""
        tasks = [task for _, task in sorted(self.prompts.items())]
        size = min(MAX_VALIDATION, max(MIN_VALIDATION, VALIDATION_SHARE * len(tasks)))
        answers = {task.id: task.reference or texts.get(task.id, task.id) for task in tasks}
        labels = {answer for answer, count in Counter(answers.values()).items() if count > MAX_PARAPHRASES}
        answers |= {id_: id_ for id_, answer in answers.items() if answer in labels}
        by_answer = [task.family if task.place else answers[task.id] for task in tasks]
        by_question = [task.family if task.place else (task.before, task.text) for task in tasks]
        groups = join_pairs(len(tasks), [*_pair_equals(by_answer), *_pair_equals(by_question)])
        parts = assign_groups([by_answer[group] for group in groups], [1, size / len(tasks)], self.config.seed)
        return [task.id for task, is_validation in zip(tasks, parts, strict=True) if is_validation]

    def begin_cycle(self, cycle: int) -> None:
        """Record that a new cycle trains on references, if so. RAFT starts from their average, with a new optimizer."""
        if not self.folder.has_begun(cycle) and self.is_next(cycle):
            self.folder.cycle(cycle)["references"] = "tried"
            self.folder.save()
        if cycle not in self.folder.reference_cycles:
            self.folder.remove_training_states(self.folder.reference_cycles)

    def is_next(self, cycle: int) -> bool:
        """Whether this cycle trains on references, once the one before it has been judged."""
        folder = self.folder
        if self.control_of:
            return cycle in self.control_of.reference_cycles
        if not folder.list_validation() or cycle > min(MAX_CYCLES, self.config.raft.num_cycles - 1):
            return False
        if cycle == 1:
            return not self._drop_for_thoughts()
        if folder.reference_cycles.get(cycle - 1) != "kept":
            return False
        has_risen = folder.cycle(cycle - 1)["validation"] > folder.cycle(cycle - 2)["validation"]
        return has_risen or self._are_most_still_to_come(cycle - 1)

    def _are_most_still_to_come(self, cycle: int) -> bool:
        """Whether this cycle is a trial on at most half of the references, and one on all of them can follow."""
        count = len(self.references.texts.keys() - set(self.folder.list_set_aside())) if self.references else 0
        return cycle == 1 and count >= 2 * recipe.TRIAL_REFERENCES and self.config.raft.num_cycles > 2

    def _drop_for_thoughts(self) -> bool:
        """End the trial if the model thinks before it answers, which bare references would train out of it."""
        answers = self.folder.validation_rows(Checkpoint(0))[0].read()
        model_thinks = any(shows_thought(row["completion"]) for row in answers)
        references_think = self.references and all(map(shows_thought, self.references.texts.values()))
        if self.config.raft.references is True or references_think or not model_thinks:
            return False
        log.info("the references are not tried, because the model thinks and not all of them do; see raft.references")
        self.folder.statistics["run"]["validation"] = []
        self.folder.save()
        return True

    def judge(self, cycle: int) -> None:
        """Keep or drop what the references have taught, once a cycle on them has been validated."""
        folder = self.folder
        if folder.cycle(cycle).get("references") != "tried":
            return
        before = folder.last_trained(cycle - 1)
        later, earlier, start = (read_validation(folder, Checkpoint(number)) for number in (cycle, before, 0))
        won, lost = count_changes(later, earlier)
        has_gained = wins_validation(later, start) and not is_better(earlier, later)
        may_gain_yet = won >= lost and self._are_most_still_to_come(cycle)
        if self.control_of:
            last_kept = self.control_of.last_trained(cycle)
        elif folder.cycle(cycle)["trained"] and (has_gained or may_gain_yet):
            last_kept = cycle
        else:
            last_kept = before if wins_validation(earlier, start) else 0
        for number in range(1, cycle + 1):
            folder.cycle(number)["references"] = "kept" if number <= last_kept else "dropped"
        folder.save()
        log.info(
            "cycle %d: the references won %d and lost %d of %d validation prompts, so the run goes on from %s",
            *(cycle, won, lost, len(later), f"cycle {last_kept}" if last_kept else "the start"),
        )


def _pair_equals(keys: Sequence[object]) -> Iterator[tuple[int, int]]:
    """Yield each key's index behind that of its first occurrence."""
    first_index: dict[object, int] = {}
    for index, key in enumerate(keys):
        yield first_index.setdefault(key, index), index
