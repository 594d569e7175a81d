"""`requests.jsonl` in a served model's samples folder: each reply's tokens and seconds, and why some were no answer."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from haloforge.benchmark.figures import Cost
from haloforge.benchmark.samples_folder import REQUESTS_FILE
from haloforge.core.files import RowFile
from haloforge.core.records import SampleRequest, VerifiedSample
from haloforge.judge.api.answers import remove_thoughts
from haloforge.model.server.client import Client
from haloforge.model.server.replies import CUT_OFF, Reply

log = logging.getLogger("haloforge")


class RequestLog:
    def __init__(self, folder: Path, client: Client, at_once: int) -> None:
        self._file = RowFile(folder / REQUESTS_FILE)
        self._client = client
        self._at_once = at_once
        self.rows = {row["id"]: row for row in self._file.read()}
        """The last row for each sample."""
        self.unanswered: dict[str, str] = {}
        """Id of a request of this command → why the server gave no answer."""

    def add(self, request: SampleRequest, reply: Reply, prefix: str = "") -> None:
        id_ = prefix + request.id
        row = {"id": id_, **self._describe_reply(reply)}
        if not reply.is_answer:
            if not self.unanswered:
                log.warning("no answer to %s: %s", request.task.id, reply.problem)
            self.unanswered[id_] = reply.problem
            row |= {"problem": reply.problem, "reply": reply.text}

        self.rows[id_] = row
        self._file.append(row)

    def close(self) -> None:
        self._file.close()

    def _describe_reply(self, reply: Reply) -> dict[str, Any]:
        """Return a reply's log row: its costs and faults, and the server's token limit and rejected parameters."""
        quirks = self._client.quirks
        row = {name: getattr(reply, name) for name in Cost._fields}
        row |= {"at_once": self._at_once, "thinks": reply.has_thought, "model": Path(reply.model).name}
        row["not_taken"] = sorted(quirks.dropped - {"system"})

        if quirks.max_tokens:
            row["most_tokens"] = quirks.max_tokens
        if reply.error == CUT_OFF and reply.has_thought and not remove_thoughts(reply.text).strip():
            row["cut_off_thinking"] = True

        optional = {"thought": reply.thought, "lacks": reply.error, "details": reply.details}
        return row | {key: value for key, value in optional.items() if value}


def summarise_requests(
    rows: Sequence[Mapping[str, Any]], verified: Sequence[VerifiedSample], at_once: int
) -> dict[str, Any]:
    """Summarise how the server handled the requests that it answered."""
    failed_ids = {answer.sample.id for answer in verified if not answer.result.success}
    unfinished = Counter(row["lacks"] for row in rows if row.get("lacks") and row["id"] in failed_ids)
    truncated_lengths = [row["tokens_out"] for row in rows if row.get("lacks") == CUT_OFF]
    server_limits = [row["most_tokens"] for row in rows if "most_tokens" in row]

    return {
        "at_once": max((row["at_once"] for row in rows), default=at_once),
        "answered_by": sorted({row["model"] for row in rows if row.get("model")}),
        "thought": sum(bool(row["thinks"]) for row in rows),
        "unfinished": dict(unfinished),
        "cut_off_thinking": sum(row.get("cut_off_thinking", False) for row in rows),
        "cut_off_at": min(truncated_lengths, default=None),
        "servers_limit": min(server_limits, default=None),
        "not_taken": sorted({name for row in rows for name in row["not_taken"]}),
    }
