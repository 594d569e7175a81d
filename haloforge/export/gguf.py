"""Writes GGUF files for llama.cpp and Ollama, using llama.cpp's own converter and quantiser."""

from __future__ import annotations

import importlib.util
import json
import logging
import os
import re
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

from haloforge.core.errors import BadInput, RunStopped
from haloforge.export import llama_cpp
from haloforge.export.programs import PYTHON, explain_failure, run_program
from haloforge.model.metadata import read_config, read_text_config
from haloforge.model.rendering import find_end_token_id, load_tokenizer, render_prompt

log = logging.getLogger("haloforge")

QUANTISATION_TYPES = {"q4_0": 2, "q4_k_m": 15, "q5_k_m": 17, "q6_k": 18, "q8_0": 7}
"""Quantisation type → its number in llama.cpp (`llama_ftype`), ordered from the smallest file to the largest."""
SMALLEST = "smallest"
"""The value of `--quantize` that asks for the smallest type that solves nearly as many tasks as the trained model."""
_LOAD_GGUF = """
import sys, xllamacpp
settings = xllamacpp.CommonParams()
settings.model.path, settings.n_ctx, settings.n_parallel, settings.warmup = sys.argv[1], 256, 1, False
settings.cpuparams.n_threads = 1
server = xllamacpp.Server(settings)
for token in sys.argv[2:]:
    reply = server.handle_completions({"prompt": [int(token)], "max_tokens": 1, "grammar": 'root ::= "a"'})
    if "choices" not in reply:
        print("not a number after", token)
"""
"""Loads a file, and asks it one prompt of one token for each further argument. A grammar fails on logits of NaN."""
_SET_METADATA = """
import gguf, json, sys
reader = gguf.GGUFReader(sys.argv[1], "r+")
for key, values in json.loads(sys.argv[2]).items():
    field = reader.get_field(key)
    for index, value in zip(field.data if field else [], values):
        field.parts[index][0] = value
reader.data.flush()
"""


class Tools(NamedTuple):
    converter: Path
    """The folder with llama.cpp's converter."""
    quantiser: Sequence[str]
    """The command that quantises; empty if none is needed."""


def find_tools(quantize: str | None, checkout: str | None = None) -> Tools:
    """Return the converter, and the quantiser if `quantize` needs it. They are fetched if they are not installed.

    Args:
        checkout: a llama.cpp source folder to use instead. Its quantiser is used only if it has been built.

    Raises:
        MissingTool: a tool is neither installed nor available to fetch.
        BadInput: `quantize` is unknown, or `checkout` has no converter.
    """
    known_types = (*QUANTISATION_TYPES, "f16", SMALLEST)
    if quantize and quantize not in known_types:
        raise BadInput(f"--quantize {quantize} is not known: use {', '.join(known_types)}")

    converter = Path(checkout) if checkout else llama_cpp.find_source()
    if not (converter / llama_cpp.CONVERTER).is_file():
        raise BadInput(f"{converter} has no {llama_cpp.CONVERTER}: give the folder of llama.cpp's source")
    if quantize in (None, "f16"):
        return Tools(converter, ())
    built_quantiser = converter.absolute() / "build/bin/llama-quantize"
    return Tools(converter, [str(built_quantiser)] if built_quantiser.is_file() else llama_cpp.find_quantiser())


def has_4_bit_experts(model: Path) -> bool:
    """Return whether a model is stored in MXFP4, as gpt-oss is. llama.cpp does not quantise that again."""
    return (read_config(model).get("quantization_config") or {}).get("quant_method") == "mxfp4"


def convert_model(model: Path, target: Path, converter: Path) -> None:
    """Write a full model as the f16 file `target`."""
    command = (sys.executable, converter / llama_cpp.CONVERTER, model, "--outfile", target, "--outtype", "f16")
    environment = {**os.environ, "PYTHONPATH": str(converter / "gguf-py")}
    process = run_program(*command, env=environment)
    if process.returncode or not target.is_file():
        cause = explain_failure(process)
        if "pre-tokenizer was not recognized" in cause:
            raise RunStopped("llama.cpp does not know this model's tokenizer, so there is no GGUF of it")
        raise RunStopped(f"llama.cpp's converter cannot read this model: {cause}")

    changes = _list_token_changes(model) | _list_layer_changes(model)
    if changes:
        process = run_program(*PYTHON, "-c", _SET_METADATA, target, json.dumps(changes), env=environment)
        if process.returncode:
            raise RunStopped(f"the metadata of {target.name} cannot be set: {explain_failure(process)}")


def _list_token_changes(model: Path) -> dict[str, list[int]]:
    """Return the metadata that makes llama.cpp begin a prompt and end an answer as training did."""
    tokenizer: Any = load_tokenizer(model)
    if not tokenizer.chat_template:
        return {}
    changes = {}

    # llama.cpp would put the tokenizer's BOS before every prompt, even if the chat template has none.
    if tokenizer.encode("x")[0] == tokenizer.bos_token_id != render_prompt(tokenizer, "x")[0]:
        changes["tokenizer.ggml.add_bos_token"] = [0]

    # It stops only at EOS, and at tokens whose names it knows. A template that writes EOS needs the real one.
    end_token_id = find_end_token_id(tokenizer)
    if end_token_id != tokenizer.eos_token_id and "eos_token" not in str(tokenizer.chat_template):
        changes["tokenizer.ggml.eos_token_id"] = [end_token_id]
    return changes


def _list_layer_changes(model: Path) -> dict[str, list[int]]:
    """Return what the converter gets wrong, because transformers renames Qwen3.8-Flash-Next's layer types."""
    config = read_text_config(model)
    if not str(config.get("model_type")).startswith("qwen4_exp"):
        return {}
    ratio = config["indexer_compress_ratio"]
    ratios = [0 if layer == "linear_attention" else ratio for layer in config["layer_types"]]
    return {"qwen4exp.attention.compress_ratios": ratios}


def quantise(source: Path, target: Path, kind: str, quantiser: Sequence[str]) -> None:
    """Quantise the f16 file `source` to the type `kind`, and write it to `target`."""
    process = run_program(*quantiser, source, target, str(QUANTISATION_TYPES[kind]))
    if process.returncode or not target.is_file():
        raise RunStopped(f"llama.cpp cannot quantise this model: {explain_failure(process)}")

    fallbacks = [line for line in process.stderr.splitlines() if "fallback" in line]
    if fallbacks:
        log.info("%s", fallbacks[0].strip())


def load_gguf(file: Path, model: Path) -> None:
    """Load the model's file and compute with it, in a process of its own, because llama.cpp may abort.

    A prompt's first token has by far the largest activations. Those of granite-4.0-350m can exceed what f16 holds.

    Raises:
        RunStopped: the file does not load, or gives no numbers for a prompt as in training.
    """
    if importlib.util.find_spec("xllamacpp") is None:
        log.warning("%s was not test-loaded, because this Python lacks %s", file.name, llama_cpp.PACKAGE)
        return

    tokenizer = load_tokenizer(model)
    as_in_training = str(render_prompt(tokenizer, "x")[0])
    plain_text = str(tokenizer.encode("The")[0])
    process = run_program(*PYTHON, "-c", _LOAD_GGUF, file, as_in_training, plain_text)
    if process.returncode:
        raise RunStopped(f"llama.cpp cannot load {file.name}: {explain_failure(process)}")

    failed_tokens = re.findall(r"not a number after (\d+)", process.stdout)
    advice = "; the usual cause is an overflow of f16, which --quantize q8_0 avoids" if "f16" in file.name else ""
    if as_in_training in failed_tokens:
        raise RunStopped(f"llama.cpp computes NaN with {file.name}{advice}")
    if failed_tokens:
        log.warning("llama.cpp computes NaN with %s if a prompt lacks the chat template%s", file.name, advice)
