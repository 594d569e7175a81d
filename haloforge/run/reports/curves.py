"""A run's curves: `metrics.jsonl`, and TensorBoard folders for the run and for each cycle's update.

The driver writes them. A resumed run reports all metrics again, but nothing is written twice.
"""

from __future__ import annotations

import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from haloforge.core.files import RowFile, format_json_line, write_text
from haloforge.progress.stages import ProgressListener, Stage
from haloforge.run.folders.output import LOGS_FOLDER, METRICS_FILE, METRICS_KEYS
from haloforge.run.folders.tensorboard_log import TensorBoardLog

CALL_FIGURES = ("calls_per_episode", "failed_call_share")
CYCLE_FIGURES = (
    "pass_rate",
    "mean_reward",
    "compile_rate",
    "kept",
    "distinct_solutions",
    "entropy",
    "tokens_per_s",
    "loss_before",
    "loss_after",
    "weight_change",
    "learning_rate",
    "overlap",
    *CALL_FIGURES,
)
"""Figures of a cycle's statistics that go to `<run>/logs`, besides `seconds/…` and `eval/<set>/…`."""
STEP_FIGURES = ("grad_norm", "clipped_share", "entropy", "reward", "equal_reward_share", *CALL_FIGURES)
"""The optional metrics of a log row, besides its loss and learning rate."""


def make_metrics_row(cycle: int, row: Mapping[str, float]) -> dict[str, float | None]:
    base_metrics = {name: row.get(name) for name in METRICS_KEYS}
    return {"cycle": cycle} | base_metrics | {name: row[name] for name in STEP_FIGURES if name in row}


def select_step_scalars(row: Mapping[str, float]) -> dict[str, float]:
    return {name: row[name] for name in ("train_loss", "eval_loss", "learning_rate", *STEP_FIGURES) if name in row}


def select_cycle_scalars(entry: Mapping[str, Any]) -> dict[str, float]:
    """The scalars of a cycle's entry in raft_statistics.json, by tag."""
    values: dict[str, Any] = {name: entry.get(name) for name in CYCLE_FIGURES}
    values |= {f"seconds/{stage}": seconds for stage, seconds in entry.get("seconds", {}).items()}
    for name, figures in entry.get("eval", {}).items():
        values |= {f"eval/{name}/{what}": figures.get(what) for what in ("greedy", "pass_at_1")}
    return {tag: float(value) for tag, value in values.items() if value is not None}


class Curves(ProgressListener):
    """Writes the curves of one run folder as log rows and finished cycles arrive."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._rows = RowFile(folder / METRICS_FILE)
        self._run = TensorBoardLog(folder / LOGS_FOLDER)
        self._cycles: dict[int, TensorBoardLog] = {}

    def begin(self, stage: Stage) -> None:
        if stage.name == "train" and stage.cycle is not None:
            self._restart(stage.cycle)

    def row(self, cycle: int, row: Mapping[str, float]) -> None:
        self._rows.append(make_metrics_row(cycle, row))
        self._add(cycle, int(row["step"]), select_step_scalars(row))

    def trained(self, cycle: int, rows: list[dict[str, float]]) -> None:
        """Rewrite the cycle's rows if the file differs from the report, as it does after an interrupted driver."""
        written = [row for row in self._rows.read() if row["cycle"] == cycle]
        if written != [make_metrics_row(cycle, row) for row in rows]:
            self._restart(cycle)
            for row in rows:
                self.row(cycle, row)
        else:  # after a resume, the event file may lack some
            for row in rows:
                self._add(cycle, int(row["step"]), select_step_scalars(row))

    def cycle(self, entry: Mapping[str, Any]) -> None:
        self._run.add(entry["cycle"], select_cycle_scalars(entry))
        if "entropy" in entry and entry.get("optimizer_steps"):  # the entropy after the last step ends the curve
            self._add(entry["cycle"], entry["optimizer_steps"], {"entropy": entry["entropy"]})

    def close(self, how: str) -> None:
        self._rows.close()

    def _restart(self, cycle: int) -> None:
        """Drop the rows of a training that was interrupted."""
        self._rows.close()
        self._cycles.pop(cycle, None)
        shutil.rmtree(self._folder / f"cycle_{cycle}" / LOGS_FOLDER, ignore_errors=True)
        kept = [row for row in self._rows.read() if row["cycle"] != cycle]
        write_text(self._rows.path, "".join(map(format_json_line, kept)))

    def _add(self, cycle: int, step: int, scalars: Mapping[str, float]) -> None:
        if cycle not in self._cycles:
            self._cycles[cycle] = TensorBoardLog(self._folder / f"cycle_{cycle}" / LOGS_FOLDER)
        self._cycles[cycle].add(step, scalars)
