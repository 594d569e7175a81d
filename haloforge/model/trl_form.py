"""Decodes an answer as TRL's GRPOTrainer does for its reward functions (`verifier.args.trl_form`).

haloforge's own text of an answer always has the whole thought between `<think>` and `</think>`, so that verifiers can
skip it. TRL decodes only the sampled tokens, and splits them into fields if the tokenizer says how.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from haloforge.core.records import Sample, TrlCompletion
from haloforge.model import rendering

if TYPE_CHECKING:
    from transformers import PreTrainedTokenizerBase


def decode_as_trl(tokenizer: PreTrainedTokenizerBase, sample: Sample) -> TrlCompletion:
    ids = list(sample.token_ids)
    text = str(tokenizer.decode(ids, skip_special_tokens=True))
    if not _parses_responses(tokenizer):
        return TrlCompletion(text, {"role": "assistant", "content": text})

    from haloforge.model.trl_internals import parse_response

    return TrlCompletion(text, parse_response(tokenizer, ids, prefix=list(sample.prompt_token_ids)))


def explain_difference(tokenizer: PreTrainedTokenizerBase, prompt_ids: list[int], is_chat: bool) -> str | None:
    """Say how TRL's form of an answer to this prompt differs from haloforge's. None: it does not.

    Args:
        is_chat: the reward function gets messages, and not texts.
    """
    if is_chat and _parses_responses(tokenizer):
        return "TRL would move this model's thoughts and tool calls from `content` into fields of their own"
    if rendering.find_opened_thought(tokenizer, prompt_ids):
        return "this model's template opens the thought, and haloforge's completions begin with that <think>"
    if rendering.has_thought_tokens(tokenizer):
        return "haloforge replaces this model's thought markers with <think> and </think>"
    return None


def _parses_responses(tokenizer: PreTrainedTokenizerBase) -> bool:
    return any(getattr(tokenizer, name, None) is not None for name in ("response_template", "response_schema"))
