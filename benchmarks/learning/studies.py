"""What the studies share: their public data, their commands, and the figures of their tables.

A study prints each command as you would type it, and goes on after an interruption.
"""

from __future__ import annotations

import json
import os
import shlex
import time
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from haloforge.benchmark.results import read_result
from haloforge.judge.importers.foreign_rows import read_all_rows
from haloforge.judge.tasks.values import Row
from haloforge.model.metadata import read_json_object
from haloforge.processes.children import HALOFORGE, run_child
from haloforge.run.reports.tables import format_share
from haloforge.stats.comparison import compare_outcomes
from haloforge.stats.interval import estimate_mean
from haloforge.stats.outcomes import make_outcomes

STUDENT = "HuggingFaceTB/SmolLM2-135M-Instruct"
TOOL_MODEL = "ibm-granite/granite-4.0-350m"
"""The model of the studies with tools. The chat template of STUDENT drops calls."""
Scores = Mapping[str, float]
"""From 0 to 1, by the id of a task."""


def read_public_set(name: str, suffix: str = ".jsonl") -> list[Row]:
    if not (folder := os.environ.get("HALOFORGE_TEST_DATA")):
        raise SystemExit(f"set HALOFORGE_TEST_DATA to the folder with {name}{suffix}")
    return read_all_rows(Path(folder, name + suffix))


def run_command(*arguments: str | Path) -> None:
    """Run `haloforge ARGUMENTS`, and end the study if that fails."""
    words = [*map(str, arguments)]
    print(f"\n$ haloforge {shlex.join(words)}", flush=True)
    if exit_code := run_child([*HALOFORGE, *words]):
        raise SystemExit(exit_code)


class Study:
    def __init__(self, folder: Path) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self.folder = folder
        self._file = folder / "steps.json"
        self.seconds: dict[str, float] = read_json_object(self._file)
        """The duration of each finished step, by name."""

    def run(self, name: str, *arguments: str | Path) -> None:
        """Run `haloforge ARGUMENTS`, unless the step of this name is done."""
        if name not in self.seconds:
            start_time = time.monotonic()
            run_command(*arguments)
            self.seconds[name] = round(time.monotonic() - start_time, 1)
            self._file.write_text(json.dumps(self.seconds, indent=1) + "\n")

    def measure(self, name: str, *options: str | Path) -> Path:
        """The result file of `benchmark run`."""
        result = self.folder / f"{name}.json"
        self.run(f"measure {name}", "benchmark", "run", *options, "--output", result)
        return result


def read_greedy_scores(result: Path) -> dict[str, float]:
    return {id_: float(bool(one["greedy"])) for id_, one in read_result(result)["problems"].items()}


def format_rate(scores: Scores, families: Mapping[str, str] | None = None) -> str:
    """With its 95% interval. Args: families: of the tasks; those of one count once."""
    return format_share(*estimate_mean(make_outcomes(scores, families or {}).values()))


def format_gain(before: Scores, after: Scores, families: Mapping[str, str] | None = None) -> str:
    """In points, with its 95% interval."""
    comparison = compare_outcomes(make_outcomes(before, families or {}), make_outcomes(after, families or {}))
    assert comparison is not None, "both models were measured on the same tasks"
    assert comparison.interval is not None, "the scores are rates"
    low, high = comparison.interval
    return f"{100 * comparison.gain.mean:+.1f} ({100 * low:+.1f} to {100 * high:+.1f})"


def print_table(head: Sequence[str], rows: Iterable[Sequence[object]]) -> None:
    print(f"\n| {' | '.join(head)} |\n|---|{'--:|' * (len(head) - 1)}")
    for row in rows:
        print(f"| {' | '.join(map(str, row))} |", flush=True)
