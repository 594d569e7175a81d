"""The page's HTTP server, on loopback. Anyone with its address can read the runs, stop them, and have programs run.

The token in the address keeps out other users of the machine. Host and Origin are checked to keep out other sites that
are open in the same browser. Any port is accepted in them, because `ssh -L` may forward from another one.
"""

from __future__ import annotations

import json
import re
import secrets
from contextlib import suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from typing import Any

from haloforge.core.errors import HaloforgeError
from haloforge.page.calls import PageCalls

LOOPBACK = "127.0.0.1"
MAX_REQUEST_BYTES = 2**20
_LOCAL_HOST = re.compile(r"(127\.0\.0\.1|localhost|\[::1\])(:\d+)?")
_HEADERS = {
    "Cache-Control": "no-store",
    "Referrer-Policy": "same-origin",
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
}


class PageServer(ThreadingTCPServer):
    """GET /TOKEN/ is the page; POST /TOKEN/NAME is a call with JSON both ways."""

    daemon_threads = allow_reuse_address = True
    request_queue_size = 32

    def __init__(self, calls: PageCalls, port: int) -> None:
        super().__init__((LOOPBACK, port), _Handler)
        self.calls = calls
        self.port = self.server_address[1]
        self.token = secrets.token_hex(16)
        self.address = f"http://{LOOPBACK}:{self.port}/{self.token}/"


class _Handler(BaseHTTPRequestHandler):
    server: PageServer
    timeout = 60

    def handle(self) -> None:
        with suppress(ConnectionError):  # a tab was closed
            super().handle()

    def log_message(self, format: str, *args: Any) -> None:
        """Log nothing, because every request's path contains the token."""

    def do_GET(self) -> None:
        if self._admit([""]) is not None:
            self._send(HTTPStatus.OK, self.server.calls.render_page(), "text/html")

    def do_POST(self) -> None:
        calls = self.server.calls.by_name
        name = self._admit(list(calls))
        if name is None:
            return
        try:
            length = max(0, int(self.headers.get("Content-Length", 0)))
            if length > MAX_REQUEST_BYTES:
                self._refuse_size(length)
                return
            result = calls[name](**json.loads(self.rfile.read(length)))
        except (HaloforgeError, OSError) as e:
            self._send(HTTPStatus.UNPROCESSABLE_ENTITY, str(e))
        except (ValueError, TypeError, LookupError, AttributeError) as e:
            self._send(HTTPStatus.BAD_REQUEST, f"cannot answer this call of {name} ({e!r}); load the page again")
        else:
            self._send(HTTPStatus.OK, json.dumps(result, separators=(",", ":")), "application/json")

    def _admit(self, names: list[str]) -> str | None:
        """Return which of these names the request is for, or send a refusal and return None."""
        host = self.headers.get("Host", "")
        token, _, name = self.path.partition("?")[0].removeprefix("/").partition("/")
        if not _LOCAL_HOST.fullmatch(host) or self.headers.get("Origin") not in (None, f"http://{host}"):
            self._send(HTTPStatus.FORBIDDEN, f"this page answers only to itself, at {LOOPBACK} or localhost")
        elif not secrets.compare_digest(token.encode(), self.server.token.encode()):
            self._send(HTTPStatus.FORBIDDEN, "open the whole address that haloforge printed; it is new at each start")
        elif name not in names:
            self._send(HTTPStatus.NOT_FOUND, "there is nothing at this address")
        else:
            return name
        return None

    def _refuse_size(self, length: int) -> None:
        for start in range(0, length, MAX_REQUEST_BYTES):  # a browser reads no reply until it has sent the whole body
            if not self.rfile.read(min(MAX_REQUEST_BYTES, length - start)):
                break
        message = f"this has {length:,} bytes, and the page takes {MAX_REQUEST_BYTES:,}; use `haloforge verify`"
        self._send(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, message)

    def _send(self, status: HTTPStatus, text: str, kind: str = "text/plain") -> None:
        body = text.encode(errors="replace")
        self.send_response(status)
        headers = {**_HEADERS, "Content-Type": f"{kind}; charset=utf-8", "Content-Length": str(len(body))}
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)
