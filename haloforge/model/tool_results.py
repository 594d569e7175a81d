"""Encodes tools' results as the tokens between two turns of the model.

Tokens are only ever appended. Rendering the conversation anew could change the tokens that the model has sampled.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from haloforge.config import ModelBlock
from haloforge.core.errors import BadInput
from haloforge.core.records import ToolCall, Turn
from haloforge.model import rendering

_BREAK = "\U0010fffc"
"""A private-use character that marks where a text is cut in two before it is encoded."""


class ResultEncoder:
    """Raises BadInput if the chat template rewrites earlier turns, and TRL has no variant of it that does not."""

    def __init__(self, model_dir: str, model: ModelBlock) -> None:
        self._tokenizer = rendering.load_tokenizer(model_dir, model.trust_remote_code, model.template)
        self._end_ids = rendering.find_stop_token_ids(self._tokenizer, model_dir)

        # Some tokenizers have added tokens for runs of blanks, which are ordinary text.
        control_tokens = [token for token in self._tokenizer.get_added_vocab() if len(token.strip()) > 1]
        self._control_start = re.compile(f"(?={'|'.join(map(re.escape, control_tokens)) or '(?!)'}).", re.S)

        self._takes_several_calls = self._try_several_calls()
        self.training_template: str | None = None
        """TRL's variant of the chat template, if it is needed."""
        if not self._keeps_earlier_turns():
            self._use_training_template()

    def encode(self, results: Sequence[Turn]) -> list[int]:
        """Return the tokens from the end of a turn with calls, through their results, to the model's next turn."""
        text = self._format([replace(result, text=self._break_control_tokens(result.text)) for result in results])
        ids = [id_ for piece in text.split(_BREAK) for id_ in rendering.encode_continuation(self._tokenizer, piece)]

        # GLM ends a turn with the token that opens the next one, so the model has written that already.
        return ids[1:] if ids[0] in self._end_ids else ids

    def _break_control_tokens(self, text: str) -> str:
        """Cut each control token after its first character, so that it is encoded as text and forges no turn."""
        return self._control_start.sub(lambda match: match[0] + _BREAK, text.replace(_BREAK, "\ufffd"))

    def _format(self, results: Sequence[Turn]) -> str:
        """Return what the results add to a made-up conversation. Some templates look up the name of each call."""
        calls = tuple(ToolCall(result.tool_name, "{}", result.call_id) for result in results)
        turns = [Turn("user", "x"), Turn("assistant", "", calls if self._takes_several_calls else calls[:1])]
        before = rendering.format_conversation(self._tokenizer, turns).rstrip()
        after = rendering.format_conversation(self._tokenizer, [*turns, *results])
        if not after.startswith(before):
            raise _RewritesTurns(
                f"the chat template of {self._tokenizer.name_or_path} rewrites earlier turns once a tool has answered, "
                "and TRL has no training variant of it; set model.chat_template to a template that only appends"
            )
        return after[len(before) :]

    def _try_several_calls(self) -> bool:
        """Llama's template refuses a turn with several calls, which its parser reads all the same."""
        calls = (ToolCall("first", "{}"), ToolCall("second", "{}"))
        try:
            rendering.format_conversation(self._tokenizer, [Turn("user", "x"), Turn("assistant", "", calls)])
        except BadInput:
            return False
        return True

    def _keeps_earlier_turns(self) -> bool:
        try:
            self._format([rendering.PROBE_RESULT])
        except _RewritesTurns:
            return False
        return True

    def _use_training_template(self) -> None:
        from trl import get_training_chat_template

        with suppress(ValueError):  # TRL does not know this template
            self.training_template = get_training_chat_template(self._tokenizer)
        self._tokenizer.chat_template = self.training_template or self._tokenizer.chat_template
        self._format([rendering.PROBE_RESULT])


class _RewritesTurns(BadInput):
    pass
