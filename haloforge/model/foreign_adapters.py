"""Checks adapters from other trainers for more than plain LoRA: PEFT's variants, full layers, a changed vocabulary."""

from __future__ import annotations

from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.model.checkpoint import TOKEN_LAYERS, StartPoint
from haloforge.model.metadata import read_adapter_config, read_json_object, read_tensor_shapes, read_text_config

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
"""PEFT settings that the engine does not serve, or that the sync check cannot compare."""
NOT_MERGED_SETTINGS = ("alora_invocation_tokens", "arrow_config", "use_qalora")
"""PEFT settings whose effect cannot be expressed as a change of the base's weights, so merging does not help."""
PLAIN_INITS = ("true", "false", "gaussian", "eva", "orthogonal", "mica", "lora_ga")
"""The values of `init_lora_weights` that vLLM accepts. With others, PEFT changes the base as it loads the adapter."""


def count_token_rows(adapter: Path) -> int | None:
    """Return the number of rows in the adapter's full embeddings or output head, or None if it has neither."""
    suffixes = tuple(f".{layer}{wrapper}.weight" for layer in TOKEN_LAYERS for wrapper in _WRAPPERS)
    shapes = read_tensor_shapes(adapter / "adapter_model.safetensors")
    return max((shape[0] for name, shape in shapes.items() if name.endswith(suffixes)), default=None)


_WRAPPERS = ("", ".base_layer", ".token_adapter.base_layer")
"""The name parts that PEFT may put between a token layer and its `.weight`."""


def require_usable_adapter(start: StartPoint, is_served: bool) -> None:
    """Raise BadInput if the adapter cannot be used as it is on its base, because a part would be lost or not fit.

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

    adapter_vocab_size = count_token_rows(adapter)
    base_vocab_size = read_text_config(base).get("vocab_size")
    new_tokens = sorted(_list_added_tokens(adapter) - _list_added_tokens(base)) if adapter_vocab_size else []
    feature = _find_unserved_feature(adapter) if is_served else None
    if adapter_vocab_size and base_vocab_size and adapter_vocab_size != base_vocab_size:
        problem = f"a vocabulary of {adapter_vocab_size} tokens, and its base one of {base_vocab_size}"
    elif new_tokens:
        problem = f"tokens that its base lacks, such as {new_tokens[0]!r}"
    elif feature:
        problem = f"more than plain LoRA matrices ({feature}), which the engine does not serve"
    else:
        return
    raise BadInput(
        f"adapter {adapter} has {problem}: make a full model of it with `haloforge export {adapter} --format merged`, "
        "and use that"
    )


def _find_unserved_feature(adapter: Path) -> str | None:
    """Return the config setting or tensor name that keeps the adapter from being served, or None."""
    config = read_adapter_config(adapter)
    if config.get("peft_type") != "LORA":
        return f"peft_type {config.get('peft_type')}"
    init = str(config.get("init_lora_weights", True))
    if init.lower() not in PLAIN_INITS:
        return f"init_lora_weights {init}"
    if config.get("use_dora"):  # DoRA is served merged, so anything that PEFT can merge is fine
        return None

    for key in NOT_SERVED_SETTINGS:
        if config.get(key):
            return key
    if config.get("bias", "none") != "none":
        return f"bias {config['bias']}"
    # Checking the tensors also catches features that later releases of PEFT add.
    for name in read_tensor_shapes(adapter / "adapter_model.safetensors"):
        if not name.endswith((".lora_A.weight", ".lora_B.weight")):
            return name
    return None


def _list_added_tokens(folder: Path) -> set[str]:
    return {token["content"] for token in read_json_object(folder / "tokenizer.json").get("added_tokens", ())}
