"""The three files of a generation: the teacher's replies, the kept tasks, and the rejected ones.

A reply is stored before any of its tasks is checked, so none is paid for twice.
"""

from __future__ import annotations

from pathlib import Path

from haloforge import migrations
from haloforge.core.files import RowFile
from haloforge.core.ownership import has_rows_with, require_own_file
from haloforge.data.generating.rejections import Rejections
from haloforge.judge.api.tasks import Row
from haloforge.model.server.replies import Reply


class Store:
    def __init__(self, output: Path) -> None:
        """Read what earlier commands have stored. Raises BadInput if one of the files is not ours."""
        self._kept_file = RowFile(output)
        self._rejected_file = Rejections(output)
        self._replies_file = RowFile(output.with_name(f"{output.stem}.replies.jsonl"))
        require_own_file(self._kept_file.path, lambda file: has_rows_with(file, "wish", "prompt"))
        require_own_file(self._rejected_file.path, lambda file: has_rows_with(file, "wish", "reply"))
        require_own_file(self._replies_file.path, lambda file: has_rows_with(file, "request", "reply"))

        replies = (migrations.REPLY.upgrade(row, self._replies_file.path) for row in self._replies_file.read())
        self.replies = {row["request"]: row for row in replies}
        """By the id of the question."""
        self.kept = {row["wish"]: row for row in self._kept_file.read()}
        self.kept_before = len(self.kept)
        self.reasons = {row["wish"]: row["reason"] for row in self._rejected_file.read()}
        """Why each other task was not kept."""

    def add_reply(self, request: str, reply: Reply, teacher: str) -> None:
        self.replies[request] = {"request": request, "teacher": teacher, "reply": reply.text, "error": reply.error}
        self._replies_file.append(migrations.REPLY.stamp(self.replies[request]))

    def keep(self, row: Row) -> None:
        self.kept[row["wish"]] = row
        self._kept_file.append(row)

    def reject(self, wish: str, reason: str, text: str) -> None:
        self.reasons[wish] = reason
        self._rejected_file.append({"wish": wish, "reason": reason, "reply": text})

    def close(self) -> None:
        for file in (self._kept_file, self._rejected_file, self._replies_file):
            file.close()
