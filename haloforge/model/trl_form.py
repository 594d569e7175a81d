"""Decodes an answer as TRL's GRPOTrainer does for its reward functions. verl's `solution_str` is the same text.

haloforge's own text of an answer always has the whole thought between `<think>` and `</think>`, so that verifiers can
skip it. TRL decodes only the sampled tokens, and splits them into fields if the tokenizer says how.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from haloforge.core.records import TrlCompletion

if TYPE_CHECKING:
    from transformers import PreTrainedTokenizerBase


def decode_as_trl(tokenizer: PreTrainedTokenizerBase, prompt_ids: Sequence[int], ids: Sequence[int]) -> TrlCompletion:
    text = str(tokenizer.decode(list(ids), skip_special_tokens=True))
    if not _parses_responses(tokenizer):
        return TrlCompletion(text, {"role": "assistant", "content": text})

    from haloforge.model.trl_internals import parse_response

    return TrlCompletion(text, parse_response(tokenizer, list(ids), prefix=list(prompt_ids)))


def _parses_responses(tokenizer: PreTrainedTokenizerBase) -> bool:
    return any(getattr(tokenizer, name, None) is not None for name in ("response_template", "response_schema"))
