"""The kind `sql`."""

from __future__ import annotations

import logging
import uuid
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Any

from haloforge.core.records import Database, Task
from haloforge.judge.answers.detect import parse_language
from haloforge.judge.kinds.record import Kind, Node, Row
from haloforge.judge.tasks.strict import drop_missing, take, take_list, take_record

if TYPE_CHECKING:
    from haloforge.judge.verifiers.base import Verifier

log = logging.getLogger("haloforge")


class SqlKind(Kind):
    name = "sql"
    keys = ("database", "expected_rows")
    language = "sql"
    figures = ("lenient",)

    def read(self, row: Row, folder: Path) -> dict[str, Any]:
        database = take(row, "database", dict)
        converted = {
            "path": str(folder / take(database, "path", str)),
            "other_references": take_list(database, "other_references", str),
        }
        return {
            "database": take_record(Database, database | converted, "database"),
            "tests": take(row, "expected_rows", str, ""),
        }

    def write(self, task: Task) -> Row:
        if not task.database:
            return {}
        database = asdict(task.database) | {"other_references": list(task.database.other_references)}
        return drop_missing({"database": database, "expected_rows": task.tests or None})

    def flatten(self, task: Task, by_digest: bool) -> Row:
        row = self.write(task)
        if database := task.database:
            row["database"] = database.digest if by_digest else database.path
            if database.other_references:  # as one text, which every table format can hold
                row["other_references"] = ";\n".join(database.other_references)
        return row

    def find_verifier(self) -> type[Verifier]:
        from haloforge.judge.kinds.sql.verifier import SqlVerifier

        return SqlVerifier

    def claims(self, task: Task) -> bool:
        """A task in SQL without a database is claimed too, so that the verifier says what it lacks."""
        return task.database is not None or parse_language(task.language) == "sql"

    def find_question(self, task: Task) -> str:
        return task.text.removeprefix(task.database.schema) if task.database else task.text

    def list_files(self, task: Task) -> tuple[str, ...]:
        return (task.database.path,) if task.database else ()

    def identify_data(self, task: Task) -> str:
        return task.database.digest if task.database else ""

    async def send_data(self, task: Task, node: Node) -> str:
        from haloforge.judge.kinds.sql import databases

        database = task.database
        assert database
        snapshot = databases.find_snapshot(database.path, database.digest)
        if await node.run("find database", databases.has_snapshot, database.digest):
            return ""

        log.info("sending the database %s (%.1f MiB) to %s", database.path, snapshot.stat().st_size / 2**20, node)
        transfer = uuid.uuid4().hex
        for file, piece in node.read_pieces(snapshot.parent, databases.STORED_FILES):
            await node.run("send database", databases.receive_piece, transfer, file, piece, max_retries=0)
        await node.run("keep database", databases.finish_transfer, transfer, database.digest)
        return ""


KINDS = (SqlKind(),)
