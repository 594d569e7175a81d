"""Tiny models with published chat templates that take tools, and a conversation for them."""

from __future__ import annotations

from pathlib import Path

from tests.support.published_tokenizers import read_trl_template
from tests.support.tiny_models import build_tokenizer

PARAMETERS = {"type": "object", "properties": {"article": {"type": "string"}}, "required": ["article"]}
FUNCTION = {"name": "count", "description": "Counts an article in the store", "parameters": PARAMETERS}
SCHEMA = {"type": "function", "function": FUNCTION}
QUESTION = {"role": "user", "content": "How many bolts?"}
CALL = {
    "role": "assistant",
    "content": "",
    "tool_calls": [{"type": "function", "function": {"name": "count", "arguments": {"article": "bolts"}}}],
}
RESULT = {"role": "tool", "name": "count", "content": "1717 in aisle four"}
ANSWER = {"role": "assistant", "content": "1717"}
CALL_TEXT = '<tool_call>\n{"name": "count", "arguments": {"article": "bolts"}}\n</tool_call>'


def build_tool_tokenizer(folder: Path, template: str = "qwen2_5"):
    """Save a tokenizer with one of TRL's templates into `folder`. As in Qwen's, its tags for tools are not special."""
    tokenizer = build_tokenizer(folder)
    tokenizer.add_tokens(["<tool_call>", "</tool_call>", "<tool_response>", "</tool_response>"])
    tokenizer.chat_template = read_trl_template(template)
    tokenizer.eos_token = "<|im_end|>"
    tokenizer.save_pretrained(folder)
    return tokenizer
