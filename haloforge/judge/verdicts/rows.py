"""`verified.jsonl`: a row per answer, appended as verdicts arrive, and resumed by the same command.

Beside it lies `verified.jsonl.from.json`, which says what the rows were made from; a command that writes locks it.

What decided a verdict (a reference's time limit, the compiler, a chain's stages) is in its row, under `metadata`, so
that the documented fields stay the only ones at the top level.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from haloforge.core.differences import list_differences
from haloforge.core.errors import BadInput
from haloforge.core.files import FileLock, LockHeld, RowFile, name_this_process, read_whole_lines, replace_file
from haloforge.core.long_numbers import from_json, to_json
from haloforge.core.records import INFRA_ERROR, VerifyResult
from haloforge.core.sealing import seal_secrets
from haloforge.judge.verifiers.base import make_json_values

VERDICT_FIELDS = (
    "id", "status", "reward", "success", "details", "error", "passed", "total", "cpu_s", "wall_s", "level", "trust",
    "cached",
)  # fmt: skip


def make_result_row(id: str, result: VerifyResult) -> dict[str, Any]:
    """Return a verdict as a row, with its `metadata` (language, compiler, limits and so on) if it has any."""
    row = {"id": id, **{name: getattr(result, name) for name in VERDICT_FIELDS[1:]}}
    return row | ({"metadata": make_json_values(result.metadata)} if result.metadata else {})


def format_ascii_line(row: Mapping[str, Any]) -> str:
    """Format a row as ASCII JSON, so program output cannot control a terminal, nor invalid Unicode break the file."""
    return to_json(row) + "\n"


class VerdictRows(RowFile):
    """The output file of one command; use it with `with`."""

    def __init__(self, path: Path, made_from: Mapping[str, Any]) -> None:
        """
        Args:
            made_from: everything that determines the verdicts, as JSON: answers, verifier and its settings.
        """
        super().__init__(path, format_ascii_line)
        self.note = path.with_name(f"{path.name}.from.json")
        self.done: dict[str, dict[str, Any]] = {}
        """id → row of the answers that have a verdict already."""
        self._made_from = seal_secrets(made_from)
        self._lock: FileLock | None = None

    def __enter__(self) -> VerdictRows:
        """Lock the file and load its rows. Those with `infra_error` are dropped, so that they are judged again.

        Raises:
            BadInput: another command writes it, it was made from something else, or it cannot be written.
        """
        if self.path.is_dir():
            raise BadInput(f"the output {self.path} is a folder; expected a file: choose another --output")
        if self.path.exists() and not self.path.is_file():
            raise BadInput(
                f"the output {self.path} is not a regular file; choose another, or leave --output out to print the rows"
            )
        try:
            self.path.parent.mkdir(parents=True, exist_ok=True)
            begun = self.path.exists() and self.path.stat().st_size > 0
            if begun and not self.note.exists():
                raise BadInput(f"{self.path} was not written by this command; choose another --output, or move it away")
            self._lock = self._hold()
            if begun:
                self._check_same(self._lock.read())
            note = {"schema": 1, "written_by": name_this_process(), "made_from": self._made_from}
            self._lock.write(json.dumps(note, indent=1) + "\n")
            if begun:
                self._take_over()
            self.open()
        except OSError as e:
            self.__exit__()
            raise BadInput(f"cannot write the output {self.path}: {e.strerror}; choose another --output") from e
        except BadInput:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        with contextlib.suppress(OSError):
            self.close()
        if self._lock is not None:
            self._lock.close()
            self._lock = None

    def _hold(self) -> FileLock:
        try:
            return FileLock(self.note)
        except LockHeld as lock:
            holder = "another process"
            with contextlib.suppress(ValueError, KeyError, TypeError):
                holder = json.loads(str(lock))["written_by"]
            raise BadInput(f"{self.path} is being written by {holder}; wait, or choose another --output") from None

    def _check_same(self, description: str) -> None:
        try:
            before = json.loads(description)["made_from"]
        except (ValueError, KeyError, TypeError):
            raise BadInput(
                f"cannot read {self.note}, which says what {self.path} was made from; move both away, or choose "
                "another --output"
            ) from None
        if changed := list_differences(seal_secrets(before), self._made_from):
            raise BadInput(
                f"{self.path} was made from something else:\n  " + "\n  ".join(changed) + "\n"
                "  choose another --output, delete it to start again, or use the input and settings it was made with"
            )

    def _take_over(self) -> None:
        """Load the existing rows. Foreign lines are refused; only an incomplete last line is dropped."""
        lost = False
        for number, line in enumerate(read_whole_lines(self.path), start=1):
            try:
                row = from_json(line)
                known = row["id"] in self.done
                lost |= row["status"] == INFRA_ERROR
            except (ValueError, KeyError, TypeError):
                raise BadInput(
                    f"{self.path}, line {number} was not written by this command; choose another --output, or "
                    "move the file away"
                ) from None
            if not known and row["status"] != INFRA_ERROR:
                self.done[row["id"]] = row
        if lost:
            with replace_file(self.path) as file:
                file.writelines(map(format_ascii_line, self.done.values()))
