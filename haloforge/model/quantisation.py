"""The size of a checkpoint whose weights are stored quantised, such as by AWQ, GPTQ, bitsandbytes, FP8 or MXFP4."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

from haloforge.model.metadata import list_weight_files, read_text_config
from haloforge.model.shape import ModelShape, UnknownModelSize

SCALE_BYTES = 0.03
"""What the scales add to a quantised weight: about 4 bytes for a group of 128, or 1 for a group of 32."""
PLAIN_BYTES = 2
"""The size of a stored weight that is not quantised."""
_BITS_BY_METHOD = {"fp8": 8, "fbgemm_fp8": 8, "mxfp4": 4}
"""The methods whose config names no width."""
_PACKED_IN_TRAINING = ("awq", "bitsandbytes", "gptq")
"""transformers trains adapters beside these as they are stored. It has to unpack the weights of other methods."""


class QuantisedLayers(NamedTuple):
    """All weights but the embedding and the output head, which stay unquantised."""

    stored_bytes: int
    stay_packed_in_training: bool


def name_quantisation(model_dir: str | Path) -> str | None:
    """Return the method by which a checkpoint is quantised, or None if it is not."""
    config = read_text_config(model_dir).get("quantization_config")
    # The first checkpoints of bitsandbytes name no method.
    return str(config.get("quant_method", "bitsandbytes")) if config else None


def measure_quantised_layers(model_dir: str | Path, shape: ModelShape) -> QuantisedLayers | None:
    """Measure the layers by the weight files, or without these by config.json. None: they are not quantised.

    Raises:
        UnknownModelSize: there are no weight files, and config.json does not give the width of a weight.
    """
    method = name_quantisation(model_dir)
    if method is None:
        return None
    stay_packed = method in _PACKED_IN_TRAINING

    files = list_weight_files(Path(model_dir))
    if all(file.is_file() for file in files):
        file_bytes = sum(file.stat().st_size for file in files)
        return QuantisedLayers(max(0, file_bytes - PLAIN_BYTES * shape.embeddings), stay_packed)

    bits = _BITS_BY_METHOD.get(method) or _find_bits(read_text_config(model_dir)["quantization_config"])
    if not bits:
        raise UnknownModelSize(
            f"{model_dir} is quantised by {method}, and its config.json does not say to how many bits, so its memory "
            "cannot be estimated: add its weight files, or name the unquantised model"
        )
    layer_weights = shape.weights - shape.embeddings
    quantised = shape.mlp_weights if method == "mxfp4" else layer_weights  # MXFP4 leaves attention as it is
    stored_bytes = quantised * (bits / 8 + SCALE_BYTES) + (layer_weights - quantised) * PLAIN_BYTES
    return QuantisedLayers(int(stored_bytes), stay_packed)


def _find_bits(config: Mapping[str, Any]) -> float | None:
    """Return the width of a weight in a `quantization_config`; the largest, if its layers differ."""
    groups = (config.get("config_groups") or {}).values()  # compressed-tensors
    widths = [(group.get("weights") or {}).get("num_bits") for group in groups if isinstance(group, dict)]
    widths += [config.get("bits"), config.get("w_bit")]
    widths += [bits for bits in (4, 8) if config.get(f"load_in_{bits}bit")]
    return max((width for width in widths if isinstance(width, int | float)), default=None)
