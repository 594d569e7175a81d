"""The names that each command writes in its output folder, and how to tell that a folder is that command's.

A command replaces and removes entries under these names only. To write something new into a folder, add its name to
the folder's layout here: it is then protected in a user's folder, and `--fresh` moves it with the rest.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

from haloforge import migrations
from haloforge.core.ownership import has_content, is_json_with
from haloforge.migrations.format import Format

LOCK_FILE = ".lock"
EARLIER_REWARDS_FOLDER = "earlier_rewards"
_LOCK_TEXT = re.compile(rb"pid \d+ on \S+")
_TEMPORARY_NAME_PATTERNS = ("{}.part", ".{}.part", ".{}.old", ".{}.link", ".{}.spare", "..{}.spare.part")
"""Patterns for the temporary and backup names of an entry, used while it is written or replaced."""


@dataclass(frozen=True)
class Layout:
    """The entries of one kind of output folder."""

    command: str
    record: str
    """A JSON file that only this command writes. It appears once the command has accepted its settings."""
    record_key: str
    """A key that the record has had in every release."""
    first_file: str
    """A file that is created with the lock. Until the record exists, these two show which command owns the folder."""
    names: tuple[str, ...]
    """All other entries, as shell patterns."""
    format: Format | None = None
    """The format that the record's number stands for, if the folder stores settings."""

    def owns(self, folder: Path) -> bool:
        """Whether the folder belongs to this command, in any release."""
        if self.has_record(folder):
            return True
        if any(layout.has_record(folder) for layout in LAYOUTS):
            return False
        has_begun = (folder / self.first_file).exists() or (folder / self.record).exists()
        return has_begun and _is_our_lock(folder / LOCK_FILE)

    def has_record(self, folder: Path) -> bool:
        return is_json_with(folder / self.record, self.record_key)

    def list_entries(self, folder: Path) -> list[Path]:
        """List what the folder has under this layout's names, whoever wrote it."""
        if not folder.is_dir():
            return []
        names = (LOCK_FILE, self.record, self.first_file, *self.names)
        patterns = [form.format(name) for name in names for form in ("{}", *_TEMPORARY_NAME_PATTERNS)]
        return sorted(path for path in folder.iterdir() if any(fnmatchcase(path.name, name) for name in patterns))

    def list_foreign_entries(self, folder: Path) -> list[Path]:
        """List the entries that this command would replace although it did not write them."""
        if self.owns(folder):
            return []
        return [path for path in self.list_entries(folder) if has_content(path) and not _is_leftover(path)]


_TRAINING_NAMES = (
    "resolved_config.yaml",
    "versions.json",
    "task_history.json",
    "metrics.jsonl",
    "logs",
    "final_model",
    "tracker_*.json",
)

RAFT = Layout(
    command="raft train",
    record="raft_statistics.json",
    record_key="schema",
    first_file="raft.log",
    names=(
        *_TRAINING_NAMES,
        "cycle_[0-9]*",
        "scaled_[0-9]*",
        EARLIER_REWARDS_FOLDER,
        "docs_sections.jsonl",
        "forecast.json",
        "progress.json",
        "stored_tasks.jsonl",
        "task_excerpts.jsonl",
        "random",  # the adapter with which the weight sync is checked
        ".removed",
    ),
    format=migrations.RUN,
)
SFT = Layout(
    command="sft train",
    record="sft_statistics.json",
    record_key="schema",
    first_file="sft.log",
    names=(*_TRAINING_NAMES, "checkpoint-[0-9]*", "stored_tasks.jsonl", "own_answers*.jsonl"),
    format=migrations.SFT,
)
BENCHMARK_SAMPLES = Layout(
    command="benchmark",
    record="identity.json",
    record_key="tasks",
    first_file="progress.json",
    names=(
        "samples.jsonl",
        "verified.jsonl",
        "blank_samples.jsonl",
        "blank_verified.jsonl",
        "requests.jsonl",
        "stored_tasks.jsonl",
        EARLIER_REWARDS_FOLDER,
    ),
)
LAYOUTS = (RAFT, SFT, BENCHMARK_SAMPLES)


def find_owner(folder: Path) -> Layout | None:
    return next((layout for layout in LAYOUTS if layout.owns(folder)), None)


def _is_our_lock(file: Path) -> bool:
    return file.is_file() and _LOCK_TEXT.fullmatch(file.read_bytes()) is not None


def _is_leftover(path: Path) -> bool:
    """Whether this is a hidden file of ours, such as `rm -r FOLDER/*` leaves behind."""
    return _is_our_lock(path) if path.name == LOCK_FILE else path.name.startswith(".")
