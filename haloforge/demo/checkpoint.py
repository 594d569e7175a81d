"""Writes the tokenizer and the randomly initialised checkpoint from which the demo's base model is trained.

The tokenizer must be a Qwen2 tokenizer. AutoTokenizer rebuilds that family's pre-tokenizer from the vocabulary and
merges, so any other kind would encode differently in the engine than in training.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from haloforge.demo.corpus import CorpusRow

END_TOKEN = "<|im_end|>"
PAD_TOKEN = "<|endoftext|>"
CHAT_TEMPLATE = (
    "{% for message in messages %}"
    "<|{{ message['role'] }}|>{{ message['content'] }}" + END_TOKEN + "{% endfor %}"
    "{% if add_generation_prompt %}<|assistant|>{% endif %}"
)
"""A minimal template that adds only three tokens to a prompt, so that the tiny model's capacity goes to the task."""
VOCABULARY_SIZE = 1000
"""An upper limit; the corpus gives fewer tokens."""
MODEL_SHAPE: dict[str, Any] = {
    "hidden_size": 192,
    "intermediate_size": 512,
    "num_hidden_layers": 4,
    "num_attention_heads": 6,
    "num_key_value_heads": 6,
    "max_position_embeddings": 256,
    "tie_word_embeddings": True,
    "initializer_range": 0.06,
    "rope_parameters": {"rope_type": "default", "rope_theta": 10000.0},
}


def write_tokenizer(rows: Iterable[CorpusRow], folder: Path) -> None:
    """Train a tokenizer on the rows' prompts and completions, and save it in `folder`."""
    texts = (text for row in rows for text in (row["prompt"], row["completion"]))
    tokenizer = train_tokenizer(texts, END_TOKEN, ("<|system|>", "<|user|>", "<|assistant|>"))
    tokenizer.model_max_length = MODEL_SHAPE["max_position_embeddings"]
    tokenizer.chat_template = CHAT_TEMPLATE
    tokenizer.save_pretrained(str(folder))


def train_tokenizer(texts: Iterable[str], end: str, marks: Sequence[str]) -> Any:
    """Train a byte-pair tokenizer in which digits stay single tokens. `end` is the token that ends an answer."""
    from transformers import Qwen2Tokenizer

    tokenizer: Any = Qwen2Tokenizer().train_new_from_iterator(
        texts, vocab_size=VOCABULARY_SIZE, new_special_tokens=[end, *marks], show_progress=False
    )
    tokenizer.eos_token = end
    tokenizer.pad_token = PAD_TOKEN
    return tokenizer


def write_config(folder: Path) -> None:
    """Write the model's config.json beside the tokenizer in `folder`.

    The JSON is written directly, because importing transformers' config classes loads torch, which takes seconds.
    """
    tokenizer = json.loads((folder / "tokenizer.json").read_text(encoding="utf-8"))
    added_token_ids = {token["content"]: token["id"] for token in tokenizer["added_tokens"]}
    config = {
        "architectures": ["Qwen2ForCausalLM"],
        "model_type": "qwen2",
        "vocab_size": len(tokenizer["model"]["vocab"].keys() | added_token_ids.keys()),
        "eos_token_id": added_token_ids[END_TOKEN],
        "pad_token_id": added_token_ids[PAD_TOKEN],
        "bos_token_id": None,
        **MODEL_SHAPE,
    }
    (folder / "config.json").write_text(json.dumps(config, indent=2) + "\n", encoding="utf-8")


def write_random_model(source: Path, folder: Path, seed: int) -> None:
    """Write a randomly initialised model, float32, of the config in `source` to `folder`."""
    import torch
    from transformers import Qwen2Config, Qwen2ForCausalLM
    from transformers.utils import logging

    logging.disable_progress_bar()
    config = Qwen2Config.from_pretrained(str(source))
    with torch.random.fork_rng(devices=[]):
        torch.manual_seed(seed)
        model = Qwen2ForCausalLM(config)
    model.save_pretrained(str(folder))
