"""Translates keys and environment variables of the systems that haloforge replaces to haloforge's own names.

A name is accepted if it means the same here. One that has no meaning here is ignored, always with a notice.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Collection, Mapping
from typing import Any

from haloforge.config.blocks import SparseBlock
from haloforge.config.former_keys import FORMER_KEYS
from haloforge.core.errors import BadInput

log = logging.getLogger("haloforge")

FINE_TUNING_KEYS = {
    "lora_rank": "lora.r",
    "lora_alpha": "lora.alpha",
    "lora_dropout": "lora.dropout",
    "target_modules": "lora.target_modules",
    "bnb_4bit_quant_type": "qlora.quant_type",
    "bnb_4bit_use_double_quant": "qlora.double_quant",
    **{key: f"sparse.{key}" for key in SparseBlock.model_fields},
}
"""Other names of a fine-tuning method's settings. They are accepted in any block."""
METHOD_FLAGS = {"load_in_4bit": "qlora", "load_in_8bit": "qlora", "use_dora": "dora"}
"""Switches that stand for a method."""
IGNORED_KEYS = {
    "bias": "none",
    "task_type": "CAUSAL_LM",
    "sparsity_type": "unstructured",
    "bnb_4bit_compute_dtype": None,
    "dropout_rate": None,
    "topk_ratio": None,
    "use_topk_attention": None,
}
"""Settings that haloforge decides itself, and their only possible value; None: any."""
USER_KEY_PREFIXES = ("verifier.args.", "hardware.env.", "evaluation.prompts.", "model.chat_template_kwargs.")
"""Blocks whose keys the user chooses."""
LLAMAHOME_KEYS = {
    "training.max_workers": "training.dataloader_num_workers",
    "training.max_length": "data.max_seq_length",
    "training.validation_split": "data.validation_split",
}
"""Keys of LlamaHome's training configs, for SFT."""
TOP_KEYS = ("bf16", "dataloader_num_workers", "dataloader_pin_memory")
"""Keys that halo-forge's README shows outside of their block."""
VARIABLE_KEYS = {
    "LLAMA_MAX_SEQ_LEN": "data.max_seq_length",
    "LLAMA_MAX_BATCH_SIZE": "training.batch_size",
    "LLAMAHOME_MAX_WORKERS": "training.dataloader_num_workers",
}
"""Environment variables of LlamaHome that SFT reads."""
MODEL_VARIABLES = ("LLAMA_MODEL", "LLAMA_MODEL_SIZE", "LLAMA_MODEL_VARIANT")


def translate_keys(known: Collection[str], source: str, values: Mapping[str, Any]) -> dict[str, Any]:
    """Translate dotted keys to the names of the schema whose keys are `known`.

    Raises BadInput if a key is given under two names, or asks for something that haloforge does not support.
    """
    translated: dict[str, Any] = {}
    spellings: dict[str, str] = {}
    for path, value in values.items():
        name = _own_name(known, source, path, value)
        if name is None:
            continue
        if isinstance(name, tuple):
            name, value = name
        if name in translated and translated[name] != value:
            other = spellings[name] if path == name else path
            raise BadInput(f"{source}: {name} is set twice, once as {other}; leave one of them out")
        translated[name] = value
        spellings[name] = path

    # Settings that imply others.
    enabled_names = {
        path.rpartition(".")[2] for path, value in values.items() if value and not path.startswith(USER_KEY_PREFIXES)
    }
    if "load_in_8bit" in enabled_names:
        bits = translated.setdefault("qlora.bits", 8)
        if bits != 8 or "load_in_4bit" in enabled_names:
            raise BadInput(
                f"{source}: it asks for a base in 4 bits and for one in 8 (load_in_8bit); leave one of them out"
            )

    is_method_unset = "method" in known and "method" not in translated
    if is_method_unset and any(key.startswith("sparse.") for key in translated):
        translated["method"] = "sparse"
    return translated


def _own_name(known: Collection[str], source: str, path: str, value: Any) -> str | tuple[str, Any] | None:
    """Return haloforge's name for a key, as (name, value) if the value changes too, or None if the key is ignored."""
    last = path.rpartition(".")[2]
    if path in known or path.startswith(USER_KEY_PREFIXES):
        return path
    current = FORMER_KEYS.get(path) or LLAMAHOME_KEYS.get(path)
    if current in known:
        return current
    if path in TOP_KEYS:
        return next((key for key in known if key.endswith(f".{path}")), path)
    if path.startswith("training.lora."):
        path = path.removeprefix("training.")
        if path in known:
            return path
    if last in FINE_TUNING_KEYS and FINE_TUNING_KEYS[last] in known:
        return FINE_TUNING_KEYS[last]
    if last in METHOD_FLAGS:
        return ("method", METHOD_FLAGS[last]) if value else None
    if last == "use_topk_attention" and value:
        raise BadInput(
            f"{source}: use_topk_attention is not possible: the engine attends to every token, and a model that was "
            "trained otherwise would answer worse in it; leave it out"
        )
    if last in IGNORED_KEYS:
        supported_value = IGNORED_KEYS[last]
        if supported_value is not None and value != supported_value:
            raise BadInput(
                f"{source}: {path} is {value!r}, but haloforge has only {supported_value!r} there; leave it out"
            )
        log.info("%s: %s is ignored, because haloforge decides that itself", source, path)
        return None
    return path


def read_environment(known: Collection[str], environ: Mapping[str, str]) -> dict[str, dict[str, Any]]:
    """Return the settings that LlamaHome's environment variables give, by variable, for a schema with keys `known`."""
    by_variable: dict[str, dict[str, Any]] = {}
    ignored = []
    for name, text in sorted(environ.items()):
        if not re.match(r"LLAMA(HOME)?_", name) or name in MODEL_VARIABLES or not text:
            continue
        key = VARIABLE_KEYS.get(name)
        if key in known and text.isdigit():
            by_variable[name] = {str(key): int(text)}
        else:
            ignored.append(name)
    if model := _model(environ):
        by_variable["LLAMA_MODEL"] = {"model.name": model}

    if by_variable:
        assignments = (
            f"{key} = {value} ({name})" for name, values in by_variable.items() for key, value in values.items()
        )
        log.info("from the environment: %s", ", ".join(assignments))
    if ignored:
        log.info("ignored in the environment: %s", ", ".join(ignored))
    return by_variable


def _model(environ: Mapping[str, str]) -> str | None:
    """Return the model that LLAMA_MODEL names: `llama3.2` with a size becomes a hub id; anything else is unchanged."""
    name = environ.get("LLAMA_MODEL", "")
    size = environ.get("LLAMA_MODEL_SIZE", "")
    match = re.fullmatch(r"llama-?(3\.\d)", name.lower())
    if match and size:
        variant = "" if environ.get("LLAMA_MODEL_VARIANT", "").lower() == "base" else "-Instruct"
        return f"meta-llama/Llama-{match[1]}-{size.upper()}{variant}"
    return name or None
