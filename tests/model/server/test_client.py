"""The client against a fake server on loopback that behaves as the providers' docs and bug reports say."""

from __future__ import annotations

import asyncio
import email.utils
import socket
import time

import pytest

from haloforge.core.errors import RunStopped
from haloforge.model.server import connection
from haloforge.model.server.address import parse_address
from haloforge.model.server.client import Client
from haloforge.model.server.replies import (
    CUT_OFF,
    DECLINED,
    EMPTY,
    FAILED,
    REFUSED,
    SHORTENED,
    TOO_LONG,
    parse_generated,
    parse_infill,
)
from tests.support.chat_service import Raw, make_completion


def chat(url, *questions, key=None, fields=None, **sampling):
    async def ask_all():
        async with Client(parse_address(url), "m", key, fields=fields) as client:
            asked = [[{"role": "system", "content": "Be brief."}, {"role": "user", "content": q}] for q in questions]
            return [await client.chat(messages, **{"max_tokens": 4096, **sampling}) for messages in asked]

    return asyncio.run(ask_all())


@pytest.mark.parametrize("typed", ["", "/", "/v1", "/v1/chat/completions"])
@pytest.mark.parametrize("has", ["/v1", ""])
@pytest.mark.parametrize("elsewhere", [404, Raw(200, {"error": "Unexpected endpoint or method."})])
def test_an_address_works_with_and_without_its_version(service, typed, has, elsewhere):
    service.routes = {f"{base}/chat/completions": lambda _: elsewhere for base in ("", "/v1")}
    service.routes[f"{has}/chat/completions"] = lambda _: "yes"
    assert [reply.text for reply in chat(service.url + typed, "a", "b")] == ["yes", "yes"]
    assert len(service.paths) <= 3, "the place is remembered"


def test_a_wrong_path_and_a_wrong_model_are_told_apart(service):
    with pytest.raises(RunStopped, match=r"no http\S+/x/chat/completions and no http\S+/x/v1/chat\S+; correct --url"):
        chat(f"{service.url}/x", "a")
    service.routes["/v1/models"] = lambda _: Raw(200, {"data": [{"id": "qwen3:8b"}]})
    service.replies = [(404, "model 'm' not found")]
    with pytest.raises(RunStopped, match="model 'm' not found; its models are qwen3:8b"):
        chat(service.url, "a")


def test_a_server_that_is_not_there_is_named():
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        with pytest.raises(RunStopped, match=r"no connection.*start the server, or correct --url"):
            chat(f"127.0.0.1:{taken.getsockname()[1]}", "a")


def test_it_waits_as_long_as_the_server_asks(service, monkeypatch):
    waits = []

    async def note(seconds):
        waits.append(seconds)

    monkeypatch.setattr(connection, "sleep", note)
    later = email.utils.formatdate(time.time() + 500, usegmt=True)
    service.replies = [Raw(429, "", {"Retry-After": "90"}), Raw(503, "", {"Retry-After": later}), "yes"]
    assert chat(service.url, "a")[0].text == "yes"
    assert waits[0] == 90
    assert 200 < waits[1] <= 500


@pytest.mark.parametrize(
    ("failure", "words"),
    [
        (Raw(429, "", {"Retry-After": "86400"}), "asks to wait 86400 s"),
        ((429, "You exceeded your current quota"), "quota"),
        (
            (401, "Incorrect API key provided: sk-made-up"),
            r"provided: \[hidden\]; correct the key, or set \w+_KEY to this",
        ),
        ((429, "Quota exceeded for RequestsPerDay. Please retry in 3s."), "PerDay"),
        ((402, "Insufficient Balance"), "Balance"),
        (
            Raw(429, {"error": {"message": "Monthly cap", "details": {"error_code": "enforced_spend_limit_reached"}}}),
            "Monthly cap",
        ),
    ],
)
def test_what_no_retry_can_mend_stops_at_once(service, failure, words):
    service.replies = [failure]
    with pytest.raises(RunStopped, match=words):
        chat(service.url, "a", key="sk-made-up")
    assert service.keys == ["Bearer sk-made-up"]


def test_a_request_is_fitted_to_a_reasoning_model_once(service, caplog):
    def refuse(request):
        if "max_tokens" in request:
            return 400, "Unsupported parameter: 'max_tokens' is not supported. Use 'max_completion_tokens' instead."
        if "temperature" in request:
            return 400, "Unsupported value: 'temperature' does not support 0 with this model."
        return (500, "System role not supported") if len(request["messages"]) > 1 else "yes"

    service.answer = refuse
    assert [reply.text for reply in chat(service.url, "a", "b", temperature=0, seed=1)] == ["yes", "yes"]
    wanted = {"model": "m", "max_completion_tokens": 4096, "seed": 1}
    assert service.asked[-2:] == [
        {**wanted, "messages": [{"role": "user", "content": f"Be brief.\n\n{q}"}]} for q in "ab"
    ]
    assert caplog.text.count("m takes no temperature") == 1


@pytest.mark.parametrize(
    "refusal",
    [
        (400, "This model's maximum context length is 4096 tokens."),
        (429, "Request too large on tokens per min"),
        Raw(400, {"error": {"message": "Error", "metadata": {"raw": "exceeds the context length"}}}),
    ],
)
def test_a_short_context_lowers_the_limit_of_each_task_as_far_as_that_needs(service, refusal):
    def count(request):
        fits = len(request["messages"][-1]["content"]) + request["max_tokens"] <= 4096
        return str(request["max_tokens"]) if fits else refusal

    service.answer = count
    long, too_long, short = chat(service.url, "x" * 3500, "x" * 5000, "x")
    assert (long.text, too_long.error, short.text) == ("512", TOO_LONG, "2048")


@pytest.mark.few(2)
@pytest.mark.parametrize(
    ("failure", "error"),
    [
        ((400, "Content Exists Risk"), REFUSED),
        ((403, "Your input was flagged"), REFUSED),
        ((500, "Internal error"), FAILED),
        (Raw(200, {"error": {"code": 502, "message": "Provider returned error"}}), FAILED),
        (Raw(200, '{"choices": [{"mess'), FAILED),
        (Raw(200, {"unheard": "of"}), FAILED),
    ],
)
def test_a_failure_costs_one_task_if_the_server_answers_others_and_else_stops(service, failure, error):
    service.answer = lambda request: failure if request["messages"][-1]["content"] == "bad" else "yes"
    assert [reply.error for reply in chat(service.url, "bad", "good")] == [error, None]
    service.answer = lambda _: failure
    with pytest.raises(RunStopped, match="the same command continues"):
        chat(service.url, "good")


@pytest.mark.parametrize(
    ("response", "read"),
    [
        (make_completion(None, "length", reasoning_content="Hm"), ("", CUT_OFF, "Hm")),
        (make_completion("", reasoning="Hm"), ("", EMPTY, "Hm")),
        (make_completion(None, refusal="No."), ("", DECLINED, "")),
        (
            make_completion([{"type": "thinking", "thinking": [{"text": "Hm"}]}, {"type": "text", "text": "yes"}]),
            ("yes", None, "Hm"),
        ),
    ],
)
def test_replies_of_the_providers_are_read(service, response, read):
    service.replies = [response]
    (reply,) = chat(service.url, "a")
    assert (reply.text, reply.error, reply.thought) == read


@pytest.mark.parametrize(
    "failure",
    [
        make_completion("half", "insufficient_system_resource"),
        Raw(200, {"choices": [], "usage": None}),
        Raw(200, {"choices": None}),
        Raw(429, [{"error": {"message": "You exceeded your current quota", "details": [{"retryDelay": "9ms"}]}}]),
    ],
)
def test_what_the_server_causes_is_asked_again_at_once(service, failure):
    service.replies = [failure, "yes"]
    assert chat(service.url, "a")[0].text == "yes"


def test_of_temperature_and_top_p_the_first_is_kept_but_a_users_field_is_never_dropped(service):
    refusal = (400, "`temperature` and `top_p` cannot both be specified for this model.")
    service.answer = lambda request: refusal if "top_p" in request else str(request["temperature"])
    assert chat(service.url, "a", temperature=0.7, top_p=0.9)[0].text == "0.7"
    with pytest.raises(RunStopped, match="cannot both"):
        chat(service.url, "a", temperature=0.7, fields={"top_p": 0.9})


@pytest.mark.parametrize(("words", "read", "error"), [(500, 500, None), (1100, 514, SHORTENED), (900, 1024, SHORTENED)])
def test_ollama_continues_without_its_template_and_a_shortened_prompt_is_noticed(service, words, read, error):
    service.routes["/api/ps"] = lambda _: Raw(200, {"models": [{"name": "m:latest", "context_length": 1024}]})
    service.routes["/api/generate"] = lambda request: Raw(
        200, {"response": f"{request['raw']} {request['options']}", "prompt_eval_count": read}
    )

    async def complete():
        async with Client(parse_address(service.url), "m", None) as client:
            await client.load_model(chat=False)
            return await client.complete("word " * words, max_tokens=9, temperature=0)

    reply = asyncio.run(complete())
    assert (reply.text, reply.error) == ("True {'temperature': 0, 'num_predict': 9}", error)


@pytest.mark.parametrize(
    ("name", "words"),
    [
        ("temperature", "invalid temperature: only 1 is allowed for this model"),
        ("top_p", "top_p must be 0.95"),
        ("stop", "stop is not allowed here"),
        ("chat_template_kwargs", "Unrecognized request argument supplied: chat_template_kwargs"),
    ],
)
def test_a_parameter_that_a_refusal_names_is_dropped_and_named(service, caplog, name, words):
    service.answer = lambda asked: (400, words) if name in asked else "yes"
    assert chat(service.url, "a", **{name: 0.5})[0].text == "yes"
    assert f"m takes no {name}" in caplog.text


@pytest.mark.parametrize("status", [504, 524])
def test_a_request_that_a_gateway_gave_up_is_sent_only_once_more(service, status):
    service.answer = lambda asked: status if "slow" in str(asked) else "yes"
    assert chat(service.url, "slow")[0].error == FAILED
    assert sum("slow" in str(asked) for asked in service.asked) == 2


def test_template_variables_that_ollama_would_ignore_are_named_once(service, caplog):
    async def ask_twice():
        async with Client(parse_address(service.url), "m", None) as client:
            await client.load_model(chat=True)
            for _ in range(2):
                await client.chat([{"role": "user", "content": "a"}], max_tokens=9, chat_template_kwargs={"a": 1})
            return client.quirks.dropped

    service.answer = lambda _: "yes"
    service.routes["/api/ps"] = lambda _: Raw(200, {"models": [{"name": "m"}]})
    assert asyncio.run(ask_twice()) == {"chat_template_kwargs"}
    assert caplog.text.count("Ollama takes no chat_template_kwargs") == 1


def finish(reason, text="def add(a,", **usage):
    return Raw(200, {"choices": [{"message": {"content": text}, "finish_reason": reason}], "usage": usage})


@pytest.mark.parametrize(
    ("reason", "error"),
    [
        *((reason, None) for reason in ("stop", "STOP", "eos_token", "end_turn", None)),
        *((reason, FAILED) for reason in ("aborted", "abort", "cancelled", "a_word_of_tomorrow")),
        ("MAX_TOKENS", CUT_OFF),
        ("content_filter: RECITATION", REFUSED),
    ],
)
def test_a_reply_is_whole_only_if_the_model_has_ended_it(service, reason, error):
    service.answer = lambda request: "Hello" if request["messages"][-1]["content"] == "Hi" else finish(reason)
    (reply,) = chat(service.url, "a")
    assert reply.error == error
    assert error != FAILED or (reason in reply.details and not reply.is_answer)


def test_a_reply_that_was_broken_off_is_asked_for_again(service):
    service.replies = [finish("aborted"), "whole"]
    assert chat(service.url, "a")[0].text == "whole"


def test_the_native_routes_also_say_when_a_reply_is_not_whole():
    assert parse_generated({"response": "def add(a,", "done": False}).error == FAILED
    assert parse_infill({"content": "a + b", "stop_type": "eos", "truncated": True}).error == SHORTENED
    assert parse_infill({"content": "a +", "stop_type": "limit", "truncated": True}).error == CUT_OFF


@pytest.mark.parametrize(
    ("reason", "written", "error"),
    [("stop", 3996, None), ("stop", 3997, SHORTENED), ("length", 3996, CUT_OFF), ("length", 16_384, SHORTENED)],
)
def test_a_reply_that_pushed_its_prompt_out_of_the_context_is_no_answer(service, reason, written, error):
    service.routes["/api/ps"] = lambda _: Raw(200, {"models": [{"name": "m:latest", "context_length": 4096}]})
    service.answer = lambda _: finish(reason, prompt_tokens=100, completion_tokens=written)
    assert [reply.error for reply in chat(service.url, "a", "b")] == [error, error]
    assert service.paths.count("/api/ps") == 1
