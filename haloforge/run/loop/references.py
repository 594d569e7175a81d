"""Decides which of a run's first cycles are SFT on the tasks' references, and where RAFT starts after them.

References can teach far more than a model's own answers, or do harm, and only validation tells which. So SFT gets up to
three cycles, and a significant regression ends it at once. RAFT then starts from the best checkpoint, which may be the
starting model.

An SFT epoch works like any other, with the references as its samples. They too must pass their tests.
"""

from __future__ import annotations

import logging
from dataclasses import dataclass
from typing import Any

from haloforge.config import RaftConfig
from haloforge.core.records import NO_CODE
from haloforge.judge.answers.turns import shows_thought
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import Checkpoint, count_samples, get_split
from haloforge.run.loop.checkpoints import Checkpoints
from haloforge.run.loop.protocols import References

log = logging.getLogger("haloforge")

MAX_CYCLES = 3
MIN_REFERENCES = 32
"""Fewer references than this could hardly show a gain on validation tasks that were drawn from the whole file."""


@dataclass(frozen=True)
class ReferenceStage:
    references: References | None
    checkpoints: Checkpoints
    config: RaftConfig
    folder: RunFolder
    control_of: RunFolder | None
    """A control run copies the real run's decisions, so that the two differ only in RAFT's selection."""

    def begin_cycle(self, cycle: int) -> None:
        """Decide whether a new cycle is SFT, and end the SFT stage if it is not. RAFT starts with a new optimizer."""
        folder = self.folder
        if not folder.has_begun(cycle) and cycle not in folder.reference_cycles:
            if self._is_sft_epoch(cycle):
                folder.cycle(cycle)["references"] = "tried"
                folder.statistics["run"].setdefault("bare_references", cycle == 1 and self._answers_bare())
                folder.save()
            elif cycle - 1 in folder.reference_cycles:
                self._choose_raft_start()

        if cycle not in folder.reference_cycles:
            folder.remove_training_states(folder.reference_cycles)

    def _is_sft_epoch(self, cycle: int) -> bool:
        folder = self.folder
        if self.control_of:
            return cycle in self.control_of.reference_cycles
        if self.references is None:
            return False
        if cycle == 1:
            obstacle = self._find_obstacle(self.references)
            log.info(
                f"skipping SFT on reference solutions: {obstacle}"
                if obstacle
                else "starting with SFT on the reference solutions"
            )
            return not obstacle

        is_running = folder.reference_cycles.get(cycle - 1) in ("tried", "kept") and folder.cycle(cycle - 1)["trained"]
        is_last = cycle == folder.statistics["run"]["num_cycles"]
        has_regressed = self.checkpoints.find_regression(count_samples(folder.statistics, cycle - 1))
        return is_running and cycle <= MAX_CYCLES and not is_last and not has_regressed

    def _find_obstacle(self, references: References) -> str | None:
        """Return the reason for skipping SFT on the references, or None if there is none."""
        statistics = self.folder.statistics
        if statistics["run"]["num_cycles"] == 1:
            return "the last cycle is always RAFT, so it needs --cycles 2 or more"
        if not self.checkpoints.tasks:
            return "there are no validation tasks to tell whether it helps"
        if len(references.texts) < MIN_REFERENCES and not get_split(statistics)["validation_set"]:
            return f"{len(references.texts)} of them are too few"

        # References without reasoning would train a thinking model to stop thinking.
        model_thinks = any(shows_thought(row["completion"]) for row in self._read_start_answers())
        references_think = all(map(shows_thought, references.texts.values()))
        if model_thinks and not references_think and self.config.raft.references is not True:
            return "the model writes reasoning traces, and some of them have none; see raft.references"
        return None

    def _answers_bare(self) -> bool:
        """Whether the model mostly writes its code without a Markdown fence. If so, the references get none either."""
        if self.control_of:
            return bool(self.control_of.statistics["run"].get("bare_references"))

        answers_with_code = [row["completion"] for row in self._read_start_answers() if row["status"] != NO_CODE]
        fenced_count = sum("```" in answer for answer in answers_with_code)
        return fenced_count < len(answers_with_code) / 2

    def _read_start_answers(self) -> list[dict[str, Any]]:
        _, verdicts = self.folder.validation_rows(Checkpoint(0))
        return list(verdicts.read())

    def _choose_raft_start(self) -> None:
        """Roll back to the best checkpoint, and mark the SFT epochs after it as dropped."""
        best = self.control_of.raft_start if self.control_of else self.checkpoints.roll_back()
        for number in self.folder.reference_cycles:
            self.folder.cycle(number)["references"] = "kept" if number <= best.cycle else "dropped"
        if best.update:
            self.folder.cycle(best.cycle)["kept_update"] = best.update

        self.checkpoints.store()
        log.info("SFT has ended, and RAFT starts from the best checkpoint: the model %s", best.moment)
