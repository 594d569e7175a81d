"""Reads the tool calls in a model's turn with vLLM's parsers, so that it is trained under the rules of its server.

vLLM leaves the choice of the parser to its user. Here it is the first that reads back what the chat template writes.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from haloforge.config import ModelBlock
from haloforge.core.errors import BadInput
from haloforge.core.records import ToolCall, ToolUse
from haloforge.judge.api.answers import has_call_markup, split_thought
from haloforge.model import rendering, vllm_internals


class Parsers(NamedTuple):
    """The options `--tool-call-parser` and `--reasoning-parser` of `vllm serve`."""

    calls: str
    reasoning: str | None = None
    """None: the family's thoughts are in `<think>` tags, or in marks that `rendering` turns into those."""


PARSERS_BY_MARK = {
    "<|channel|>": Parsers(vllm_internals.HARMONY, "openai_gptoss"),
    "[TOOL_CALLS]": Parsers("mistral", "mistral"),
    "<atem:invoke": Parsers("muse_glimmer", "muse_glimmer"),
    "<|message_model|>": Parsers("inkling", "inkling"),
    "<|start_of_role|>": Parsers("granite4"),
    "</assistant>": Parsers("poolside_v1"),
    "<arg_key>": Parsers("glm47"),
    "<function=": Parsers("qwen3_coder"),
    "<tool_call>": Parsers("hermes"),
    "<|start_header_id|>": Parsers("llama3_json"),
}
"""By a text in the chat template: the parsers to try first, where several would read its calls or it needs two."""
_ANY_JSON = ("llama3_json", "llama4_json", "xlam")
"""These take JSON from anywhere in a text, so they are tried last."""
_OPEN_THOUGHT = re.compile(r"\s*<think>")

_PROBE_PROPERTIES = {"code": {"type": "string", "description": "x"}, "line": {"type": "integer", "description": "x"}}
_PROBE_PARAMETERS = {"type": "object", "properties": _PROBE_PROPERTIES, "required": ["code", "line"]}
_PROBE_SCHEMA = {"type": "function", "function": {"name": "edit", "description": "x", "parameters": _PROBE_PARAMETERS}}
_PROBE_ARGUMENTS = {"code": "    if x:\n        return 1\n", "line": 2}
"""A parser for a similar format may read a call, but strip its code or leave its number a text."""


class CallParser:
    """Raises BadInput if the model cannot be shown tools, or if a call that its template writes cannot be read back."""

    def __init__(self, model_dir: str, model: ModelBlock) -> None:
        self.tokenizer: Any = rendering.load_tokenizer(model_dir, model.trust_remote_code, model.template)
        rendering.require_tool_turns(self.tokenizer)
        self._end_ids = rendering.find_stop_token_ids(self.tokenizer, model_dir)
        self._parsers_tokenizer = vllm_internals.cache_vocabulary(self.tokenizer)
        self.parsers = self._choose_parsers()

    def parse(self, context: Sequence[int], ids: Sequence[int], schemas: Sequence[str]) -> dict[str, Any]:
        """Return the message in a turn's tokens. A call that the parser does not find stays in its content.

        Args:
            context: all tokens before the turn, because a prompt may have opened its thought.

        Raises:
            ValueError: the parser fails on the turn.
        """
        return self._parse_with(self.parsers, context, ids, schemas)

    def write(
        self, thought: str, calls: tuple[ToolCall, ...], schemas: Sequence[str], follows_result: bool
    ) -> list[int]:
        """Return the tokens of a turn with these calls, in the template's form.

        Raises:
            ValueError: that form cannot hold them, as when it has room for only one.
        """
        earlier_turns = (rendering.PROBE_CALL, rendering.PROBE_RESULT) if follows_result else ()
        try:
            context, ids = rendering.render_example(
                self.tokenizer, "x", thought, tool_use=ToolUse(turns=earlier_turns), calls=calls
            )
        except BadInput as e:
            raise ValueError(str(e.__cause__ or e)) from e

        if len(self.parse(context, ids, schemas).get("tool_calls", ())) != len(calls):
            raise ValueError("make one call at a time, in the form that the instructions show")
        return ids

    def _parse_with(
        self, parsers: Parsers, context: Sequence[int], ids: Sequence[int], schemas: Sequence[str]
    ) -> dict[str, Any]:
        text = self._decode(ids[:-1] if ids and ids[-1] in self._end_ids else ids)
        tools = [json.loads(schema) for schema in schemas]

        # A call that is only drafted in a thought is not made, so the parser gets what follows the thought.
        thought = ""
        if not parsers.reasoning:
            thought, text = split_thought(self._mark_thought(context, text))
        unclosed = _OPEN_THOUGHT.match(text)
        if unclosed:
            text = text[unclosed.end() :]
        turn = vllm_internals.parse_turn(self._parsers_tokenizer, *parsers, text, tools)

        # Some parsers drop a call that they cannot read. It must stay in the text, to be counted.
        has_unread_call = not turn.calls and has_call_markup(text)
        content = turn.content if turn.calls or (parsers.reasoning and not has_unread_call) else text
        thought = thought or turn.thought
        if unclosed and not has_unread_call:  # only a call can end such a thought
            thought = content
            content = ""

        optional = {"reasoning_content": thought.strip(), "tool_calls": [_format_call(*call) for call in turn.calls]}
        return {"role": "assistant", "content": content.strip()} | {k: v for k, v in optional.items() if v}

    def _mark_thought(self, context: Sequence[int], text: str) -> str:
        """Return the turn with its thought in `<think>` tags, also if the prompt has opened it."""
        if rendering.has_thought_tokens(self.tokenizer):
            text = rendering.normalise_thought_marks(text)
        return rendering.find_opened_thought(self.tokenizer, context) + text

    def _decode(self, ids: Sequence[int]) -> str:
        return str(self.tokenizer.decode(list(ids), clean_up_tokenization_spaces=False))

    def _choose_parsers(self) -> Parsers:
        call = ToolCall("edit", json.dumps(_PROBE_ARGUMENTS))
        context, ids = rendering.render_example(self.tokenizer, "x", "", calls=(call,))

        for parsers in self._list_candidates():
            with suppress(ValueError):
                message = self._parse_with(parsers, context, ids, [json.dumps(_PROBE_SCHEMA)])
                if message.get("tool_calls") == [_format_call(call.name, call.arguments)]:
                    return parsers
        raise BadInput(
            f"no parser of vLLM can read the tool calls of {self.tokenizer.name_or_path}, which look like "
            f"{self._decode(ids)!r}; add a response_template to its tokenizer_config.json"
        )

    def _list_candidates(self) -> list[Parsers]:
        """List the likely parsers first. Among the others is `hf`, which follows the model's `response_template`."""
        template = str(self.tokenizer.get_chat_template())
        likely = [parsers for mark, parsers in PARSERS_BY_MARK.items() if mark in template]
        names = sorted(vllm_internals.list_tool_parsers(), key=lambda name: (name in _ANY_JSON, name))
        return likely + [Parsers(name) for name in names if name != vllm_internals.HARMONY]


def _format_call(name: str, arguments: str) -> dict[str, Any]:
    """Leave out the parser's id, which is random. Arguments that are no JSON stay a text."""
    function: dict[str, Any] = {"name": name, "arguments": arguments}
    with suppress(ValueError, RecursionError):
        function["arguments"] = json.loads(arguments)
    return {"type": "function", "function": function}
