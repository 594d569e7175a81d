"""Measure a model, train it with RAFT, and measure it again: the steps that `benchmark full` and `improve` share."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from haloforge.benchmark.comparing import get_provenance
from haloforge.benchmark.results import Result, read_result
from haloforge.benchmark.steps import Steps
from haloforge.judge.code_digest import digest_verifier_code

BEFORE = "before"
AFTER = "after"
"""The names of the held-out evaluations before and after RAFT."""
TRAIN_STEP = "train"


def format_step_name(measurement: str) -> str:
    return f"measure {measurement}"


def list_cycle_models(run: Path) -> list[Path]:
    """Return the model folders of a RAFT run's cycles, in order. A deadline may have ended the last one early."""
    mid_cycle = sorted(run.glob("cycle_*_at_*/"), key=lambda folder: int(folder.name.split("_")[-1]))
    # Later entries win, so a cycle's final model replaces its mid-cycle checkpoints.
    latest = {int(folder.name.split("_")[1]): folder for folder in (*mid_cycle, *run.glob("cycle_*_final"))}
    return [latest[cycle] for cycle in sorted(latest)]


@dataclass(frozen=True)
class Experiment:
    """Measurements with the same settings, each in `folder/NAME.json`, and the RAFT run between them.

    Every method that runs a command raises StepFailed if it fails.
    """

    folder: Path
    steps: Steps
    held_out: str | Path
    options: Sequence[str | Path]
    """The options that every `haloforge benchmark` command gets."""
    training: str | Path | None = None
    """The training tasks. As in a run, they help to find which of the measured tasks are related."""

    def measure(self, name: str, *arguments: str | Path) -> None:
        """Run `haloforge benchmark ARGUMENTS`, unless that was done with today's judge."""
        if self._is_outdated(name):
            self.steps.forget(format_step_name(name))
        self.steps.run(format_step_name(name), "benchmark", *arguments, *self.options, "--output", self._locate(name))

    def measure_held_out(self, name: str, *options: str | Path) -> None:
        self.measure_tasks(name, self.held_out, *options)

    def measure_tasks(self, name: str, file: str | Path, *options: str | Path) -> None:
        """Measure a model on tasks that were split off from the training tasks."""
        group_option = ("--group-with", self.training) if self.training else ()
        self.measure(name, "run", "--prompts", file, *group_option, *options)

    def get_seconds(self, name: str) -> float:
        """Return how long a measurement's command took, or 0 unless it has finished."""
        return self.steps.seconds.get(format_step_name(name), 0.0)

    def train(self, *options: str | Path) -> None:
        self.steps.run(TRAIN_STEP, "raft", "train", *options)

    def read(self, name: str) -> Result | None:
        """Return a measurement's result, or None unless it has finished."""
        return read_result(self._locate(name)) if self.steps.is_done(format_step_name(name)) else None

    def discard(self, name: str) -> None:
        """Delete a measurement and its samples, so that another model can be measured under its name."""
        self.steps.forget(format_step_name(name))
        self._locate(name).unlink(missing_ok=True)
        shutil.rmtree(self.folder / f"{name}.samples", ignore_errors=True)

    def _is_outdated(self, name: str) -> bool:
        if not (self.steps.is_done(format_step_name(name)) and self._locate(name).exists()):
            return False
        return get_provenance(read_result(self._locate(name))).judge != digest_verifier_code()

    def _locate(self, name: str) -> Path:
        return self.folder / f"{name}.json"
