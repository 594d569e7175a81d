"""OpenAI's and Anthropic's APIs on loopback, with replies that a test lays out."""

from __future__ import annotations

import json
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler
from types import SimpleNamespace

from haloforge.data.generating import backends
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


SILENT = object()


@contextmanager
def serve_chat(monkeypatch):
    """OpenAI's and Anthropic's APIs: `service.replies` in their order, each a text, an HTTP error's number or SILENT,
    alone or with its reason."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def log_message(self, *_):
            pass

        def do_POST(self):
            server.asked.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            server.keys.append(self.headers.get("Authorization"))
            said = server.replies.pop(0)
            said, reason = said if isinstance(said, tuple) else (said, None)
            if said is SILENT:
                self.rfile.read()  # until the client gives up
                return
            if isinstance(said, int):
                body = json.dumps({"error": {"message": reason or "slow down"}})
            else:
                body = (build_message if self.path.endswith("/messages") else build_completion)(said, reason).to_json()
            self.send_response(said if isinstance(said, int) else 200)
            self.send_header("Content-Type", "application/json")
            self.send_header("retry-after-ms", "1")
            self.send_header("Content-Length", str(len(body.encode())))
            self.end_headers()
            self.wfile.write(body.encode())

    for known in backends.SERVICES.values():
        monkeypatch.setenv(known.key, "x")
    with served(Handler) as url:
        server = SimpleNamespace(url=url, asked=[], replies=[], keys=[])
        yield server
