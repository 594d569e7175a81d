"""Fill-in-the-middle: the formats in which models complete code between a prefix and a suffix."""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, NamedTuple

from haloforge.model.plain_format import is_plain

if TYPE_CHECKING:
    from transformers import PreTrainedTokenizerBase


class InfillFormat(NamedTuple):
    """The special tokens that come before the prefix, the suffix and the middle, which the model writes."""

    prefix: str
    suffix: str
    middle: str

    def join(self, before: str, after: str) -> str:
        return f"{self.prefix}{before}{self.suffix}{after}{self.middle}"


INFILL_FORMATS = (
    InfillFormat("<|fim_prefix|>", "<|fim_suffix|>", "<|fim_middle|>"),  # Qwen2.5-Coder, CodeGemma
    InfillFormat("<fim_prefix>", "<fim_suffix>", "<fim_middle>"),  # StarCoder2
    InfillFormat("<\uff5cfim▁begin\uff5c>", "<\uff5cfim▁hole\uff5c>", "<\uff5cfim▁end\uff5c>"),  # DeepSeek-Coder
)
_OTHER_ENDS = ("<|file_sep|>", "<|fim_pad|>", "<|file_separator|>", "<file_sep>", "<fim_pad>")
"""The tokens besides EOS with which these models end the middle."""
_DOCUMENT_END = "<|endoftext|>"
"""Qwen's chat models end a middle with their base model's end token, not with their own EOS."""


@lru_cache(8)
def find_infill_tokens(tokenizer: PreTrainedTokenizerBase) -> InfillFormat | None:
    """Return the format whose tokens are in the vocabulary, for a base model or a chat model alike."""
    added_tokens = tokenizer.get_added_vocab()
    for infill_format in INFILL_FORMATS:
        if all(mark in added_tokens for mark in infill_format):
            return infill_format
    return None


def find_infill_format(tokenizer: PreTrainedTokenizerBase) -> InfillFormat | None:
    """Return a base model's fill-in-the-middle format, or None for a chat model.

    Qwen's base models have a chat template too. They are recognised because their EOS is not its end-of-turn token.
    """
    template = str(tokenizer.chat_template or "")
    is_base = is_plain(template) or ("<|im_end|>" in template and tokenizer.eos_token != "<|im_end|>")
    return find_infill_tokens(tokenizer) if is_base else None


@lru_cache(8)
def list_middle_ends(tokenizer: PreTrainedTokenizerBase) -> tuple[int, ...]:
    """Return the ids of the tokens that end a middle. The first is the one that training teaches."""
    added_tokens = tokenizer.get_added_vocab()
    end = added_tokens.get(_DOCUMENT_END, tokenizer.eos_token_id)
    return (int(end), *(added_tokens[mark] for mark in _OTHER_ENDS if mark in added_tokens))
