"""What adapters of other trainers may have besides plain LoRA: PEFT's variants, whole layers, a vocabulary."""

from __future__ import annotations

from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.model.checkpoint import (
    TOKEN_LAYERS,
    StartPoint,
    read_adapter_config,
    read_json_object,
    read_tensor_shapes,
    read_text_config,
)

NOT_SERVED_SETTINGS = (
    "modules_to_save",
    "trainable_token_indices",
    "rank_pattern",
    "alpha_pattern",
    "lora_bias",
    "target_parameters",
    "use_bdlora",
    "kasa_config",
    "monteclora_config",
)
"""Settings of PEFT that the engine does not serve, or that the check of the weight sync cannot compare."""
NOT_MERGED_SETTINGS = ("alora_invocation_tokens", "arrow_config", "use_qalora")
"""Settings of PEFT whose effect is no change of the base's weights, so that merging is no remedy."""
PLAIN_INITS = ("true", "false", "gaussian", "eva", "orthogonal", "mica", "lora_ga")
"""The values of `init_lora_weights` that vLLM accepts. With others, PEFT changes the base as it loads the adapter."""


def count_token_rows(adapter: Path) -> int | None:
    """Return the number of rows in the adapter's full embeddings or output head, or None if it has neither."""
    ends = tuple(f".{layer}{inside}.weight" for layer in TOKEN_LAYERS for inside in _WRAPPERS)
    shapes = read_tensor_shapes(adapter / "adapter_model.safetensors")
    return max((shape[0] for name, shape in shapes.items() if name.endswith(ends)), default=None)


_WRAPPERS = ("", ".base_layer", ".token_adapter.base_layer")


def require_usable_adapter(start: StartPoint, is_served: bool) -> None:
    """Raises BadInput if a part of the adapter would be lost, or would not fit, beside its unchanged base.

    Args:
        is_served: whether the adapter goes to vLLM, which takes LoRA matrices only.
    """
    if not start.adapter_dir:
        return
    adapter = Path(start.adapter_dir)
    base = Path(start.base_dir)
    config = read_adapter_config(adapter)
    unmergeable = [key for key in NOT_MERGED_SETTINGS if config.get(key)]
    if is_served and (unmergeable or config.get("num_virtual_tokens")):
        raise BadInput(
            f"adapter {adapter} uses {unmergeable[0] if unmergeable else config['peft_type']}, which vLLM does not "
            "serve and which cannot be merged into a model: start from its base, or from a plain LoRA adapter"
        )

    rows = count_token_rows(adapter)
    known = read_text_config(base).get("vocab_size")
    new_tokens = sorted(_list_added_tokens(adapter) - _list_added_tokens(base)) if rows else []
    feature = _find_unserved_feature(adapter) if is_served else None
    if rows and known and rows != known:
        what = f"a vocabulary of {rows} tokens, and its base one of {known}"
    elif new_tokens:
        what = f"tokens that its base lacks, such as {new_tokens[0]!r}"
    elif feature:
        what = f"more than plain LoRA matrices ({feature}), which the engine does not serve"
    else:
        return
    raise BadInput(
        f"adapter {adapter} has {what}: make a full model of it with `haloforge export {adapter} --format merged`, "
        "and use that"
    )


def _find_unserved_feature(adapter: Path) -> str | None:
    """Name what keeps the adapter from being served, in the words of its own files."""
    config = read_adapter_config(adapter)
    if config.get("peft_type") != "LORA":
        return f"peft_type {config.get('peft_type')}"
    init = str(config.get("init_lora_weights", True))
    if init.lower() not in PLAIN_INITS:
        return f"init_lora_weights {init}"
    if config.get("use_dora"):  # the engine gets it merged, so it may have whatever PEFT can merge
        return None

    for key in NOT_SERVED_SETTINGS:
        if config.get(key):
            return key
    if config.get("bias", "none") != "none":
        return f"bias {config['bias']}"
    # The tensors also show what a later release of PEFT adds.
    for name in read_tensor_shapes(adapter / "adapter_model.safetensors"):
        if not name.endswith((".lora_A.weight", ".lora_B.weight")):
            return name
    return None


def _list_added_tokens(folder: Path) -> set[str]:
    return {token["content"] for token in read_json_object(folder / "tokenizer.json").get("added_tokens", ())}
