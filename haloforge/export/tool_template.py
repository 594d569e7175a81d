"""Derives a Go template for Ollama, with whole conversations and tool calls, from a model's Jinja chat template.

The Jinja template is filled in with markers, and the text around them is cut out. This works where each message is
wrapped in fixed text, and tools and their calls are JSON, as in Qwen2.5 and Granite 4.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from typing import Any

from jinja2 import TemplateError

Message = dict[str, Any]
Render = Callable[[list[Message], bool, Any], str]
"""Renders the model's chat template. Its arguments are the messages, `add_generation_prompt`, and the tools."""

_TEXT = "haloforge-text"
_SYSTEM_TEXT = "haloforge-system"
_NAME = "haloforge-name"
_ARGUMENTS = {"haloforge-key": 1}
_TOOL = {"type": "function", "function": {"name": _NAME, "description": "", "parameters": {"type": "object"}}}
_CALL = {"type": "function", "function": {"name": _NAME, "arguments": _ARGUMENTS}}
_SYSTEM = {"role": "system", "content": _SYSTEM_TEXT}
_USER = {"role": "user", "content": _TEXT}
_ANSWER = {"role": "assistant", "content": _TEXT}
_RESULT = {"role": "tool", "content": _TEXT}


def convert_tool_template(render: Render) -> str | None:
    """Return the Go template, or None if the model's template does not have the structure described above."""
    try:
        return _convert(render)
    except (ValueError, TypeError, TemplateError):
        return None


def _convert(render: Render) -> str:
    def append(earlier: list[Message], *added: Message, ask: bool = False) -> str:
        """Return the text that further messages add."""
        before = [_SYSTEM, _USER, *earlier]
        return _cut(render([*before, *added], ask, None), render(before, False, None), "")

    def call(content: str, count: int) -> Message:
        return {"role": "assistant", "content": content, "tool_calls": [_CALL] * count}

    user_start, user_end = append([_ANSWER], _USER).split(_TEXT)
    answer_start, answer_end = append([], _ANSWER).split(_TEXT)

    def render_calls(content: str, count: int) -> str:
        return _cut(append([], call(content, count)), answer_start, answer_end)

    # Rendering one call and two calls reveals the text before, between and after tool calls.
    one_call = render_calls("", count=1)
    two_calls = render_calls("", count=2)
    with_text = render_calls(_TEXT, count=1)
    call_start, rest = one_call.split(_NAME)
    call_middle, call_end = rest.split(json.dumps(_ARGUMENTS))
    calls = _loop(
        ".ToolCalls",
        "{{ $one.Function.Name }}" + _escape(call_middle) + "{{ json $one.Function.Arguments }}",
        [call_start, call_end + _cut(two_calls, one_call, one_call) + call_start, call_end],
    )

    result_start, between_results, result_end = append([call("", 2)], _RESULT, _RESULT).split(_TEXT)
    first_turn = user_start + _TEXT + user_end

    def head(tools: bool) -> str:
        with_system = _convert_head(render, system=True, tools=tools, first_turn=first_turn)
        without_system = _convert_head(render, system=False, tools=tools, first_turn=first_turn)
        return _choose(".System", with_system, without_system)

    # A message's closing text is emitted only when the next message begins, so that a final assistant message stays
    # open as a prefill. Ollama uses the first text inside `if .ToolCalls` as the tag that marks a tool call.
    return "".join(
        (
            _choose(".Tools", head(tools=True), head(tools=False)),
            '{{ $end := "" }}{{ $last := "" }}{{ range $message := .Messages }}',
            '{{ if eq .Role "user" }}{{ $end }}' + _escape(user_start) + "{{ .Content }}" + _end_with(user_end),
            '{{ else if eq .Role "assistant" }}{{ $end }}' + _escape(answer_start) + "{{ .Content }}",
            _choose("and .Content $message.ToolCalls", _escape(_cut(with_text, _TEXT, one_call))),
            _choose(".ToolCalls", calls) + _end_with(answer_end),
            '{{ else if eq .Role "tool" }}',
            _choose('eq $last "tool"', _escape(between_results), "{{ $end }}" + _escape(result_start)),
            "{{ .Content }}" + _end_with(result_end),
            "{{ end }}{{ $last = .Role }}{{ end }}",
            _choose('ne $last "assistant"', "{{ $end }}" + _escape(append([], ask=True))),
        )
    )


def _convert_head(render: Render, system: bool, tools: bool, first_turn: str) -> str:
    """Return the template for the text before the first user message, with or without a system prompt and tools."""
    messages = [_SYSTEM, _USER] if system else [_USER]
    tool_list = [_TOOL, _TOOL] if tools else None  # two tools reveal the separator between them
    text = _cut(render(messages, False, tool_list), "", first_turn)
    head = _loop(".Tools", "{{ json $one }}", text.split(json.dumps(_TOOL))) if tools else _escape(text)
    return head.replace(_SYSTEM_TEXT, "{{ .System }}")


def _cut(text: str, start: str, end: str) -> str:
    """Return what lies between `start` and `end`. Raises ValueError unless the text begins and ends with them."""
    if not (text.startswith(start) and text[len(start) :].endswith(end)):
        raise ValueError("the template does not wrap each message in fixed text")
    return text[len(start) : len(text) - len(end)]


def _loop(items: str, body: str, texts: list[str]) -> str:
    """Return a loop over `items` as `$one`, with the three texts before, between and after them."""
    before, between, after = map(_escape, texts)
    return (
        before + "{{ range $index, $one := " + items + " }}" + _choose("$index", between) + body + "{{ end }}" + after
    )


def _choose(condition: str, then: str, otherwise: str = "") -> str:
    return "{{ if " + condition + " }}" + then + ("{{ else }}" + otherwise if otherwise else "") + "{{ end }}"


def _end_with(text: str) -> str:
    return "{{ $end = " + quote_for_go(text) + " }}"


def _escape(text: str) -> str:
    """Escape any brace that would open a Go action, and any quote that would end the Modelfile's string."""
    return re.sub(r'\{(?=\{|haloforge-|\Z)|"(?="")', lambda match: "{{ " + quote_for_go(match[0]) + " }}", text)


def quote_for_go(text: str) -> str:
    """Return a Go string literal of the text, with quotes, backslashes and control characters as hex escapes."""
    escaped = re.sub(r'["\\\x00-\x1f]', lambda match: f"\\x{ord(match[0]):02x}", text)
    return f'"{escaped}"'
