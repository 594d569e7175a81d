"""Writes mined tasks row by row, with the stored project and a progress file beside them."""

from __future__ import annotations

import os
import shutil
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from haloforge import migrations
from haloforge.core.errors import BadInput
from haloforge.core.files import FileLock, LockHeld, RowFile, format_json_line, stop_on_write_error, write_text
from haloforge.core.ownership import has_only_rows, require_own_file
from haloforge.core.records import Task
from haloforge.data.mining.trials import Refusal
from haloforge.data.reasons import Reasons
from haloforge.judge.api.importers import rebase_project
from haloforge.judge.api.projects import Project, read_project, write_project
from haloforge.judge.api.tasks import Row, format_prompt_row
from haloforge.migrations.mining import has_project_in_row

PROGRESS_FILE = "progress.jsonl"
"""Its first row names the format, the stored project, the kinds and the order (`easy`; None fits both). Each further
row records the progress of one batch."""


class Output:
    """The task file and its project folder.

    Raises BadInput if mining did not write them, or if another command is writing them.
    """

    def __init__(self, file: Path, wanted_kinds: Sequence[str], is_easy: bool) -> None:
        self.wanted_kinds = list(wanted_kinds)
        self._is_easy = is_easy
        self.folder = file.with_name(f"{file.stem}.project")
        self.stored = ""
        """The path of the stored project."""
        self.ids: set[str] = set()
        self.kinds: Counter[str] = Counter()
        self.functions: set[tuple[str, str]] = set()
        self.done: dict[str, Row] = {}
        """The latest progress row of each batch."""
        self._tasks = RowFile(file)
        self._progress = RowFile(self.folder / PROGRESS_FILE)
        require_own_file(file, lambda tasks: has_only_rows(tasks, _is_mined))
        require_own_file(self._progress.path, lambda progress: has_only_rows(progress, _is_progress))

        with stop_on_write_error(self.folder):
            self.folder.mkdir(parents=True, exist_ok=True)
        try:
            self._lock = FileLock(self.folder / "lock")
        except LockHeld as e:
            raise BadInput(f"{e} is mining into {file}; wait for it, or choose another --output") from e
        try:
            self._migrate_progress()
        except BaseException:
            self._lock.close()
            raise

    def _migrate_progress(self) -> None:
        if rows := list(self._progress.read()):
            stored = rows[0] | {"batches": rows[1:]}
            header = migrations.MINING.upgrade(stored, self._progress.path)
            if header != stored:
                batches = header.pop("batches")
                with stop_on_write_error(self._progress.path):
                    write_text(self._progress.path, "".join(map(format_json_line, [header, *batches])))

    def find_recorded(self, request: str) -> Project | None:
        """Return the project as an earlier command stored it, if files, environment and options were the same."""
        header = next(self._progress.read(), {})
        if header.get("request") != request or not (self.folder / header["stored"]).exists():
            return None
        self.stored = str(self.folder / header["stored"])
        return read_project(self.stored)

    @contextmanager
    def open_journal(self, request: str) -> Iterator[RowFile]:
        """Open the recording's journal, which lets an interrupted recording resume.

        It is deleted on success, and also after BadInput, because the user must then change the project.
        """
        journal = RowFile(self.folder / f"{request}.recording.jsonl")
        for other in set(self.folder.glob("*.recording.jsonl")) - {journal.path}:
            other.unlink()
        try:
            with closing(journal):
                yield journal
        except BadInput:
            journal.path.unlink(missing_ok=True)
            raise
        journal.path.unlink(missing_ok=True)

    def resume(self, limit: int | None) -> None:
        """Resume with the existing tasks, or restart if some are missing, there are too many, or the options differ."""
        header, *batches = self._progress.read()
        has_same_kinds = header["kinds"] == self.wanted_kinds
        has_same_order = not limit or header["easy"] in (None, self._is_easy)
        is_compatible = has_same_kinds and has_same_order
        for row in self._tasks.read():
            place = row.get("place") or {}
            is_compatible &= str(place.get("project")).endswith(header["stored"])
            if is_compatible:
                self._count(row)

        self.done = {row["batch"]: row for row in batches}
        recorded_count = max((row["tasks"] for row in batches), default=0)
        lacks_tasks = len(self.ids) < recorded_count
        exceeds_limit = limit and len(self.ids) > limit
        if not is_compatible or lacks_tasks or exceeds_limit:
            self._begin(header)

    def store(self, project: Project) -> None:
        """Store the project and restart with it. Earlier projects are kept, since other task files may name them."""
        self.stored = str(write_project(project, self.folder))
        self._begin({"request": project.notes["request"], "stored": os.path.basename(self.stored)})

    def _begin(self, header: Row) -> None:
        self.ids = set()
        self.kinds = Counter()
        self.functions = set()
        self.done = {}
        for file in (self._tasks, self._progress):
            file.path.unlink(missing_ok=True)
        self._progress.append(migrations.MINING.stamp({**header, "kinds": self.wanted_kinds, "easy": self._is_easy}))

    def add_task(self, task: Task) -> None:
        row = rebase_project(format_prompt_row(task), Path(), self._tasks.path)
        self._tasks.append(row)
        self._count(row)

    def _count(self, row: Row) -> None:
        self.ids.add(row["id"])
        self.kinds[row["category"]] += 1
        self.functions.add((row["place"]["path"], row["place"]["function"]))

    def get_last_round(self, batch: str) -> int:
        """Return the last round that a batch has finished, or -1."""
        return int(self.done[batch]["round"]) if batch in self.done else -1

    def get_refused(self, batch: str) -> set[str]:
        return set(self.done[batch]["refused"]) if batch in self.done else set()

    def end_batch(self, batch: str, last_round: int, refusals: Iterable[Refusal]) -> None:
        """Record how far a batch has come, and add the refusals to those of its earlier rounds."""
        refused = self.get_refused(batch)
        reasons = read_reasons(self.done[batch]) if refused else Reasons()
        for refusal in refusals:
            if refusal.id not in refused:
                refused.add(refusal.id)
                reasons.add(refusal.reason, refusal.where)

        row = {
            "batch": batch,
            "round": last_round,
            "refused": sorted(refused),
            "tasks": len(self.ids),
            "counts": reasons.counts,
            "first": reasons.first,
        }
        self._progress.append(row)
        self.done[batch] = row

    def list_left_out(self) -> Reasons:
        left_out = Reasons()
        for row in self.done.values():
            left_out.counts += Counter(row["counts"])
            for reason, where in row["first"].items():
                left_out.first.setdefault(reason, where)
        return left_out

    def close(self) -> None:
        self._tasks.close()
        self._progress.close()
        self._lock.close()
        if not self.stored and os.listdir(self.folder) == ["lock"]:
            shutil.rmtree(self.folder)


def _is_mined(row: Row) -> bool:
    return row.keys() >= {"source", "place"} or has_project_in_row(row)


def _is_progress(row: Row) -> bool:
    return "stored" in row or "batch" in row


def read_reasons(stored: Mapping[str, Any]) -> Reasons:
    return Reasons(Counter(stored["counts"]), stored["first"])
