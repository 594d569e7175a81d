"""An exported Granite 4 in a real Ollama, which the test starts on the loopback: chat, `suffix` and tools."""

from __future__ import annotations

import shutil

import pytest

from haloforge.export import job
from haloforge.model.checkpoint import StartPoint, find_model
from haloforge.model.rendering import load_tokenizer
from tests.support.runtimes import serve_ollama
from tests.support.tiny_models import build_adapter

pytestmark = [
    pytest.mark.long,
    pytest.mark.xdist_group("training"),
    pytest.mark.skipif(not shutil.which("ollama"), reason="needs Ollama"),
]
CITY = {"type": "object", "properties": {"city": {"type": "string"}}, "required": ["city"]}
TOOL = {"type": "function", "function": {"name": "get_weather", "description": "Weather of a city", "parameters": CITY}}
CALL = {"function": {"name": "get_weather", "arguments": {"city": "Oslo"}}}
QUESTION = {"role": "user", "content": "What is the weather in Oslo?"}
CONVERSATION = [
    QUESTION,
    {"role": "assistant", "content": "I will look.", "tool_calls": [CALL, CALL]},
    *({"role": "tool", "content": text} for text in ("rain", "wind")),
    {"role": "assistant", "content": "It rains."},
    {"role": "user", "content": "Thanks."},
]


@pytest.fixture
def ollama(tmp_path):
    with serve_ollama(tmp_path) as server:
        yield server


def test_ollama_chats_fills_in_the_middle_and_calls_tools(tmp_path, monkeypatch, ollama):
    ask = ollama.post
    monkeypatch.setattr("huggingface_hub.constants.HF_HUB_OFFLINE", False)
    base = find_model("ibm-granite/granite-4.0-350m")
    StartPoint(str(base)).fetch_weights()
    adapter = build_adapter(base, tmp_path / "adapter", target_modules=["q_proj"], spread=0.001)
    file, _ = job.export_model(str(adapter), "gguf", str(tmp_path / "out"), quantize="q8_0", check=False)
    ollama.create(file.parent)

    render = load_tokenizer(base).apply_chat_template
    for messages in (CONVERSATION, CONVERSATION[:4], [{"role": "system", "content": "Be brief."}, QUESTION]):
        for tools in (None, [TOOL, TOOL]):
            theirs = ask("chat", messages=messages, tools=tools, _debug_render_only=True)["_debug_info"]
            ours = render(messages, tools=tools, tokenize=False, add_generation_prompt=True)
            assert theirs["rendered_template"] == ours
    asked = [{"role": "user", "content": "What is the capital of France?"}]
    assert "Paris" in ask("chat", messages=asked)["message"]["content"]
    assert "a + b" in ask("generate", prompt="def add(a, b):\n    total = ", suffix="\n    return total\n")["response"]
    (call,) = ask("chat", messages=[QUESTION], tools=[TOOL])["message"]["tool_calls"]
    assert (call["function"]["name"], call["function"]["arguments"]) == ("get_weather", {"city": "Oslo"})
