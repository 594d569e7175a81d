"""`verified.jsonl`: one row per answer, appended as verdicts arrive. Running the same command again resumes it.

The sidecar file `verified.jsonl.from.json` has the record of what the rows depend on, and is locked by the command that
writes. If that has changed, the rows are moved aside, and all answers are judged again.

Details behind a verdict (a reference's time limit, the compiler, a chain's stages) go under the row's `metadata`, so
that the documented fields stay the only ones at the top level.
"""

from __future__ import annotations

import contextlib
import json
import logging
from pathlib import Path
from typing import Any

from haloforge import migrations
from haloforge.core.errors import BadInput
from haloforge.core.escapes import format_json
from haloforge.core.files import (
    FileLock,
    LockHeld,
    RowFile,
    format_json_line,
    name_this_process,
    read_whole_lines,
    replace_file,
)
from haloforge.core.ownership import choose_backup_path
from haloforge.core.records import INFRA_ERROR, VerifyResult
from haloforge.judge.provenance import Changes, Provenance
from haloforge.judge.provenance.watching import record_data_files
from haloforge.judge.verifiers.base import make_json_values

log = logging.getLogger("haloforge")

VERDICT_FIELDS = (
    "id", "status", "reward", "success", "details", "error", "passed", "total", "cpu_s", "wall_s", "level", "trust",
    "cached",
)  # fmt: skip


def make_result_row(id: str, result: VerifyResult) -> dict[str, Any]:
    """Return a verdict as a row, with its `metadata` (language, compiler, limits and so on) if it has any."""
    row = {"id": id, **{name: getattr(result, name) for name in VERDICT_FIELDS[1:]}}
    return row | ({"metadata": make_json_values(result.metadata)} if result.metadata else {})


class VerdictRows(RowFile):
    """The output file of one command; use it with `with`."""

    def __init__(self, path: Path, provenance: Provenance) -> None:
        super().__init__(path)
        self.note = path.with_name(f"{path.name}.from.json")
        self.done: dict[str, dict[str, Any]] = {}
        """id → row of the answers that have a verdict already."""
        self._provenance = provenance
        self._lock: FileLock | None = None
        self._recording = contextlib.ExitStack()

    def __enter__(self) -> VerdictRows:
        """Lock the file and load its rows. Those with `infra_error` are dropped, so that they are judged again.

        Raises:
            BadInput: another command writes it, no such command has written it, or it cannot be written.
        """
        if self.path.is_dir():
            raise BadInput(f"the output {self.path} is a folder; expected a file: choose another --output")
        if self.path.exists() and not self.path.is_file():
            raise BadInput(
                f"the output {self.path} is not a regular file; choose another, or leave --output out to print the rows"
            )

        try:
            self.path.parent.mkdir(parents=True, exist_ok=True)
            has_rows = self.path.exists() and self.path.stat().st_size > 0
            if has_rows and not self.note.exists():
                raise BadInput(f"{self.path} was not written by this command; choose another --output, or move it away")

            self._lock = self._hold()
            if has_rows:
                self._keep_valid_rows(self._read_note(self._lock.read()))
            self._save_note()
            self.open()
        except OSError as e:
            self.__exit__()
            raise BadInput(f"cannot write the output {self.path}: {e.strerror}; choose another --output") from e
        except BadInput:
            self.__exit__()
            raise

        self._recording.enter_context(record_data_files(self._provenance.data_files, self._save_note))
        return self

    def __exit__(self, *_: object) -> None:
        with contextlib.suppress(OSError), self._recording:
            self.close()
        if self._lock is not None:
            self._lock.close()
            self._lock = None

    def _save_note(self) -> None:
        assert self._lock is not None
        note = migrations.VERDICTS.stamp({"written_by": name_this_process(), "made_from": self._provenance.to_json()})
        self._lock.write(format_json(note, indent=1) + "\n")

    def _hold(self) -> FileLock:
        try:
            return FileLock(self.note)
        except LockHeld as lock:
            holder = "another process"
            with contextlib.suppress(ValueError, KeyError, TypeError):
                holder = json.loads(str(lock))["written_by"]
            raise BadInput(f"{self.path} is being written by {holder}; wait, or choose another --output") from None

    def _read_note(self, text: str) -> Provenance:
        """Return the record of the stored rows."""
        try:
            note = migrations.VERDICTS.upgrade(json.loads(text), self.note)
            return Provenance.from_json(note["made_from"])
        except (ValueError, KeyError, TypeError, AttributeError):
            raise BadInput(
                f"cannot read {self.note}, which says what {self.path} was made from; move both away, or choose "
                "another --output"
            ) from None

    def _keep_valid_rows(self, stored: Provenance) -> None:
        changes = stored.find_changes(self._provenance)
        if not changes:
            self._provenance = stored  # it knows the data files
            return self._load_rows()

        if "judge" in changes:  # another judge may digest the other parts in another way, so they tell nothing
            changes = Changes({"judge": []})
        backup = choose_backup_path(self.path)
        self.path.rename(backup)
        log.warning("%s, so all answers are judged again; the earlier verdicts are in %s", changes.describe(), backup)

    def _load_rows(self) -> None:
        """Load the existing rows. A line that is not a verdict is an error; only an incomplete last line is dropped."""
        has_lost_verdicts = False
        for number, line in enumerate(read_whole_lines(self.path), start=1):
            try:
                row = json.loads(line)
                is_duplicate = row["id"] in self.done
                has_lost_verdicts |= row["status"] == INFRA_ERROR
            except (ValueError, KeyError, TypeError):
                raise BadInput(
                    f"{self.path}, line {number} was not written by this command; choose another --output, or "
                    "move the file away"
                ) from None
            if not is_duplicate and row["status"] != INFRA_ERROR:
                self.done[row["id"]] = row

        if has_lost_verdicts:
            with replace_file(self.path) as file:
                file.writelines(map(format_json_line, self.done.values()))
