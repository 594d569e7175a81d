"""Decides which of a run's first cycles train on the tasks' references, and whether what they teach is kept.

References can teach far more than a model's own answers, or do harm, and only a measurement tells which. So some
training prompts are set aside for validation, and cycle 1 trains on a few references. If the model is no better for it,
RAFT goes on from the start. Otherwise cycles on all references follow while they help, and then RAFT.

Such a cycle is like any other, but its samples are the references. They too must pass their tests.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping
from dataclasses import dataclass

from haloforge.config import RaftConfig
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
        """Tasks with the same question, reference or mined function give each other away, and so stay together."""
        tasks = [task for _, task in sorted(self.prompts.items())]
        size = min(MAX_VALIDATION, max(MIN_VALIDATION, VALIDATION_SHARE * len(tasks)))
        answers = [task.family if task.place else task.reference or texts.get(task.id, task.id) for task in tasks]
        questions = [task.family if task.place else (task.before, task.text) for task in tasks]
        first: dict[object, int] = {}
        pairs = ((first.setdefault(key, at), at) for keys in (answers, questions) for at, key in enumerate(keys))
        families = [answers[at] for at in join_pairs(len(tasks), pairs)]
        parts = assign_groups(families, [1, size / len(tasks)], self.config.seed)
        return [task.id for task, part in zip(tasks, parts, strict=True) if part]

    def begin_cycle(self, cycle: int) -> None:
        """Record it if a new cycle trains on references. RAFT starts from their average, with a new optimizer."""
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
        is_kept = folder.reference_cycles.get(cycle - 1) == "kept"
        return is_kept and folder.cycle(cycle - 1)["validation"] > folder.cycle(cycle - 2)["validation"]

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
        """Keep or drop what a cycle on references has taught, once it has been validated."""
        folder, entry = self.folder, self.folder.cycle(cycle)
        if entry.get("references") != "tried":
            return
        before = Checkpoint(folder.last_trained(cycle - 1))
        later, earlier = (read_validation(folder, one) for one in (Checkpoint(cycle), before))
        has_helped = not is_better(earlier, later) if before.cycle else wins_validation(later, earlier)
        is_kept = entry["trained"] and has_helped
        if self.control_of:
            is_kept = self.control_of.reference_cycles[cycle] == "kept"
        entry["references"] = "kept" if is_kept else "dropped"
        folder.save()
        otherwise = f"RAFT goes on from {f'cycle {before.cycle}' if before.cycle else 'the start'}"
        log.info(
            "cycle %d: the references won %d and lost %d of %d validation prompts, so %s",
            *(cycle, *count_changes(later, earlier), len(later), "what they taught is kept" if is_kept else otherwise),
        )
