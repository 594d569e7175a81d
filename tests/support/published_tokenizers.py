"""Tokenizers with the published chat template and special tokens of a family, and of a kind that llama.cpp converts.

Templates are TRL's and llama.cpp's copies. llama.cpp takes a byte-level vocabulary only if it knows it, so those come
from its own tests. It takes any SentencePiece vocabulary, so that one is trained here.
"""

from __future__ import annotations

import importlib.util
import re
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple


class Recipe(NamedTuple):
    vocabulary: str
    template: str | None
    end: str
    """The token with which the published model ends an answer."""
    eos: str | None = None
    """None if it is `end`."""
    bos: str | None = None


_GEMMA3 = Recipe("gemma", "gemma3", "<end_of_turn>", "<eos>", "<bos>")
_GEMMA4 = Recipe("gemma", "google-gemma-4-31B-it", "<turn|>", "<eos>", "<bos>")
_MISTRAL = Recipe("llama", "mistralai-Mistral-Nemo-Instruct-2407", "</s>", bos="<s>")
RECIPES = {
    "qwen2": Recipe("qwen2", "qwen2_5", "<|im_end|>"),
    "qwen3": Recipe("qwen2", "qwen3", "<|im_end|>"),
    "qwen3_moe": Recipe("qwen2", "Qwen3-Coder", "<|im_end|>"),
    "qwen3_5": Recipe("qwen2", "Qwen3.5-4B", "<|im_end|>"),
    "qwen3_8": Recipe("qwen2", "qwen3_8_v2", "<|im_end|>"),
    "qwen3_5_moe": Recipe("qwen2", "qwen3_6_v2", "<|im_end|>"),
    "qwen4_exp": Recipe("qwen2", "qwen3_8_v2", "<|im_end|>"),  # the 27B's template
    "llama": Recipe("gpt-2", "meta-llama-Llama-3.1-8B-Instruct", "<|eot_id|>", bos="<|begin_of_text|>"),
    "smollm3": Recipe("gpt-2", "HuggingFaceTB-SmolLM3-3B", "<|im_end|>"),
    "mistral": _MISTRAL,
    "mixtral": _MISTRAL,  # neither project has a copy of Mixtral's own template
    "phi3": Recipe("llama", "phi3_5", "<|end|>", "<|endoftext|>", "<s>"),
    "starcoder2": Recipe("gpt-2", None, "<|endoftext|>"),  # a base model
    "falcon": Recipe("gpt-2", None, "<|endoftext|>"),  # nor of Falcon's
    "gpt_oss": Recipe("gpt-2", "gptoss", "<|return|>"),
    "granitemoehybrid": Recipe("gpt-2", "ibm-granite-granite-4.0", "<|end_of_text|>"),
    "gemma3_text": _GEMMA3,
    "gemma3": _GEMMA3,
    "gemma4": _GEMMA4._replace(template="gemma4"),
    "gemma4_31b": _GEMMA4,
    "gemma4_moe": _GEMMA4,
}
"""By the name of a layout in published_layouts.py."""
LLAMA_CPP_PARTS = ("models/templates/", "models/ggml-vocab-qwen2.gguf", "models/ggml-vocab-gpt-2.gguf")
"""What `build_published_tokenizer` reads of llama.cpp's source."""

_MARK = re.compile(r"<\|\w+\|?>|<\w+\|>|<\w+_of_turn>|\[/?INST\]")


def read_trl_template(name: str) -> str | None:
    file = Path(importlib.util.find_spec("trl").origin).with_name("chat_templates") / f"{name}.jinja"
    return file.read_text() if file.exists() else None


def build_published_tokenizer(folder: Path, family: str, llama_cpp: Path, corpus: str) -> Any:
    """Return the tokenizer. A SentencePiece model is trained on `corpus`, and written into `folder`."""
    import transformers

    vocabulary, name, end, eos, bos = RECIPES[family]
    template = name and (read_trl_template(name) or (llama_cpp / f"models/templates/{name}.jinja").read_text())
    marks = sorted({*_MARK.findall(template or ""), end, eos or end, bos or end})
    if vocabulary in ("gemma", "llama"):
        train_sentencepiece(folder, corpus, vocabulary, marks)
        kind = transformers.GemmaTokenizer if vocabulary == "gemma" else transformers.LlamaTokenizer
        tokenizer = kind.from_pretrained(folder)
    else:
        data = (llama_cpp / f"models/ggml-vocab-{vocabulary}.gguf").read_bytes()
        ids = {token: n for n, token in enumerate(_read_strings(data, b"tokenizer.ggml.tokens")) if n < 151644}
        merges = [tuple(pair.split(" ")) for pair in _read_strings(data, b"tokenizer.ggml.merges")]
        kind = transformers.Qwen2Tokenizer if vocabulary == "qwen2" else transformers.GPT2Tokenizer
        tokenizer = kind(vocab=ids, merges=merges)
    tokenizer.add_special_tokens({"additional_special_tokens": marks})
    tokenizer.eos_token, tokenizer.bos_token, tokenizer.chat_template = eos or end, bos, template
    if family.startswith(("gemma", "mi")):
        tokenizer.add_bos_token = True
    if family in ("qwen3", "qwen3_5", "qwen3_8", "qwen3_5_moe", "qwen4_exp", "smollm3"):
        tokenizer.add_tokens(["<think>", "</think>"])
    return tokenizer


def train_sentencepiece(folder: Path, corpus: str, style: str, marks: list[str]) -> None:
    import sentencepiece

    gemma = {"pad_id": 0, "eos_id": 1, "bos_id": 2, "unk_id": 3, "bos_piece": "<bos>", "eos_piece": "<eos>"}
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "tokenizer.model").open("wb") as file:
        sentencepiece.SentencePieceTrainer.train(
            sentence_iterator=iter([corpus] * 10),
            model_writer=file,
            control_symbols=[mark for mark in marks if mark not in ("<s>", "</s>", "<bos>", "<eos>")],
            user_defined_symbols=[f"<unused{n}>" for n in range(100)],
            **{"model_type": "bpe", "vocab_size": 500, "hard_vocab_limit": False, "byte_fallback": True},
            **{"normalization_rule_name": "identity", "remove_extra_whitespaces": False, "minloglevel": 2},
            **({**gemma, "add_dummy_prefix": False} if style == "gemma" else {}),
        )


def _read_strings(gguf: bytes, key: bytes) -> Iterator[str]:
    at = gguf.index(key) + len(key) + 16  # behind the array's type, its items' type and their count
    for _ in range(*struct.unpack_from("<Q", gguf, at - 8)):
        (size,) = struct.unpack_from("<Q", gguf, at)
        at += 8 + size
        yield gguf[at - size : at].decode()
