"""Polls a run folder, which may not exist yet, be moved aside, or be half copied."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any

import yaml

from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.launch import format_command
from haloforge.core.secrecy import hide_secrets, note_secrets
from haloforge.page.failures import describe_failures
from haloforge.page.following import Stamp, read_stamp
from haloforge.page.samples import MAX_SAMPLES, SampleIndex
from haloforge.page.summary import summarise_run
from haloforge.page.tasks import TaskIndex
from haloforge.progress.listeners import PROGRESS_FILE
from haloforge.run.folders.output import CONFIG_FILE
from haloforge.run.folders.run import STATISTICS_FILE, RunFolder, VerdictsName
from haloforge.run.folders.statistics import get_best, make_statistics
from haloforge.run.folders.stopping import can_stop_here, find_driver, format_stop_command
from haloforge.run.folders.task_excerpts import EXCERPTS_FILE
from haloforge.run.reports.likeness import select_test_settings
from haloforge.run.reports.report import explain_dead_end
from haloforge.run.reports.status import RunStatus, is_run_folder, read_status

MAX_RUNS = 8
"""The most runs on one page, where each is compared with every other."""
MAX_WARNINGS = 10


@dataclass(frozen=True)
class Now:
    """What a run does at this moment, in the words of `haloforge status`. static/now.js shows it."""

    state: str
    """The state from `haloforge status`, or `waiting` or `unreadable`."""
    headline: str
    lines: list[str] = field(default_factory=list)
    share: float = 0.0
    """How much of the stage is done."""
    warnings: list[str] = field(default_factory=list)
    """The run's warnings, newest first."""
    can_stop: bool = False
    command: tuple[str, str] | None = None
    """A suggested command, as (purpose, command line)."""


_WAITING = Now("waiting", "the run has not begun yet")


class WatchedRun:
    """The state of a run folder at the last `refresh`. Not thread-safe."""

    def __init__(self, folder: Path, name: str) -> None:
        self.folder = folder
        self.name = name
        self.reading = 0
        """How often the folder was read from the beginning. Sample and task numbers are valid within one reading."""
        self.edition = 0
        """A version number that increases whenever `summary` is rebuilt."""
        self._now = _WAITING
        self._excerpts: Stamp = None
        self._is_read = False
        self._damage: dict[VerdictsName, str] = {}
        self._start_over(RunFolder(folder))

    @property
    def indexes(self) -> dict[str, SampleIndex | TaskIndex]:
        return {"tasks": self.samples.tasks, "samples": self.samples}

    @property
    def has_unread(self) -> bool:
        return self._now.state != "unreadable" and self.samples.has_unread

    def refresh(self, samples: int = 0) -> None:
        """Check the folder for changes, and read until `samples` samples are known."""
        try:
            excerpts = read_stamp(self.folder / EXCERPTS_FILE)
            if not self._is_read or excerpts != self._excerpts or not self.samples.look_for_changes():
                run = RunFolder.read(self.folder)
                self._start_over(run)
                self.samples.tasks.read_excerpts(run.files)
                self.samples.look_for_changes()
                self._excerpts = excerpts
                self._is_read = True
            self._now = describe_status(self._read_status()) if is_run_folder(self.folder) else _WAITING
            self.samples.read_until(samples)
            self._damage = self.samples.find_damage(self.statistics)
        except (OSError, ValueError, LookupError, TypeError, AttributeError, yaml.YAMLError, BadInput) as e:
            reason = f"{type(e).__name__}: {e}"
            self._now = Now("unreadable", f"a file in {paths.format_path(self.folder)} cannot be read ({reason})")

    def describe_now(self) -> dict[str, Any]:
        now = asdict(self._now)
        now["warnings"][:0] = [f"{damage}, so answers are missing here" for damage in self._damage.values()]
        if self.samples.is_full:
            now["warnings"].insert(0, f"the page stops reading at {MAX_SAMPLES:,} samples; the folder has all")
        return {**now, "reopen": format_command("haloforge", "ui", self.folder)}

    def describe_failures(self) -> list[dict[str, Any]]:
        tally = self.samples.failures
        sets = tally.list_sets(self.statistics, self._damage)
        return [describe_failures(self.folder, failures, tally, get_best(self.statistics)) for failures in sets]

    def format_sentence(self) -> str:
        finding = self.summary["finding"]
        return hide_secrets(f"{finding['word']}: {finding['reason']} {self.name}: {self._now.headline}.")

    def _start_over(self, run: RunFolder) -> None:
        self.reading += 1
        self.edition += 1
        self.samples = SampleIndex(run.files)
        self.statistics = make_statistics()
        self.summary = summarise_run(self.statistics, {}, self.samples)
        self.test_settings: dict[str, Any] = {}
        self._damage = {}
        self._status: RunStatus | None = None
        self._last_stamps: object = None

    def _read_status(self) -> RunStatus:
        """Read the status. Statistics and settings are reread only if changed; progress.json changes all the time."""
        driver = find_driver(self.folder)
        stamps = [driver, *(read_stamp(self.folder / name) for name in (STATISTICS_FILE, CONFIG_FILE))]
        held_out_stamps = self.samples.get_held_out_stamps(self.summary["measured"])
        if self._status is None or self._last_stamps != (stamps, held_out_stamps):
            self._status = read_status(self.folder, count_rows=False)
            self.statistics = statistics = self._status.statistics
            config = RunFolder(self.folder).read_config() or {}
            note_secrets(config)  # a secret that is not sealed may also be in the run's warnings
            self.test_settings = select_test_settings(config)
            self.summary = summarise_run(statistics, config, self.samples)
            self.edition += 1
            self._last_stamps = (stamps, self.samples.get_held_out_stamps(self.summary["measured"]))

        status = self._status
        with suppress(FileNotFoundError):
            status = replace(status, progress=json.loads((self.folder / PROGRESS_FILE).read_bytes()))
        return replace(status, state="running", holder=driver) if driver else status


def watch_runs(folders: Sequence[Path]) -> list[WatchedRun]:
    """Watch the runs, named by folder, or by path if names clash. Raises BadInput if there are too many."""
    if len(folders) > MAX_RUNS:
        raise BadInput(f"{len(folders)} runs are named, and one page shows up to {MAX_RUNS}")
    are_distinct = len({folder.name for folder in folders}) == len(folders)
    return [WatchedRun(folder, folder.name if are_distinct else paths.format_path(folder)) for folder in folders]


def describe_status(status: RunStatus) -> Now:
    description = status.describe()
    lines = status.progress_lines
    stage = status.stage
    share = stage["done"] / stage["total"] if stage and stage["total"] else 0.0
    facts = {
        "machines": ", ".join(description["machines"]),
        "dashboard": description["dashboard"],
        "model": description["model"],
    }
    lines.append(" · ".join(f"{name}: {value}" for name, value in facts.items() if value))

    warnings = description["warnings"][::-1]
    if len(warnings) > MAX_WARNINGS:
        warnings[MAX_WARNINGS:] = [f"{len(warnings) - MAX_WARNINGS} earlier warnings are in {description['log']}"]
    can_stop = can_stop_here(status.folder)
    return Now(
        status.state,
        status.headline,
        lines=[line for line in lines if line],
        share=share,
        warnings=warnings,
        can_stop=can_stop,
        command=_suggest(status),
    )


def _suggest(status: RunStatus) -> tuple[str, str] | None:
    stop_command = format_stop_command(status.holder) if status.holder else None
    if stop_command:
        return "To stop it", stop_command
    if status.state == "stopped" and not explain_dead_end(status.statistics, status.state):
        return "To continue", status.format_continuation()
    return None
