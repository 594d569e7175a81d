"""What a run is doing or has done, read from its folder: works with and without the run, and needs no Ray."""

from __future__ import annotations

import itertools
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.files import find_lock_holder, read_whole_lines
from haloforge.core.launch import Launch
from haloforge.model.metadata import read_json_object
from haloforge.progress.listeners import LOG_FILE, PROGRESS_FILE, format_counts, format_duration, format_title
from haloforge.run.folders.layouts import LOCK_FILE
from haloforge.run.folders.output import CONFIG_FILE
from haloforge.run.folders.run import STATISTICS_FILE, RunFolder
from haloforge.run.folders.statistics import Statistics, find_checkpoint_entry, find_test_figures, get_best
from haloforge.run.folders.stopping import SILENT_S
from haloforge.run.reports import report

RUN_FOLDER_PATTERNS = ("models/*", "runs/*", "improved/*/run", "runs/*/run", "*/run")
"""Where to look for run folders, under the working directory and HALOFORGE_HOME. `improve` calls its folder `run`."""
RUN_FILES = (CONFIG_FILE, STATISTICS_FILE, PROGRESS_FILE)
"""Every run folder has at least one of these. PROGRESS_FILE is written first."""
ROW_FILES = ("samples", "verified", "kept", "updates", "eval_samples", "eval_verified")
SUMMARY_FIGURES = (
    "cycle",
    "complete",
    "samples",
    "pass_rate",
    "compile_rate",
    "kept",
    "distinct_solutions",
    "eval",
    "references",
    "validation",
)
"""The figures of each cycle that the JSON status includes. raft_statistics.json has all of them."""


@dataclass(frozen=True)
class RunStatus:
    """A run's status, read from its folder."""

    folder: Path
    state: str
    """running | finished | stopped"""
    holder: str | None
    """The process that is writing the folder: "pid 12 on host"."""
    cycle: int
    """The cycle that runs or is next; 0 is the evaluation before the first."""
    cycles: int | None
    """None: the run trains until its deadline."""
    progress: dict[str, Any]
    """The content of progress.json; empty if there is no such file."""
    statistics: Statistics
    rows: dict[str, int]
    """Rows in the cycle's files."""

    @property
    def launch(self) -> Launch:
        """How the run was last started."""
        return Launch(**self.progress.get("launch", {}))

    def format_continuation(self) -> str:
        """Format the command that continues the run."""
        return format_continuation(self.statistics, self.launch, self.folder.absolute())

    @property
    def progress_lines(self) -> list[str]:
        """While the run is running, its time left and held-out rate; then the counts of its stage, if it has one."""
        lines = [self.progress.get("overview")] if self.state == "running" else []
        stage = self.stage
        if stage:
            lines.append(stage["text"])
            lines.append(", ".join(f"{count} {name}" for name, count in stage["statuses"].items()))
        return [line for line in lines if line]

    @property
    def headline(self) -> str:
        if self.state == "running":
            return f"running ({self.holder})"
        if self.state == "finished":
            return "finished"

        stage = self.progress.get("stage")
        reason = self.progress.get("how")
        if reason == "finished":  # the command ended normally, but cycles are left
            stage = None
            reason = "deadline reached"
            if self.statistics["run"].get("is_caught_up"):
                return f"stopped in cycle {self.cycle} (the real run ends here)"

        headline = f"stopped in cycle {self.cycle}"
        if stage:
            headline += f" while in “{stage['name']}”"
        if reason:
            headline += f" ({reason})"
        if not report.explain_dead_end(self.statistics, self.state):
            headline += "; the same command continues it"
        return headline

    @property
    def stage(self) -> dict[str, Any] | None:
        """The `Stage.record()` of the running or interrupted stage, with a description under `text`."""
        stage = self.progress.get("stage")
        if not stage or self.state == "finished":
            return None

        if self.state != "running":  # an interrupted stage has no time left to estimate
            stage = {**stage, "eta_s": None}
        return {**stage, "text": f"{format_title(stage)}: {format_counts(stage)}"}

    def describe(self) -> dict[str, Any]:
        """The status as JSON; docs/reference/outputs.md#a-status lists the fields."""
        entries = self.statistics["cycles"]
        model = self.folder / "final_model"
        nodes = read_json_object(self.folder / "versions.json").get("nodes", ())
        warnings: list[str] = []
        results = []
        for entry in entries:
            warnings += [f"cycle {entry['cycle']}: {text}" for text in entry.get("warnings", ())]
            results.append({name: value for name, value in entry.items() if name in SUMMARY_FIGURES})

        return {
            "folder": paths.format_path(self.folder),
            "state": self.state,
            "headline": self.headline,
            "driver": self.holder,
            "cycle": self.cycle,
            "cycles": self.cycles,
            "stage": self.stage,
            "rows": self.rows,
            "machines": list(dict.fromkeys([*nodes, *self.progress.get("machines", ())])),
            "warnings": [*warnings, *self._warn_of_silence()],
            "results": results,
            "best_cycle": self.statistics["best_cycle"],
            "selected": self._describe_selected(),
            "model": paths.format_path(model) if model.exists() else None,
            "dashboard": self.progress.get("dashboard") if self.state == "running" else None,
            "log": paths.format_path(self.folder / LOG_FILE),
        }

    def _describe_selected(self) -> dict[str, Any] | None:
        if self.statistics["best_cycle"] is None:
            return None
        best = get_best(self.statistics)
        entry = find_checkpoint_entry(self.statistics, best)
        validation = entry.get("validation") if entry else None
        test_figures = find_test_figures(self.statistics, best).get("eval")
        selected: dict[str, Any] = {"cycle": best.cycle, "update": best.update}
        selected |= {"validation": validation, "eval": test_figures}
        if entry and "general" in entry:
            selected |= {"general": entry["general"], "percent": best.percent}
        if "baselines" in self.statistics["run"]:
            selected["baselines"] = self.statistics["run"]["baselines"]
        return selected

    def _warn_of_silence(self) -> list[str]:
        silent_s = time.time() - self.progress.get("updated_at", 0.0)
        is_hung = self.state == "running" and self.progress and silent_s > SILENT_S
        return [f"the driver has not reported for {format_duration(silent_s)}"] if is_hung else []

    def lines(self) -> list[str]:
        """The run's state, its stage's progress, and the row counts of the cycle's files, as lines of text."""
        lines = [f"{paths.format_path(self.folder)}: {self.headline}", *self.progress_lines]
        if self.state != "finished" and self.rows:
            lines.append(f"cycle {self.cycle} has " + ", ".join(f"{n} {name}" for name, n in self.rows.items()))
        if self.state == "running":
            lines += self._warn_of_silence()
            lines.append(f"dashboard: {self.progress.get('dashboard') or 'none'}")
        return [*lines, f"log: {paths.format_path(self.folder / LOG_FILE)}"]


def format_continuation(statistics: Statistics, launch: Launch, folder: Path) -> str:
    """Format the command that continues a run."""
    return launch.format_raft("--output", folder, *list_deadline_options(statistics))


def list_deadline_options(statistics: Statistics) -> list[str]:
    """A run without a number of cycles needs a new deadline for each command."""
    is_open_ended = statistics["run"].get("num_cycles", 0) is None
    return ["--hours", "8"] if is_open_ended else []


def require_run_folder(folder: Path) -> None:
    """Raise BadInput if this is not a run folder of RAFT."""
    if is_sft_folder(folder):
        raise BadInput(f"{folder} is the output folder of an SFT: read its sft.log and metrics.jsonl")
    if not is_run_folder(folder):
        raise BadInput(
            f"{folder} is not a run folder: it has none of {', '.join(RUN_FILES)}; name a folder that "
            "`haloforge raft train` wrote"
        )


def read_num_cycles(run: RunFolder) -> int | None:
    """The number of cycles that the run's latest command trains up to. None: a deadline ends it."""
    configured = (run.read_config() or {}).get("raft", {}).get("num_cycles")
    return configured or run.statistics["run"].get("num_cycles")


def read_status(folder: Path, count_rows: bool = True) -> RunStatus:
    """Read a run's status from its folder. Raises BadInput if it is not a run folder."""
    require_run_folder(folder)
    run = RunFolder.read(folder)
    progress = read_json_object(folder / PROGRESS_FILE)

    cycles = read_num_cycles(run)
    done = run.complete_cycles
    next_cycle = next(cycle for cycle in itertools.count() if cycle not in done)
    has_all_cycles = cycles is not None and next_cycle > cycles
    cycle = next_cycle if cycles is None else min(next_cycle, cycles)

    holder = find_lock_holder(folder / LOCK_FILE)
    has_ended = progress.get("state") == "finished" and not run.is_unfinished
    finished = (has_ended or has_all_cycles) and not run.statistics["run"]["is_open"]
    state = "finished" if finished else "stopped"
    if holder:
        state = "running"

    return RunStatus(
        folder=folder,
        state=state,
        holder=holder,
        cycle=cycle,
        cycles=cycles,
        progress=progress,
        statistics=run.statistics,
        rows=_count_rows(run, cycle) if count_rows else {},
    )


def _count_rows(run: RunFolder, cycle: int) -> dict[str, int]:
    """Count the rows of each of the cycle's files that has any."""
    counts = {name: sum(1 for _ in read_whole_lines(run.rows(cycle, name).path)) for name in ROW_FILES}
    return {name: count for name, count in counts.items() if count}


def find_run_folder(run: str | None) -> Path:
    """The folder that `run` names; without a name, a running run's folder, or else the one written last.

    Raises BadInput with the places tried.
    """
    if run is not None:
        return paths.find_input(run, "run folder", Path.is_dir)

    places = [(root, pattern) for root in (Path.cwd(), paths.home()) for pattern in RUN_FOLDER_PATTERNS]
    folders = [folder for root, pattern in places for folder in root.glob(pattern) if is_run_folder(folder)]
    if not folders:
        tried = [root / pattern for root, pattern in places]
        raise BadInput(f"no run folder at {', '.join(map(str, tried))}; name one: haloforge status FOLDER")
    return max(folders, key=lambda folder: (find_lock_holder(folder / LOCK_FILE) is not None, find_last_write(folder)))


def is_sft_folder(folder: Path) -> bool:
    return any((folder / name).exists() for name in ("sft_statistics.json", "sft.log"))


def is_run_folder(folder: Path) -> bool:
    """Whether RAFT wrote the folder (an SFT's has a resolved config too)."""
    return not is_sft_folder(folder) and any((folder / name).exists() for name in RUN_FILES)


def find_last_write(folder: Path) -> float:
    """When the run last wrote one of its files, in Unix seconds."""
    return max((folder / name).stat().st_mtime for name in RUN_FILES if (folder / name).exists())
