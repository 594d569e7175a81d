"""Translates keys and environment variables of the systems that haloforge replaces to haloforge's own names.

This is the only place where a setting has a second name. A name is accepted if it means the same here. One that has no
meaning here is ignored, always with a notice.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Collection, Mapping
from typing import Any, NamedTuple

from haloforge.config.blocks import SparseBlock
from haloforge.core.errors import BadInput
from haloforge.core.removed_names import REMOVED_NAMES, explain_removal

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
USER_KEY_PREFIXES = (
    "verifier.args.",
    "hardware.env.",
    "evaluation.prompts.",
    "model.chat_template_kwargs.",
    "columns.",
    "data.columns.",
    "languages.",
)
"""Blocks whose keys the user chooses."""
SFT_KEYS = {
    "training.output_dir": "output_dir",
    "training.num_train_epochs": "training.epochs",
    "training.per_device_train_batch_size": "training.batch_size",
    "training.bf16": "hardware.bf16",
    "training.gradient_checkpointing": "hardware.gradient_checkpointing",
}
"""Keys of halo-forge's configs for SFT."""
RAFT_KEYS = {
    "base_model": "model.name",
    "threshold": "raft.reward_threshold",
    "reward_threshold": "raft.reward_threshold",
    "keep": "raft.keep_top_percent",
    "keep_percent": "raft.keep_top_percent",
    "samples": "raft.samples_per_prompt",
    "temperature": "generation.temperature",
    "max_new_tokens": "generation.max_new_tokens",
    "system_prompt": "generation.system_prompt",
    "min_samples_per_cycle": "raft.min_samples",
    "raft.min_samples_per_cycle": "raft.min_samples",
}
"""Keys of halo-forge's configs for RAFT."""
OTHER_KEYS = {
    # halo-forge
    **SFT_KEYS,
    **RAFT_KEYS,
    "hardware.attn_implementation": "model.attn_implementation",
    "verifier.class": "verifier.type",
    "bf16": "hardware.bf16",
    "dataloader_num_workers": "training.dataloader_num_workers",
    "dataloader_pin_memory": "training.dataloader_pin_memory",
    # LlamaHome
    "training.max_workers": "training.dataloader_num_workers",
    "training.max_length": "data.max_seq_length",
    "training.validation_split": "data.validation_split",
}
"""Keys that mean the same as one of ours."""
CUSTOM_TYPE = "custom"
"""halo-forge's `verifier.type` if `verifier.class` names the verifier."""
VARIABLE_KEYS = {
    "LLAMA_MAX_SEQ_LEN": "data.max_seq_length",
    "LLAMA_MAX_BATCH_SIZE": "training.batch_size",
    "LLAMAHOME_MAX_WORKERS": "training.dataloader_num_workers",
}
"""Environment variables of LlamaHome that SFT reads."""
MODEL_VARIABLES = ("LLAMA_MODEL", "LLAMA_MODEL_SIZE", "LLAMA_MODEL_VARIANT")


class _Setting(NamedTuple):
    name: str
    value: Any


def translate_keys(known: Collection[str], source: str, values: Mapping[str, Any]) -> dict[str, Any]:
    """Translate dotted keys to the names of the schema whose keys are `known`.

    Raises BadInput if a key was removed, is given under two names, or asks for what haloforge does not support.
    """
    _refuse_removed_keys(source, values)

    translated: dict[str, Any] = {}
    spellings: dict[str, str] = {}
    for path, given_value in values.items():
        if (path, given_value) == ("verifier.type", CUSTOM_TYPE) and "verifier.class" in values:
            continue
        setting = _translate_setting(known, source, path, given_value)
        if setting is None:
            continue
        name, value = setting
        if name in translated and translated[name] != value:
            other = spellings[name] if path == name else path
            raise BadInput(f"{source}: {name} is set twice, once as {other}; leave one of them out")
        translated[name] = value
        spellings[name] = path

    if "base_model" in values and values.get("model", values["base_model"]) != values["base_model"]:
        raise BadInput(f"{source}: model is set twice, once as base_model; leave one of them out")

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


def find_own_key(known: Collection[str], path: str) -> str | None:
    """Return the key among `known` that `path` is, or is another name of."""
    candidates = (
        path,
        OTHER_KEYS.get(path),
        path.removeprefix("training.") if path.startswith("training.lora.") else None,
        FINE_TUNING_KEYS.get(path.rpartition(".")[2]),
    )
    return next((key for key in candidates if key in known), None)


def _refuse_removed_keys(source: str, values: Mapping[str, Any]) -> None:
    arguments = values.get("verifier.args")
    argument_keys = [f"verifier.args.{name}" for name in arguments] if isinstance(arguments, dict) else []
    errors = [f"{source}: {explain_removal(key)}" for key in (*values, *argument_keys) if key in REMOVED_NAMES]
    if errors:
        raise BadInput("\n  ".join(errors))


def _translate_setting(known: Collection[str], source: str, path: str, value: Any) -> _Setting | None:
    """Return a setting in haloforge's terms, or None if it is ignored. An unknown key is left for validation."""
    if path.startswith(USER_KEY_PREFIXES):
        return _Setting(path, value)
    if key := find_own_key(known, path):
        return _Setting(key, value)

    # Keys that are recognised in any block.
    bare_key = path.rpartition(".")[2]
    if bare_key in METHOD_FLAGS:
        return _Setting("method", METHOD_FLAGS[bare_key]) if value else None
    if bare_key == "use_topk_attention" and value:
        raise BadInput(
            f"{source}: use_topk_attention is not possible: the engine attends to every token, and a model that was "
            "trained otherwise would answer worse in it; leave it out"
        )
    if bare_key in IGNORED_KEYS:
        supported_value = IGNORED_KEYS[bare_key]
        if supported_value is not None and value != supported_value:
            raise BadInput(
                f"{source}: {path} is {value!r}, but haloforge has only {supported_value!r} there; leave it out"
            )
        log.info("%s: %s is ignored, because haloforge decides that itself", source, path)
        return None
    return _Setting(path, value)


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
    if model := _read_model_name(environ):
        by_variable["LLAMA_MODEL"] = {"model.name": model}

    if by_variable:
        assignments = (
            f"{key} = {value} ({name})" for name, values in by_variable.items() for key, value in values.items()
        )
        log.info("from the environment: %s", ", ".join(assignments))
    if ignored:
        log.info("ignored in the environment: %s", ", ".join(ignored))
    return by_variable


def _read_model_name(environ: Mapping[str, str]) -> str | None:
    """Return the model that LLAMA_MODEL names: `llama3.2` with a size becomes a hub id; anything else is unchanged."""
    name = environ.get("LLAMA_MODEL", "")
    size = environ.get("LLAMA_MODEL_SIZE", "")
    match = re.fullmatch(r"llama-?(3\.\d)", name.lower())
    if match and size:
        variant = "" if environ.get("LLAMA_MODEL_VARIANT", "").lower() == "base" else "-Instruct"
        return f"meta-llama/Llama-{match[1]}-{size.upper()}{variant}"
    return name or None
