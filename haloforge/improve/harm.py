"""Checks the trained model for a regression ("harm") on general coding tasks, and scales its adapter down if needed."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from haloforge.benchmark.comparing import compare_greedy, format_counts
from haloforge.benchmark.experiment import Experiment
from haloforge.benchmark.results import Result
from haloforge.benchmark.steps import allow_failure
from haloforge.improve.folder import ImproveFolder, Measurement
from haloforge.improve.ordinary import OrdinaryEvaluator
from haloforge.model.checkpoint import find_model
from haloforge.trainer.scaling import is_scalable, scale_adapter

SCALES = (75, 50)
"""An adapter that causes a regression is tried again at these percentages of its strength."""
TOLERATED_REGRESSION = 0.05
"""Losing this share of the ordinary validation tasks, or one task, is tolerated: any update changes a few answers.

The limit is no significance test, because on a few dozen tasks that would miss most regressions.
"""


def is_promising(before: Result, after: Result) -> bool:
    """Whether a run would select the second model by these validation results. It does if no answer has changed."""
    comparison = compare_greedy(before, after)
    return comparison is not None and comparison.gain.is_promising


def has_gained(before: Result, after: Result) -> bool:
    """Whether the second model is promising and solves more, and so is worth an export."""
    comparison = compare_greedy(before, after)
    return comparison is not None and comparison.gain.is_promising and comparison.gain.mean > 0


@dataclass(frozen=True)
class Choice:
    """The model selected for export: a training stage, and the strength of its adapter in percent."""

    stage: str | None = None
    """The name of the trained model's folder, or None if the base model is best."""
    percent: int = 100
    harms: dict[str, str] = field(default_factory=dict)
    """Stage → its regression on general coding tasks at full strength, such as "30 → 24 of 40"."""

    @property
    def name(self) -> str:
        return f"{self.stage}" if self.percent == 100 else f"{self.stage}-{self.percent}"

    def locate_model(self, folder: ImproveFolder) -> Path | None:
        return None if self.stage is None else folder.path / self.name


@dataclass(frozen=True)
class RegressionCheck:
    folder: ImproveFolder
    experiment: Experiment
    ordinary: OrdinaryEvaluator
    has_time: Callable[[], bool]
    """Whether one more scaled adapter can be measured."""

    def choose_model(self, model: Path) -> Choice:
        """Choose the model, or else its strongest scaled version without a regression.

        If the regression check cannot be run, the model is accepted as it is.
        """
        harm = self._find_regression(model)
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
        """Delete the scaled adapters and validation results of a stage that has since been trained further."""
        for name in (Choice(stage.name, percent).name for percent in (100, *SCALES)):
            self.experiment.discard(f"ordinary-validation-{name}")
            self.experiment.discard(f"validation-{name}")
            if name != stage.name:
                shutil.rmtree(self.folder.path / name, ignore_errors=True)

    def _find_regression(self, model: Path) -> str | None:
        """Describe the regression on general coding tasks: "" if there is none, None if it could not be measured."""
        before = self.experiment.read(Measurement.ORDINARY_VALIDATION_START)
        if before is None:
            return None
        self.ordinary.validate(f"ordinary-validation-{model.name}", "--model", model)
        after = self.experiment.read(f"ordinary-validation-{model.name}")
        comparison = compare_greedy(before, after) if after else None
        if comparison is None:
            return None

        is_harmed = comparison.net_losses > max(1, TOLERATED_REGRESSION * comparison.tasks)
        return format_counts(comparison) if is_harmed else ""

    def _is_good(self, model: Path) -> bool:
        """Whether a scaled adapter has no regression in general coding, and still passes validation."""
        if self._find_regression(model) != "":
            return False
        name = f"validation-{model.name}"
        with allow_failure():
            self.experiment.measure_tasks(name, self.folder.validation, "--model", model)
        before = self.experiment.read(Measurement.VALIDATION_START)
        after = self.experiment.read(name)
        return bool(before and after and has_gained(before, after))
