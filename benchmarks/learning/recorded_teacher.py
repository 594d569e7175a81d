"""Serves a teacher's recorded replies as an OpenAI-compatible API, so that `data generate` can be repeated.

`python -m benchmarks.learning.recorded_teacher REPLIES.jsonl PORT`. A request without a recorded reply gets an empty
one, and is appended to unanswered.jsonl in the working directory.
"""

from __future__ import annotations

import hashlib
import json
import os
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

from haloforge.core.files import RowFile

MODEL = "recorded"


def make_server(replies_file: Path, port: int, unanswered: Path) -> HTTPServer:
    replies = {row["request"]: row["reply"] for row in RowFile(replies_file).read()}

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self._send({"data": [{"id": MODEL}]})

        def do_POST(self) -> None:
            messages = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["messages"]
            request = hashlib.sha256(messages[-1]["content"].encode()).hexdigest()[:12]
            if request not in replies:
                with unanswered.open("a", encoding="utf-8") as file:
                    print(json.dumps({"request": request, "messages": messages}), file=file)

            message = {"role": "assistant", "content": replies.get(request, "")}
            self._send({"model": MODEL, "choices": [{"index": 0, "message": message, "finish_reason": "stop"}]})

        def _send(self, body: dict[str, Any]) -> None:
            content = json.dumps(body).encode()
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(content)))
            self.end_headers()
            self.wfile.write(content)

        def log_message(self, format: str, *args: Any) -> None:
            """Print no line for each request."""

    return HTTPServer(("127.0.0.1", port), Handler)


@contextmanager
def serve_in_background(replies_file: Path) -> Iterator[str]:
    """Yield the address of a server on a free port. It keeps no record of unanswered requests."""
    with make_server(replies_file, port=0, unanswered=Path(os.devnull)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/v1"
        finally:
            server.shutdown()


if __name__ == "__main__":
    make_server(Path(sys.argv[1]), int(sys.argv[2]), Path("unanswered.jsonl")).serve_forever()
