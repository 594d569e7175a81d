"""A fake MCP server whose tools misbehave: `python fake_mcp_server.py [PAGES.json]`, or `serve_http` in a test.

It has no library in it, so that it starts at once and can break the protocol.
"""

from __future__ import annotations

import json
import os
import queue
import sys
import threading
import time
import uuid
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

NAMES = ("echo", "slow", "crash", "block", "noise", "variable", "select", "open", "read", "append", "give")


def describe(name, **more):
    return {"name": name, "inputSchema": {"type": "object"}, "annotations": {"readOnlyHint": True}, **more}


class FakeServer:
    def __init__(self, pages=None):
        self.pages = pages or {"first": {"tools": [describe(name) for name in NAMES]}}
        """The pages of the list of tools, by their cursors."""
        self.selected = "nothing"
        self.handle = uuid.uuid4().hex[:6]

    def reply(self, request):
        given = request.get("params") or {}
        reply = {"jsonrpc": "2.0", "id": request["id"]}
        if request["method"] == "initialize":
            about = {"name": "fake", "version": "1"}
            return reply | {"result": {"protocolVersion": "2025-06-18", "capabilities": {}, "serverInfo": about}}
        if request["method"] == "tools/list":
            return reply | {"result": self.pages[given.get("cursor", "first")]}
        if request["method"] == "tools/call":
            return reply | {"result": self.call(given["name"], given["arguments"].get("text", ""))}
        return reply | {"error": {"code": -32601, "message": "no such method"}}

    def call(self, name, text):
        if name == "give":
            return json.loads(text)
        if name == "crash":
            os._exit(1)
        time.sleep({"slow": 0.2, "block": 600}.get(name, 0))
        if name == "noise":
            print("looking it up...", flush=True)
        if name == "append":
            with open(text, "a") as file:
                print("a line", file=file)
        if name == "select":
            self.selected = text or self.selected

        texts = {"variable": os.environ.get(text, "unset"), "select": self.selected, "open": self.handle}
        is_error = name == "read" and text != self.handle
        return {"content": [{"type": "text", "text": texts.get(name, text)}], "isError": is_error}


class _Handler(BaseHTTPRequestHandler):
    def log_message(self, *_):
        pass

    def send(self, status, body=None):
        data = json.dumps(body).encode() if body else b""
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(data)))
        if status == 200:
            self.send_header("Mcp-Session-Id", self.server.session)
        self.end_headers()
        self.wfile.write(data)

    def do_DELETE(self):
        self.send(200)

    def do_GET(self):
        if self.path != "/sse":
            return self.send(405)
        self.send_response(200)
        self.send_header("Content-Type", "text/event-stream")
        self.end_headers()
        self.wfile.write(b"event: endpoint\ndata: /messages\n\n")
        for reply in iter(self.server.events.get, None):
            self.wfile.write(f"event: message\ndata: {json.dumps(reply)}\n\n".encode())

    def do_POST(self):
        server = self.server
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if status := server.refuse(request):
            return self.send(status)
        if self.path == "/sse":
            return self.send(405)
        if self.headers.get("Mcp-Session-Id", server.session) != server.session:
            return self.send(server.status_for_strangers)
        if "id" not in request:
            return self.send(202)
        if self.path == "/messages":
            server.events.put(server.fake.reply(request))
            return self.send(202)
        return self.send(200, server.fake.reply(request))


@contextmanager
def serve_http():
    """Yield a server on loopback. Its `refuse(request)` may give a status, and a new `session` forgets its clients."""
    with ThreadingHTTPServer(("127.0.0.1", 0), _Handler) as server:
        server.url = f"http://127.0.0.1:{server.server_port}"
        server.fake = FakeServer()
        server.refuse = lambda request: None
        server.session = "first"
        server.status_for_strangers = 404
        server.events = queue.Queue()
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server
        finally:
            server.events.put(None)
            server.shutdown()


def main():
    pages = None
    if sys.argv[1:]:
        with open(sys.argv[1]) as file:
            pages = json.load(file)

    server = FakeServer(pages)
    for request in map(json.loads, sys.stdin):  # one at a time, so that a call which hangs holds up all
        if "id" in request:
            print(json.dumps(server.reply(request)), flush=True)


if __name__ == "__main__":
    main()
