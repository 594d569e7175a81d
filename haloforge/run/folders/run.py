"""The run folder of RAFT: its statistics, its rows of samples and verdicts, and its adapters.

A lock allows one writer at a time. Rows are appended and flushed one by one, so that a killed run
loses at most the row that was being written; whole files are written under a temporary name and renamed.

Only the driver writes. An adapter's folder contains the report of its training, so the two appear together.
statistics.py defines what is stored.
"""

from __future__ import annotations

import logging
import os
import re
import shutil
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, NamedTuple, cast

from haloforge import migrations
from haloforge.core.files import RowFile
from haloforge.core.fingerprints import fingerprint
from haloforge.core.ownership import has_content
from haloforge.migrations.format import Files
from haloforge.progress.time_sheet import TimeSheet
from haloforge.run.folders import layouts
from haloforge.run.folders.output import CONFIG_FILE, OutputFolder
from haloforge.run.folders.statistics import (
    BaselineName,
    Checkpoint,
    CycleEntry,
    Statistics,
    UpdateEntry,
    find_complete_cycles,
    get_best,
    is_dropped,
    make_statistics,
)

log = logging.getLogger("haloforge")

STATISTICS_FILE = layouts.RAFT.record


class RolloutFiles(NamedTuple):
    """The names of a stage's samples file and verdicts file, as `RunFolder.rows` takes them."""

    samples: str
    verdicts: str


TRAINING_FILES = RolloutFiles("samples", "verified")
EVALUATION_FILES = RolloutFiles("eval_samples", "eval_verified")
VALIDATION_FILES = RolloutFiles("validation_samples", "validation_verified")
FORECAST_FILES = RolloutFiles("forecast_samples", "forecast_verified")
GENERAL_FILES = RolloutFiles("general_samples", "general_verified")
REPLAY_FILES = RolloutFiles("replay_samples", "replay_verified")
BASELINE_FILES: dict[BaselineName, RolloutFiles] = {
    "examples": RolloutFiles("with_examples_samples", "with_examples_verified"),
    "docs": RolloutFiles("with_docs_samples", "with_docs_verified"),
}
VALIDATION_SET = "validation"
"""A held-out set of this name is used for validation, so that no training prompts need to be set aside."""
TEST_SET = "heldout"
"""The name of a test set that the user has not named."""
_VERDICTS_FILE = re.compile(r"cycle_(\d+)_(?:(eval|validation)_)?verified(?:_at_(\d+))?(?:_scaled_(\d+))?\.jsonl")


class VerdictsName(NamedTuple):
    """What the name of a verdicts file says, as in cycle_3_eval_verified_at_12.jsonl."""

    checkpoint: Checkpoint
    stage: str
    """training | validation | eval"""

    @property
    def is_held_out(self) -> bool:
        return self.stage != "training"


def list_verdicts_files(files: Files) -> dict[str, VerdictsName]:
    """Return the files with verdicts on training, validation and test tasks, by name."""
    names = os.listdir(files.folder) if files.folder.is_dir() else []
    found = {}
    for name in (*names, *files.changes):
        if match := _VERDICTS_FILE.fullmatch(name):
            cycle, stage, update, percent = match.groups()
            checkpoint = Checkpoint(int(cycle), int(update) if update else None, int(percent or 100))
            found[name] = VerdictsName(checkpoint, stage or "training")
    return found


def parse_sample_id(sample_id: str, is_held_out: bool) -> tuple[str, str]:
    """Return the task's id and the sample's index from CYCLE/TASK/INDEX, or from a held-out CYCLE/eval/TASK/INDEX."""
    without_cycle = sample_id.split("/", 2 if is_held_out else 1)[-1]
    task, _, index = without_cycle.rpartition("/")
    return task, index


class _MigratedRows(RowFile):
    """A file that a migration has changed in memory. Only a reader meets one, because `open` stores the changes."""

    def __init__(self, files: Files, name: str) -> None:
        super().__init__(files.folder / name)
        self._files = files

    def read(self) -> Iterator[dict[str, Any]]:
        return iter(self._files.read_rows(self.path.name))


class RunFolder(OutputFolder):
    """All reading and writing of one run's folder."""

    LAYOUT = layouts.RAFT
    SPARED_FILES = (STATISTICS_FILE, CONFIG_FILE)

    def __init__(self, path: Path) -> None:
        super().__init__(path)
        self.statistics = make_statistics()
        self.files = Files(path)
        """The folder's files in today's format. Those that a migration changes are in memory until it is opened."""

    @classmethod
    def read(cls, path: Path) -> RunFolder:
        """Open a run folder for reading, without taking its lock."""
        folder = cls(path)
        folder.load()
        return folder

    def load(self) -> None:
        """Read the stored statistics, if there are any."""
        if (self.path / STATISTICS_FILE).exists():
            statistics, self.files = migrations.RUN.read(self.find_whole_file(STATISTICS_FILE))
            self.statistics = cast(Statistics, statistics)

    def migrate(self) -> None:
        if (self.path / STATISTICS_FILE).exists():
            whole_file = self.find_whole_file(STATISTICS_FILE)
            if whole_file.name != STATISTICS_FILE:
                self.write_text(STATISTICS_FILE, whole_file.read_text(encoding="utf-8"))
            migrations.RUN.migrate(self.path / STATISTICS_FILE)

    def list_foreign_entries(self) -> list[Path]:
        """Also lists a `final_model` that somebody has put in place of the run's symlink."""
        foreign = super().list_foreign_entries()
        model = self.path / "final_model"
        if foreign:
            return foreign

        has_replaced_link = has_content(model) and not model.is_symlink()
        return [model] if has_replaced_link and not self._is_copy_of_best(model) else []

    def _is_copy_of_best(self, model: Path) -> bool:
        """Whether a folder has the files of the best checkpoint, as after a copy of the run that followed links."""
        run = RunFolder.read(self.path)
        if run.statistics["best_cycle"] is None or not model.is_dir():
            return False
        if run.best.cycle:
            original = run.locate(run.best)
            return original.is_dir() and fingerprint(model) == fingerprint(original)
        return fingerprint(model) in run.statistics["run"]["identity"].get("start_digest", "").split()

    def rows(self, cycle: int, name: str) -> RowFile:
        return self.find_rows(f"cycle_{cycle}_{name}.jsonl")

    def find_rows(self, name: str) -> RowFile:
        return _MigratedRows(self.files, name) if name in self.files.changes else RowFile(self.path / name)

    def cycle(self, number: int) -> CycleEntry:
        """Return a cycle's statistics entry, creating it if needed. Call `save()` after changing it."""
        for entry in self.statistics["cycles"]:
            if entry["cycle"] == number:
                return entry
        new_entry: CycleEntry = {"cycle": number}
        self.statistics["cycles"].append(new_entry)
        self.statistics["cycles"].sort(key=lambda e: e["cycle"])
        return new_entry

    def last_trained(self, cycle: int) -> int:
        """Return the last cycle up to this one that trained and was not dropped. 0 means the starting model."""
        trained = (
            entry["cycle"] for entry in self.statistics["cycles"] if entry.get("trained") and not is_dropped(entry)
        )
        return max((number for number in trained if number <= cycle), default=0)

    def has_begun(self, cycle: int) -> bool:
        return self.rows(cycle, "updates").path.exists()

    @property
    def reference_cycles(self) -> dict[int, str]:
        """The outcome of each SFT epoch (tried, kept or dropped), by number. These are the run's first cycles."""
        return {entry["cycle"]: entry["references"] for entry in self.statistics["cycles"] if "references" in entry}

    @property
    def has_warm_start(self) -> bool:
        """Whether RAFT starts from a checkpoint that this run has trained."""
        return "kept" in self.reference_cycles.values()

    @property
    def first_sampled_cycle(self) -> int:
        return 1 + len(self.reference_cycles)

    def list_sampled_cycles(self, before: int) -> range:
        """The cycles before this one that trained on the model's own samples."""
        return range(self.first_sampled_cycle, before)

    @property
    def raft_start(self) -> Checkpoint:
        """The SFT checkpoint that RAFT starts from, or else the starting model."""
        kept = [entry for entry in self.statistics["cycles"] if entry.get("references") == "kept"]
        return Checkpoint(kept[-1]["cycle"], kept[-1].get("kept_update")) if kept else Checkpoint(0)

    def save(self) -> None:
        assert not self.files.changes, "only `open` may store a migration"
        self.write_json(STATISTICS_FILE, self.statistics)

    def save_seconds(self, sheet: TimeSheet) -> None:
        """Save the statistics with the run's time sheet so far."""
        self.statistics["run"]["seconds"] = sheet.read()
        self.save()

    def final(self, cycle: int) -> Path:
        return self.path / f"cycle_{cycle}_final"

    def training_state(self, cycle: int) -> Path:
        """The folder of the cycle's last weights and optimizer state, if the next cycle continues from those."""
        return self.path / f"cycle_{cycle}_state"

    def remove_training_states(self, cycles: Iterable[int]) -> None:
        for state in filter(Path.exists, map(self.training_state, cycles)):
            self.remove_model(state)

    def remove_model(self, model: Path) -> None:
        """Remove a folder of weights. It is renamed first, because a half-deleted folder would look damaged."""
        trash = self.path / ".removed"
        shutil.rmtree(trash, ignore_errors=True)
        shutil.rmtree(model.rename(trash))

    def update_adapter(self, cycle: int, update: int) -> Path:
        return self.path / f"cycle_{cycle}_update_{update}"

    def locate(self, checkpoint: Checkpoint) -> Path:
        cycle, update, percent = checkpoint
        model = self.path / f"cycle_{cycle}_at_{update}" if update else self.final(cycle)
        return model.with_name(f"scaled_{percent}_of_{model.name}") if percent < 100 else model

    @property
    def best(self) -> Checkpoint:
        """The checkpoint that `final_model` links to."""
        return get_best(self.statistics)

    def evaluation_rows(self, checkpoint: Checkpoint) -> list[RowFile]:
        """The files of a checkpoint's held-out samples and verdicts."""
        return self.checkpoint_rows(EVALUATION_FILES, checkpoint)

    def validation_rows(self, checkpoint: Checkpoint) -> list[RowFile]:
        return self.checkpoint_rows(VALIDATION_FILES, checkpoint)

    def checkpoint_rows(self, kind: RolloutFiles, checkpoint: Checkpoint) -> list[RowFile]:
        """The files of a checkpoint's samples and verdicts in one stage."""
        suffix = f"_at_{checkpoint.update}" if checkpoint.update else ""
        suffix += f"_scaled_{checkpoint.percent}" if checkpoint.percent < 100 else ""
        return [self.rows(checkpoint.cycle, name + suffix) for name in kind]

    def list_models(self) -> list[Path]:
        """Return the model folder of each cycle that has one, in order. A deadline may have ended the last early."""
        mid_cycle = sorted(self.path.glob("cycle_*_at_*/"), key=lambda folder: int(folder.name.split("_")[-1]))
        # Later entries win, so a cycle's final model replaces its mid-cycle checkpoints.
        latest = {int(folder.name.split("_")[1]): folder for folder in (*mid_cycle, *self.path.glob("cycle_*_final"))}
        return [latest[cycle] for cycle in sorted(latest)]

    @property
    def complete_cycles(self) -> set[int]:
        return find_complete_cycles(self.statistics)

    @property
    def is_mid_cycle(self) -> bool:
        """Whether the run has opened a cycle that it has not completed."""
        complete = max(self.complete_cycles, default=-1)
        is_in_first_evaluation = complete < 0 and bool(self.statistics["cycles"])
        return self.has_begun(complete + 1) or is_in_first_evaluation

    @property
    def is_unfinished(self) -> bool:
        """Whether the same command has work left: a cycle, or the test of the selected model."""
        return 1 not in self.complete_cycles or self.is_mid_cycle or self.statistics["run"]["is_open"]

    def scaled_adapter(self, cycle: int, whole: Path) -> Path:
        """The folder for an adapter's scaled copy, used for exploration. It is removed with the updates' adapters."""
        return self.path / f"cycle_{cycle}_update_scaled_{whole.name}"

    def read_updates(self, cycles: Iterable[int]) -> list[UpdateEntry]:
        return [cast(UpdateEntry, row) for cycle in cycles for row in self.rows(cycle, "updates").read()]

    def remove_update_adapters(self, cycle: int) -> None:
        for folder in self.path.glob(f"cycle_{cycle}_update_*"):
            shutil.rmtree(folder)

    def link(self, name: str, target: Path) -> None:
        """Point `name` at a folder: a relative link inside the run folder, an absolute one outside."""
        temp_link = self.path / f".{name}.link"
        temp_link.unlink(missing_ok=True)
        is_inside = target.parent == self.path
        temp_link.symlink_to(target.name if is_inside else target.absolute(), target_is_directory=True)

        current = self.path / name
        if current.is_dir() and not current.is_symlink():
            # `open` has accepted it as a copy of a checkpoint, but it may have changed since.
            backup = current.with_name(f"{name}.before-{time.strftime('%Y%m%d-%H%M%S')}")
            current.rename(backup)
            log.warning("%s was a folder, not the run's link; it is now %s", current, backup)
        temp_link.replace(current)

    def unlink(self, name: str) -> None:
        """Remove a symlink that `link` created, if it exists."""
        if (self.path / name).is_symlink():
            (self.path / name).unlink()
