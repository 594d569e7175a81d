"""What adapters of other trainers may have besides LoRA matrices: whole layers, and a vocabulary of their own."""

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
    adapter, base = Path(start.adapter_dir), Path(start.base_dir)
    config = read_adapter_config(adapter)
    rows, known = count_token_rows(adapter), read_text_config(base).get("vocab_size")
    whole = [key for key in ("modules_to_save", "trainable_token_indices") if config.get(key)]
    if rows and known and rows != known:
        what = f"a vocabulary of {rows} tokens, and its base one of {known}"
    elif rows and (new := sorted(_list_added_tokens(adapter) - _list_added_tokens(base))):
        what = f"tokens that its base lacks, such as {new[0]!r}"
    elif is_served and whole and not config.get("use_dora"):
        what = f"trained more than LoRA matrices ({whole[0]}), which vLLM does not serve"
    else:
        return
    raise BadInput(
        f"adapter {adapter} has {what}: make a full model of it with `haloforge export {adapter} --format merged`, "
        "and use that"
    )


def _list_added_tokens(folder: Path) -> set[str]:
    return {token["content"] for token in read_json_object(folder / "tokenizer.json").get("added_tokens", ())}
