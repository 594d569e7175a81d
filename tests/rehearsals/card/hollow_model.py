"""A model of real size whose weights are holes in a file, with tasks and a reward for it.

All its logits are 0, so it samples every token equally often. That is enough to see where the memory goes.
"""

from __future__ import annotations

import json
import random
import struct
from pathlib import Path

from haloforge.model.known import find_known_model
from tests.support.tiny_models import build_tokenizer

PROMPT_TOKENS = 600
STOP = "7"
"""Two in five of the model's tokens contain this, so as a stop string it keeps answers short."""
COIN = """
import zlib

def coin(completions, **_):
    return [float(zlib.crc32(str(completion).encode()) % 2) for completion in completions]
"""


def write_hollow_model(folder: Path, family: str = "qwen2.5-coder", size: str = "7b", **changes) -> Path:
    """Write one of haloforge's known models, with `changes` to its config."""
    import torch
    from transformers import AutoConfig, AutoModelForCausalLM

    config = AutoConfig.for_model(**{**find_known_model(family, size).config, **changes})
    with torch.device("meta"):
        model = AutoModelForCausalLM.from_config(config, dtype=torch.bfloat16)
    config.architectures = [type(model).__name__]
    config.save_pretrained(folder)

    write_tokenizer(folder, config.vocab_size)
    write_holes(folder / "model.safetensors", dict(model.named_parameters()))
    return folder


def write_tokenizer(folder: Path, vocabulary_size: int) -> None:
    """Write the tests' tiny tokenizer, filled up with numbered words so that every token has a text."""
    known = len(build_tokenizer(folder))
    file = folder / "tokenizer.json"
    tokenizer = json.loads(file.read_text())
    vocabulary = tokenizer["model"]["vocab"]
    vocabulary |= {token["content"]: token["id"] for token in tokenizer["added_tokens"]}
    vocabulary |= {f"w{number}": number for number in range(known, vocabulary_size)}
    file.write_text(json.dumps(tokenizer))


def write_holes(file: Path, weights: dict) -> None:
    """Write a safetensors file that has a header, and takes no disk for the rest."""
    header = {"__metadata__": {"format": "pt"}}
    offset = 0
    for name, weight in weights.items():
        header[name] = {"dtype": "BF16", "shape": list(weight.shape), "data_offsets": [offset, offset + weight.nbytes]}
        offset += weight.nbytes

    text = json.dumps(header).encode()
    text += b" " * (-len(text) % 8)
    with file.open("wb") as output:
        output.write(struct.pack("<Q", len(text)) + text)
        output.truncate(output.tell() + offset)


def write_coin_run(folder: Path, tasks: int, prompt_tokens: int = PROMPT_TOKENS, **changes) -> list[str]:
    """Write a hollow 7B, tasks and a coin as the reward. Return the command that trains on them for one cycle."""
    write_hollow_model(folder / "hollow", **changes)
    (folder / "coin.py").write_text(COIN)

    # The tokenizer takes each digit as a token.
    chance = random.Random(0)
    rows = [{"prompt": "".join(chance.choices("0123456789", k=prompt_tokens))} for _ in range(tasks)]
    (folder / "tasks.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    return [
        *("haloforge", "raft", "train", "--model=hollow", "--tasks=tasks.jsonl", "--verifier=coin.py:coin"),
        *("--cycles=1", "--output=run", f"--set=generation.stop=['{STOP}']"),
        *("--set=evaluation.holdout=0", "--set=evaluation.validation_share=0"),
    ]
