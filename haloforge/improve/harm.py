"""Checks that the trained model is no worse on ordinary code, and otherwise looks for a weaker adapter that is not."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from haloforge.benchmark.experiment import Experiment
from haloforge.benchmark.results import Result, count_solved, get_families
from haloforge.benchmark.steps import allow_failure
from haloforge.improve.folder import ImproveFolder, Measurement
from haloforge.improve.ordinary import OrdinaryCode
from haloforge.model.checkpoint import find_model
from haloforge.trainer.scaling import is_scalable, scale_adapter

SCALES = (75, 50)
"""An adapter that does harm is tried again at these percentages of its strength."""
TOLERATED_LOSS = 0.05
"""Losing this share of the ordinary validation tasks, or a single one, is no harm: any update changes a few answers."""
MIN_JUDGING_FAMILIES = 6
"""Validation tasks from fewer functions or families can show a large loss, but not that a gain is missing."""


def passes_validation(before: Result, after: Result, min_gain: int) -> bool:
    """Whether a model gained that many tasks. Where they are too few to judge, it may lose one."""
    can_judge = len(set(get_families(before).values())) >= MIN_JUDGING_FAMILIES
    return count_solved(after) - count_solved(before) >= (min_gain if can_judge else -1)


@dataclass(frozen=True)
class Choice:
    stage: str | None = None
    """The name of the trained model's folder, or None if the model is best as it was."""
    percent: int = 100
    harms: dict[str, str] = field(default_factory=dict)
    """Stage → the ordinary tasks solved before and after it, in words, if it does harm at full strength."""

    @property
    def name(self) -> str:
        return f"{self.stage}" if self.percent == 100 else f"{self.stage}-{self.percent}"

    def locate_model(self, folder: ImproveFolder) -> Path | None:
        return None if self.stage is None else folder.path / self.name


@dataclass(frozen=True)
class HarmCheck:
    folder: ImproveFolder
    experiment: Experiment
    ordinary: OrdinaryCode
    has_time: Callable[[], bool]
    """Whether one more scaled adapter can be measured."""

    def find_harmless(self, model: Path) -> Choice:
        """Return the model, or else its strongest harmless scale. If harm cannot be measured, it is taken as it is."""
        harm = self._find_harm(model)
        if not harm:
            return Choice(model.name)

        adapter = find_model(str(model))
        percents = SCALES if is_scalable(adapter) else ()
        for percent in percents:
            choice = Choice(model.name, percent, {model.name: harm})
            if self.has_time():
                scaled = self.folder.path / choice.name
                scale_adapter(adapter, percent / 100, scaled)
                if self._is_good(scaled):
                    return choice
        return Choice(harms={model.name: harm})

    def discard(self, stage: Path) -> None:
        """Delete what was made of a model that has been trained further."""
        for name in (Choice(stage.name, percent).name for percent in (100, *SCALES)):
            self.experiment.discard(f"ordinary-validation-{name}")
            self.experiment.discard(f"validation-{name}")
            if name != stage.name:
                shutil.rmtree(self.folder.path / name, ignore_errors=True)

    def _find_harm(self, model: Path) -> str | None:
        """Return the loss of ordinary tasks in words, "" if there is none, and None if it could not be measured."""
        if (before := self.experiment.read(Measurement.ORDINARY_VALIDATION_START)) is None:
            return None
        self.ordinary.validate(f"ordinary-validation-{model.name}", "--model", model)
        if (after := self.experiment.read(f"ordinary-validation-{model.name}")) is None:
            return None
        solved_before = count_solved(before)
        solved_after = count_solved(after)
        tasks = len(before["problems"])
        is_harmed = solved_before - solved_after > max(1, TOLERATED_LOSS * tasks)
        return f"{solved_before} → {solved_after} of {tasks}" if is_harmed else ""

    def _is_good(self, model: Path) -> bool:
        if self._find_harm(model) != "":
            return False
        name = f"validation-{model.name}"
        with allow_failure():
            self.experiment.measure(name, "run", "--prompts", self.folder.validation, "--model", model)
        before = self.experiment.read(Measurement.VALIDATION_START)
        after = self.experiment.read(name)
        return bool(before and after and passes_validation(before, after, 1))
