"""A real Ollama and a real llama.cpp server on the loopback, behind one interface."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import time
import urllib.error
import urllib.request
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple

from haloforge.judge.messages import format_messages, format_server_messages

MAX_TOKENS = 96


class Reply(NamedTuple):
    content: str
    thought: str
    calls: list[tuple[str, dict[str, Any]]]
    has_ended: bool
    """False if the limit on tokens has cut it off."""
    prompt_tokens: int


def _choose_address():
    with socket.create_server(("127.0.0.1", 0)) as free:
        return f"127.0.0.1:{free.getsockname()[1]}"


@contextmanager
def _serve(command, address, environment=None):
    with subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
        try:
            while not _is_ready(address):
                assert server.poll() is None, f"{command} has ended"
                time.sleep(0.2)
            yield
        finally:
            server.terminate()


def _is_ready(address):
    with suppress(OSError), urllib.request.urlopen(f"http://{address}/v1/models", timeout=5):
        return True
    return False


def _post(address, route, body):
    request = urllib.request.Request(
        f"http://{address}/{route}", json.dumps(body).encode(), {"Content-Type": "application/json"}
    )
    try:
        with urllib.request.urlopen(request, timeout=600) as reply:
            return json.load(reply)
    except urllib.error.HTTPError as e:
        raise AssertionError(e.read().decode()) from e


def split_off_thoughts(messages, key):
    """Move each thought into the field in which a client gets it, and sends it back."""
    for message in messages:
        thought, closing_tag, content = message["content"].partition("</think>")
        if closing_tag:
            message |= {key: thought.removeprefix("<think>").strip(), "content": content.lstrip()}
    return messages


class Ollama:
    def __init__(self, environment):
        self._environment = environment
        self.address = environment["OLLAMA_HOST"]

    def create(self, folder):
        """Make the model of an export's folder the one that answers."""
        done = subprocess.run(["ollama", "create", "mine"], cwd=folder, env=self._environment, capture_output=True)
        assert not done.returncode, done.stderr.decode()[-500:]

    def post(self, route, **request):
        options = {"temperature": 0, "num_predict": MAX_TOKENS, "num_ctx": 2048, "num_thread": 1}
        body = {"model": "mine", "stream": False, "options": options, **request}
        return _post(self.address, f"api/{route}", body)

    def render(self, turns, tools=None, **request):
        return self._chat(turns, tools, _debug_render_only=True, **request)["_debug_info"]["rendered_template"]

    def ask(self, turns, tools=None):
        reply = self._chat(turns, tools)
        message = reply["message"]
        calls = [(call["function"]["name"], call["function"]["arguments"]) for call in message.get("tool_calls", [])]
        has_ended = reply["done_reason"] == "stop"
        return Reply(message["content"], message.get("thinking", ""), calls, has_ended, reply["prompt_eval_count"])

    def _chat(self, turns, tools, **request):
        messages = split_off_thoughts(format_messages(turns), "thinking")
        return self.post("chat", messages=messages, tools=tools, **request)


@contextmanager
def serve_ollama(folder):
    address = _choose_address()
    folders = {"HOME": str(folder), "OLLAMA_MODELS": str(folder / "models")}
    limits = {"OLLAMA_NO_CLOUD": "1", "OLLAMA_MAX_LOADED_MODELS": "1"}
    environment = {**os.environ, **folders, **limits, "OLLAMA_HOST": address}
    with _serve(["ollama", "serve"], address, environment):
        yield Ollama(environment)


class LlamaServer:
    def __init__(self, address):
        self._address = address

    def render(self, turns, tools=None):
        return self._post("apply-template", turns, tools)["prompt"]

    def ask(self, turns, tools=None):
        reply = self._post("v1/chat/completions", turns, tools)
        (choice,) = reply["choices"]
        message = choice["message"]
        functions = [call["function"] for call in message.get("tool_calls", [])]
        calls = [(function["name"], json.loads(function["arguments"])) for function in functions]
        thought = message.get("reasoning_content", "")
        has_ended = choice["finish_reason"] != "length"
        return Reply(message["content"] or "", thought, calls, has_ended, reply["usage"]["prompt_tokens"])

    def _post(self, route, turns, tools):
        messages = split_off_thoughts(format_server_messages(turns), "reasoning_content")
        body = {"messages": messages, "temperature": 0, "max_tokens": MAX_TOKENS}
        return _post(self._address, route, body | ({"tools": tools} if tools else {}))


@contextmanager
def serve_llama_cpp(file):
    address = _choose_address()
    host, port = address.split(":")
    command = ["llama-server", "-m", str(file), "--host", host, "--port", port, "--offline", "-c", "2048", "-t", "1"]
    with _serve(command, address):
        yield LlamaServer(address)
