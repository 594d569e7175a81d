"""The `vllm serve` command of a run's summary, with vLLM's own server and a tiny random model."""

from __future__ import annotations

import os
import shlex
import socket
import subprocess
import time
from contextlib import contextmanager, suppress

import httpx2
import pytest

from haloforge.run.reports.model_card import format_serve_command
from tests.support.tiny_models import build_adapter, build_model

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("runs")]


@contextmanager
def serve(command, log):
    """Run the command on a free port of loopback, and yield a client."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    words = shlex.split(command)
    words += ["--host=127.0.0.1", f"--port={port}", "--dtype=float32", "--enforce-eager", "--max-num-seqs=4"]
    words.append("--no-enable-prefix-caching")  # so that each request computes its prompt in its own batch
    variables = {"VLLM_CPU_KVCACHE_SPACE": "1", "TORCHDYNAMO_DISABLE": "1", "VLLM_NO_USAGE_STATS": "1"}

    with (
        log.open("w") as output,
        subprocess.Popen(words, env=os.environ | variables, stdout=output, stderr=subprocess.STDOUT) as server,
        httpx2.Client(base_url=f"http://127.0.0.1:{port}", timeout=300, trust_env=False) as client,
    ):
        try:
            while not is_ready(client):
                assert server.poll() is None, log.read_text()[-3000:]
                time.sleep(0.5)
            yield client
        finally:
            server.terminate()


def is_ready(client):
    with suppress(httpx2.TransportError):
        return client.get("/health").is_success
    return False


def test_the_base_model_answers_as_itself_while_the_trained_one_is_answering(tmp_path):
    base = build_model(tmp_path / "base")
    adapter = build_adapter(base, tmp_path / "adapter")
    request = {"prompt": "write a program that prints 3", "temperature": 0, "ignore_eos": True}

    with serve(format_serve_command(adapter), tmp_path / "server.log") as client:

        def ask(model):
            reply = client.post("/v1/completions", json=request | {"model": model, "max_tokens": 12})
            return reply.json()["choices"][0]["text"]

        alone = [ask(str(base)), ask("trained")]
        long_request = request | {"model": "trained", "max_tokens": 2000, "stream": True}
        with client.stream("POST", "/v1/completions", json=long_request) as running:
            lines = running.iter_lines()
            next(lines)
            overlapping = [ask(str(base)), ask("trained")]

    assert alone[0] != alone[1]
    assert overlapping == alone
