"""Reads the tool calls in a model's turn, with transformers' parser and the model's response template."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from haloforge.config import ModelBlock
from haloforge.core.errors import BadInput
from haloforge.judge.tasks.messages import format_messages
from haloforge.model import rendering

TAGGED_JSON = {
    "defaults": {"role": "assistant"},
    "start_anchor": "<a text that no prompt has>",
    "fields": {
        "tool_calls": {
            "open": "<tool_call>",
            "close": "</tool_call>",
            "repeats": True,
            "content": "json",
            "transform": {"type": "function", "function": "{content}"},
        },
        "content": {"content": "text"},
    },
}
"""The response template for models that TRL does not know, and that write JSON between tags, as granite does."""


class CallParser:
    """Raises BadInput if the model cannot be shown tools, or if a call that its template writes cannot be read back."""

    def __init__(self, model_dir: str, model: ModelBlock) -> None:
        self.tokenizer: Any = rendering.load_tokenizer(model_dir, model.trust_remote_code, model.template)
        rendering.require_tool_turns(self.tokenizer)
        self._end_ids = rendering.find_stop_token_ids(self.tokenizer, model_dir)

        if getattr(self.tokenizer, "response_template", None) is None:
            from trl import add_response_schema

            with suppress(ValueError):  # TRL does not know this chat template
                add_response_schema(self.tokenizer)
        self._has_template = getattr(self.tokenizer, "response_template", None) is not None
        self._check()

    def parse(self, context: Sequence[int], ids: Sequence[int], schemas: Sequence[str]) -> dict[str, Any]:
        """Return the message in a turn's tokens. Raises ValueError if it has a call that cannot be read.

        Args:
            context: all tokens before the turn, because a prompt may have opened its thought.
        """
        tools = [json.loads(schema) for schema in schemas]
        end = self._decode(ids[-1:]) if ids and ids[-1] in self._end_ids else ""
        text = self._decode(ids)
        try:
            if self._has_template:
                message = self.tokenizer.parse_response(text, prefix=self._decode(context), tools=tools)
            else:
                message = self.tokenizer.parse_response(text.removesuffix(end), TAGGED_JSON, prefix="", tools=tools)
        except (TypeError, LookupError, AttributeError, RecursionError) as e:  # JSON of another shape
            raise ValueError(str(e)) from e

        content = (message or {}).get("content") or ""
        return {**(message or {}), "role": "assistant", "content": content.removesuffix(end)}

    def _decode(self, ids: Sequence[int]) -> str:
        return str(self.tokenizer.decode(list(ids), clean_up_tokenization_spaces=False))

    def _check(self) -> None:
        prompt_ids, call_ids = rendering.render_example(self.tokenizer, "x", "", calls=rendering.PROBE_CALL.calls)
        (written,) = format_messages([rendering.PROBE_CALL])[0]["tool_calls"]
        with suppress(ValueError):
            calls = self.parse(prompt_ids, call_ids, ()).get("tool_calls") or []
            if [call.get("function") for call in calls] == [written["function"]]:
                return
        raise BadInput(
            f"neither transformers nor TRL can read the tool calls of {self.tokenizer.name_or_path}, which look like "
            f"{self._decode(call_ids)!r}; add a response_template to its tokenizer_config.json"
        )
