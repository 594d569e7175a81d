"""OpenAI's and Anthropic's APIs on loopback, with replies that a test lays out."""

from __future__ import annotations

import json
import threading
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler
from types import SimpleNamespace

import pytest

from haloforge.model.server import connection, keys
from tests.support.hub import served


def build_completion(text, reason):
    """In the SDK's own type, which DeepSeek, Ollama and vLLM use too."""
    from openai.types.chat import ChatCompletion

    choice = {"index": 0, "finish_reason": reason or "stop", "message": {"role": "assistant", "content": text or None}}
    usage = {"prompt_tokens": 100, "completion_tokens": 50, "total_tokens": 150}
    return ChatCompletion(id="1", object="chat.completion", created=0, model="m", choices=[choice], usage=usage)


def build_message(text, reason):
    """Anthropic's: a thought, and the text in several blocks."""
    from anthropic.types import Message, TextBlock, ThinkingBlock

    blocks = [ThinkingBlock(type="thinking", thinking="Hm.", signature="s")]
    blocks += [TextBlock(type="text", text=part) for part in (text[:40], text[40:]) if part]
    about = {"id": "1", "type": "message", "role": "assistant", "model": "m", "stop_reason": reason or "end_turn"}
    return Message(**about, content=blocks, usage={"input_tokens": 100, "output_tokens": 50})


@dataclass
class Raw:
    """A response as it stands; a body that is no string is sent as JSON."""

    status: int
    body: object
    headers: dict = field(default_factory=dict)


SILENT = object()
NOT_FOUND = Raw(404, "404 page not found")


@contextmanager
def serve_chat(monkeypatch):
    """A fake of OpenAI's and Anthropic's APIs under /v1.

    It gives `service.replies` in their order, or else what `service.answer(request)` returns: a text or an HTTP error's
    number, alone or with its reason, or SILENT, or a Raw. `service.routes` has a function for each further path.
    """

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def log_message(self, *_):
            pass

        def do_POST(self):
            request = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}")
            path = self.path.partition("?")[0]
            server.paths.append(path)
            if path in server.routes or path not in ("/v1/chat/completions", "/v1/messages"):
                return self.send(server.routes.get(path, lambda _: NOT_FOUND)(request))
            with lock:
                server.asked.append(request)
                is_anthropic = "anthropic-version" in self.headers
                server.keys.append(self.headers.get("x-api-key" if is_anthropic else "Authorization"))
                said = server.replies.pop(0) if server.replies else None
            self.send(server.answer(request) if said is None else said)

        do_GET = do_POST

        def send(self, said):
            said, reason = said if isinstance(said, tuple) else (said, None)
            if said is SILENT:
                self.rfile.read()  # until the client gives up
                return
            if isinstance(said, int):
                said = Raw(said, {"error": {"message": reason or "slow down"}}, {"retry-after-ms": "1"})
            elif isinstance(said, str):
                build = build_message if self.path.endswith("/messages") else build_completion
                said = Raw(200, build(said, reason).to_json())
            body = (said.body if isinstance(said.body, str) else json.dumps(said.body)).encode()
            self.send_response(said.status)
            for name, value in {
                "Content-Type": "application/json",
                "Content-Length": len(body),
                **said.headers,
            }.items():
                self.send_header(name, str(value))
            self.end_headers()
            self.wfile.write(body)

    for variable in (*keys.PROVIDER_KEYS.values(), "OLLAMA_API_KEY", "VLLM_API_KEY"):
        monkeypatch.setenv(variable, "x")
    monkeypatch.delenv("HALOFORGE_API_KEY", raising=False)
    monkeypatch.setattr(connection, "FIRST_WAIT_S", 0.0)
    lock = threading.Lock()
    with served(Handler) as url:
        server = SimpleNamespace(url=url, asked=[], replies=[], keys=[], paths=[], routes={})
        server.answer = lambda _: (418, "the test has laid out no further reply")
        yield server


@pytest.fixture
def service(monkeypatch):
    with serve_chat(monkeypatch) as server:
        yield server


def make_completion(content, finish="stop", tokens=50, **message):
    """A reply with fields that OpenAI's own type does not have."""
    choice = {"finish_reason": finish, "message": {"content": content, **message}}
    return Raw(200, {"choices": [choice], "usage": {"prompt_tokens": 100, "completion_tokens": tokens}})
