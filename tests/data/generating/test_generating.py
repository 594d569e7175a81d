"""Tasks by a language model: real clients against a server on loopback that replays replies, right and wrong ones."""

from __future__ import annotations

import asyncio
import json
import os
import socket
import subprocess
import sys
import time
import urllib.request
from typing import get_args
from unittest.mock import ANY

import pytest

from haloforge.core.errors import BadInput, RunStopped
from haloforge.data.generating import TopicSpec, TrainingDataGenerator, backends, get_backend
from haloforge.data.generating.topics import find_topic
from haloforge.model.server import client, connection
from tests.support.chat_service import SILENT, Raw
from tests.support.in_sandboxes import wait_until
from tests.support.tiny_models import build_model


def reply(name="add", solution="return a + b", tests=((1, 2, 3), (0, 0, 0), (-4, 1, -3)), task=None):
    checks = "\n".join(f"assert {name}({a}, {b}) == {c}" for a, b, c in tests)
    text = task or f"Write `{name}(a, b)`, which combines two whole numbers as its name, {name}, says."
    return (
        f"Sure!\n\n### Task\n{text}\n\n### Solution\n```python\ndef {name}(a, b):\n    {solution}\n```\n\n"
        f"### Tests\n```python\n{checks}\n```\n"
    )


GOOD = reply()
REPLIES = {
    "good": GOOD,
    "other": reply("multiply", "return a * b", ((2, 3, 6), (0, 5, 0), (-2, 4, -8))),
    "wrong solution": reply("subtract", "return b - a", ((3, 1, 2), (5, 5, 0))),
    "weak tests": reply("power", "return a ** b", ((1, 1, 1),)),
    "forbidden": reply("divide", "import os; return a // b", ((4, 2, 2), (9, 3, 3))),
    "no parts": "I cannot do that.",
    "again": GOOD,
}


def ask(service, name, times=1, model="m"):
    async def ask_all():
        async with get_backend(name, model, service.url) as backend:
            return [await backend.ask("system", "question") for _ in range(times)]

    return asyncio.run(ask_all())


@pytest.mark.few(1)
@pytest.mark.parametrize("name", backends.BACKENDS)
def test_every_reason_for_an_end_that_the_sdk_knows_is_understood(service, name):
    """A release that brings a new one fails here."""
    from anthropic.types import StopReason
    from openai.types.chat.chat_completion import Choice

    reasons = get_args(StopReason if name == "anthropic" else Choice.model_fields["finish_reason"].annotation)
    whole = {"stop", "tool_calls", "function_call", "end_turn", "stop_sequence", "tool_use"}
    service.replies = ["", *((GOOD, reason) for reason in reasons)]
    empty, *others = ask(service, name, 1 + len(reasons))
    assert empty.error == "the reply was empty"
    assert {one.text for one in others} == {GOOD}
    assert {reason for reason, one in zip(reasons, others, strict=True) if not one.error} == whole & {*reasons}


@pytest.mark.parametrize("name", ["ollama", "anthropic"])
def test_a_service_that_stays_silent_is_asked_again_and_then_named(service, name, monkeypatch):
    monkeypatch.setattr(client, "TIMEOUT_S", 0.2)
    monkeypatch.setattr(connection, "RETRIES", 1)
    service.answer = lambda _: SILENT
    with pytest.raises(RunStopped, match=r"timed out.*what is done is kept"):
        ask(service, name)
    wait_until(lambda: len(service.asked) >= 2)


def test_anthropic_is_asked_in_its_own_protocol_and_an_error_with_status_200_is_no_reply(service, monkeypatch):
    monkeypatch.setenv("HALOFORGE_API_KEY", "x")
    service.replies = [Raw(200, {"error": {"message": "The provider failed", "code": 502}}), Raw(200, {}), GOOD]
    (reply,) = ask(service, "anthropic")
    assert (reply.text, reply.thought, reply.tokens_in, reply.tokens_out) == (GOOD, "Hm.", 100, 50)
    assert (service.paths, service.keys) == (["/v1/messages"] * 3, ["x"] * 3)
    question = [{"role": "user", "content": "question"}]
    assert service.asked[0] == {"model": ANY, "system": "system", "messages": question, "max_tokens": 16_384}


def test_a_model_that_refuses_so_many_tokens_is_asked_for_fewer_from_then_on(service):
    too_many = (400, "Invalid max_tokens value")
    service.replies = [too_many, too_many, GOOD, GOOD]
    assert [one.text for one in ask(service, "deepseek", 2, model=None)] == [GOOD, GOOD]
    assert [asked["max_tokens"] for asked in service.asked] == [16_384, 8192, 4096, 4096]
    assert service.asked[0]["model"] == "deepseek-flash"
    service.answer = lambda _: too_many
    with pytest.raises(RunStopped, match="Invalid max_tokens"):
        ask(service, "deepseek")


SPEC = TopicSpec(
    "python_sums",
    "arithmetic",
    ("sums",),
    ("easy",),
    examples_per_category=len(REPLIES),
    forbidden_patterns=(r"\bimport os\b",),
)


def test_only_tasks_that_hold_are_kept_and_the_others_with_their_reasons(service, tmp_path):
    service.replies = [429, *REPLIES.values()]
    backend = get_backend("vllm", "m", f"{service.url}/v1")
    generator = TrainingDataGenerator(backend, SPEC, at_once=1, price=(1.0, 2.0), quiet=True)
    done = generator.generate_all(tmp_path / "out.jsonl")
    rows = [json.loads(line) for line in (tmp_path / "out.jsonl").read_text().splitlines()]
    assert [row["reference"].split("(")[0] for row in rows] == ["def add", "def multiply"]
    assert all(row["test_score"] > 0.7 for row in rows)
    refused = [json.loads(line) for line in (tmp_path / "out.rejected.jsonl").read_text().splitlines()]
    assert [row["reason"].split(":")[0] for row in refused] == [
        "the solution does not pass its tests",
        "the tests are weak",
        "the solution has what the topic forbids",
        "the reply has no task, solution and tests under their headings",
        "nearly the same task is there already",
    ]
    assert str(done.spent) == "700 tokens in, 350 out, 0.00 USD"
    again = generator.generate_all(tmp_path / "out.jsonl")
    assert (again.kept, len(service.asked)) == (0, 1 + len(REPLIES))


def test_a_service_that_fails_ends_the_command_and_the_next_one_goes_on(service, tmp_path):
    spec = TopicSpec("python_sums", "arithmetic", ("sums",), ("easy",), examples_per_category=2)
    service.replies = [GOOD, 400, 400]
    generator = TrainingDataGenerator(get_backend("ollama", "m", f"{service.url}/v1"), spec, at_once=1, quiet=True)
    with pytest.raises(RunStopped, match=r"does not answer as it should: .*slow down; what is done is kept"):
        generator.generate_all(tmp_path / "out.jsonl")
    service.replies = [REPLIES["other"]]
    assert generator.generate_all(tmp_path / "out.jsonl").kept == 1
    assert len((tmp_path / "out.jsonl").read_text().splitlines()) == 2


@pytest.mark.few(1)
@pytest.mark.parametrize(("backend", "cut_off", "refused"), [("openai", "length", "content_filter"),
                                                             ("anthropic", "max_tokens", "refusal")])  # fmt: skip
def test_what_a_service_cut_off_or_refused_is_asked_again(service, tmp_path, backend, cut_off, refused):
    spec = TopicSpec("python_sums", "arithmetic", ("sums",), ("easy",), examples_per_category=3)
    service.replies = [(GOOD[:90], cut_off), ("", refused), GOOD]
    url = service.url if backend == "anthropic" else f"{service.url}/v1"
    generator = TrainingDataGenerator(get_backend(backend, "m", url), spec, at_once=1, quiet=True)
    done = generator.generate_all(tmp_path / "out.jsonl")
    who = "the model declined" if backend == "anthropic" else "the service refused"
    assert done.refused == {"the reply was cut off": 1, f"{who} to answer": 1}
    service.replies = [REPLIES["other"], "I cannot do that."]
    assert generator.generate_all(tmp_path / "out.jsonl").kept == 1
    assert generator.generate_all(tmp_path / "out.jsonl").kept == 0, "nothing is left to ask for"
    assert len(service.asked) == 5
    assert {asked["max_tokens"] for asked in service.asked} == {16_384}


def test_local_servers_get_a_key_where_one_is_set_and_ollama_one_question_at_a_time(service, tmp_path, monkeypatch):
    monkeypatch.setenv("VLLM_API_KEY", "of the server")
    assert TrainingDataGenerator(get_backend("ollama", "m"), SPEC).at_once == 1
    service.replies = ["I cannot do that."]
    spec = TopicSpec("python_sums", "arithmetic", ("sums",), ("easy",), examples_per_category=1)
    generator = TrainingDataGenerator(get_backend("vllm", "m", f"{service.url}/v1"), spec, quiet=True)
    assert generator.at_once == 8
    generator.generate_all(tmp_path / "out.jsonl")
    assert service.keys == ["Bearer of the server"]


@pytest.mark.long
def test_no_question_is_asked_beyond_the_limit_of_tokens(service, tmp_path):
    service.replies = [GOOD, *REPLIES.values()]
    backend = get_backend("claude", "m", service.url)
    TrainingDataGenerator(backend, SPEC, at_once=1, max_tokens=300, quiet=True).generate_all(tmp_path / "out.jsonl")
    assert len(service.asked) == 2
    assert service.asked[0]["system"] == "You write programming exercises in python for other engineers."


def test_bad_input_is_named_before_anything_is_asked(tmp_path, monkeypatch):
    monkeypatch.delenv("DEEPSEEK_API_KEY", raising=False)
    (tmp_path / "topic.yaml").write_text("name: go_x\ndescription: d\ncategories: [a]\nlevels: [b]\n")
    for attempt, words in (
        (lambda: get_backend("deepseek"), "needs a key: set DEEPSEEK_API_KEY, or choose"),
        (lambda: get_backend("ollama"), "needs the name of a model"),
        (lambda: get_backend("gemini"), "there is no backend 'gemini'; choose one of deepseek"),
        (lambda: find_topic("rust_asink"), "there is no topic 'rust_asink'; did you mean rust_async"),
        (lambda: find_topic(str(tmp_path / "topic.yaml")), "nothing besides"),
        (lambda: TopicSpec("x", "d", ("a",)), "names no language"),
        (lambda: TopicSpec("go_x", "d", ("a",), required_patterns=["chan("]), "has the pattern .*, which is not valid"),
        (lambda: TopicSpec("go_x", "d", ("a",), complexity_levels=[]), "has no complexity_levels"),
        (lambda: TopicSpec("go_x", "d", "channels"), "categories is 'channels'; expected a list"),
        (lambda: TopicSpec("go_x", "d", ("a",), forbidden_patterns="unsafe"), "forbidden_patterns is 'unsafe'"),
        (lambda: TrainingDataGenerator(get_backend("vllm", "m"), SPEC, max_cost=1.0), "needs the price of tokens"),
    ):
        with pytest.raises(BadInput, match=words):
            attempt()
    (tmp_path / "topic.yaml").write_text("name: go_x\ndescription: d\ncategories: [a, b]\nrequired_patterns:\n")
    assert find_topic(str(tmp_path / "topic.yaml")) == TopicSpec("go_x", "d", ["a", "b"], language="go")


@pytest.fixture
def vllm_server(tmp_path):
    """vLLM's own server on loopback, with a small random model called `tiny`."""
    model = build_model(tmp_path / "model", max_position_embeddings=1536)
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
    command = [sys.executable, "-m", "vllm.entrypoints.openai.api_server", "--model", str(model)]
    command += ["--served-model-name", "tiny", "--host", "127.0.0.1", "--port", str(port), "--dtype", "float32"]
    command += ["--enforce-eager", "--max-num-seqs", "4", "--max-num-batched-tokens", "8192"]
    env = {**os.environ, "VLLM_CPU_KVCACHE_SPACE": "1", "TORCHDYNAMO_DISABLE": "1", "VLLM_NO_USAGE_STATS": "1"}
    with (tmp_path / "server.log").open("w") as log:
        server = subprocess.Popen(command, env=env, stdout=log, stderr=subprocess.STDOUT)
    try:
        while True:
            assert server.poll() is None, (tmp_path / "server.log").read_text()[-3000:]
            try:
                urllib.request.urlopen(f"http://127.0.0.1:{port}/health", timeout=5)
                break
            except OSError:
                time.sleep(0.5)
        yield f"http://127.0.0.1:{port}/v1"
    finally:
        server.terminate()
        server.wait()


@pytest.mark.long
@pytest.mark.xdist_group("runs")
def test_vllms_own_server_is_understood(vllm_server, tmp_path):
    """Its model knows nothing, so every reply is put aside with its reason and its tokens are counted."""
    spec = TopicSpec("python_sums", "arithmetic", ("sums",), ("easy",), examples_per_category=2)
    generator = TrainingDataGenerator(get_backend("vllm", "tiny", vllm_server), spec, price=(1.0, 1.0), quiet=True)
    done = generator.generate_all(tmp_path / "out.jsonl")
    refused = [json.loads(line) for line in (tmp_path / "out.rejected.jsonl").read_text().splitlines()]
    assert done.kept == 0
    assert len(refused) == 2
    assert all(row["reason"].startswith(("the reply has no task", "the reply was")) for row in refused)
    assert done.spent.tokens_out
