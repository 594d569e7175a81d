"""Tiny models with published chat templates that take tools, and a conversation for them."""

from __future__ import annotations

import json
import re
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

MOVE_PARAMETERS = {
    "type": "object",
    "properties": {
        "source": {"type": "string", "description": 'A "shelf" <1 & 2>, or Zürich'},
        "count": {"type": "integer", "description": "How many"},
        "bins": {"type": "array", "items": {"type": "integer"}, "description": "Where to"},
        "gently": {"type": "boolean", "description": "With care"},
        "mode": {"type": "string", "enum": ["cart", "hand"], "description": "By what"},
    },
    "required": ["source", "count", "bins"],
}
MOVE = {"type": "function", "function": {"name": "move", "description": "Moves it", "parameters": MOVE_PARAMETERS}}
MOVE_ARGUMENTS = {"source": "a<b", "count": 17, "bins": [1, 2], "gently": True}
"""A tool whose schema and arguments Go's JSON would write differently: in spaces, escapes and the order of keys."""


def build_tool_tokenizer(folder: Path, template: str = "qwen2_5"):
    """Save a tokenizer with one of TRL's templates into `folder`. As in Qwen's, its tags for tools are not special."""
    tokenizer = build_tokenizer(folder)
    tokenizer.add_tokens(["<tool_call>", "</tool_call>", "<tool_response>", "</tool_response>"])
    tokenizer.chat_template = read_trl_template(template)
    tokenizer.eos_token = "<|im_end|>"
    tokenizer.save_pretrained(folder)
    return tokenizer


_MARK = re.compile(r"<\|\w+\|?>|<\w+\|>|\[/?[A-Z_]+\]|<｜[^｜]+｜>|<\|\"\|>")


def build_family_tokenizer(folder: Path, template: str, stop_tokens: tuple[str, ...]) -> None:
    """Save a tokenizer with a token for each byte and each mark of the template's text. The first stop token is EOS."""
    from tokenizers import Tokenizer, decoders, models, pre_tokenizers
    from transformers import PreTrainedTokenizerFast

    alphabet = sorted(pre_tokenizers.ByteLevel.alphabet())
    inner = Tokenizer(models.BPE({character: id_ for id_, character in enumerate(alphabet)}, []))
    inner.pre_tokenizer = pre_tokenizers.ByteLevel(add_prefix_space=False)
    inner.decoder = decoders.ByteLevel()

    tokenizer = PreTrainedTokenizerFast(tokenizer_object=inner, eos_token=stop_tokens[0], bos_token="<bos>")
    tokenizer.add_tokens(sorted({*_MARK.findall(template), *stop_tokens}), special_tokens=True)
    tokenizer.chat_template = template
    tokenizer.save_pretrained(folder)
    stop_ids = tokenizer.convert_tokens_to_ids(list(stop_tokens))
    (folder / "generation_config.json").write_text(json.dumps({"eos_token_id": stop_ids}))


PUBLISHED_TEMPLATES = (
    *("qwen2_5", "qwen3", "qwen3_instruct_2507", "qwen3_thinking_2507", "qwen3_coder"),
    *("qwen3_5_think", "qwen3_5_nothink", "qwen3_6_v2", "qwen3_8_v2"),
    *("llama3", "llama3_1", "llama3_2", "gemma", "gemma3", "gemma4", "gemma4_v2", "gptoss", "deepseek_r1_distill"),
    *("mistral_nemo", "mistral_7b_v0_3", "phi3_5", "phi4", "smollm2", "smollm3", "tinyllama"),
)
"""TRL's copies of the templates of known models and their relatives."""


def build_template_tokenizer(folder: Path, template: str):
    """Save a tokenizer with one of TRL's templates and a BOS token into `folder`."""
    tokenizer = build_tool_tokenizer(folder, template)
    tokenizer.add_special_tokens({"bos_token": "<bos>"})
    tokenizer.save_pretrained(folder)
    return tokenizer
