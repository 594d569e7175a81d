"""Wraps a transformers model whose weights stay in their files until they are needed.

A checkpoint's tensor names often differ from the model's parameter names, and transformers fuses some tensors while it
loads, such as the experts of a layer. This module uses transformers' own conversion rules in both directions.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from copy import deepcopy
from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from torch import Tensor


class LazyWeights:
    """Replaces the weights of a model built on the meta device with placeholders, and loads single ones on demand.

    Args:
        stored: the checkpoint's tensors by name, memory-mapped.
    """

    def __init__(self, model: Any, stored: Mapping[str, Tensor]) -> None:
        from transformers.conversion_mapping import get_model_conversion_mapping
        from transformers.core_model_loading import WeightConverter, WeightRenaming, dot_natural_key, rename_source_key

        # The placeholders are on the CPU, because PEFT moves an adapter to the device of its base layer.
        placeholders = {name: make_placeholder(tensor) for name, tensor in model.state_dict().items()}
        model.load_state_dict(placeholders, assign=True)
        model.tie_weights()
        self._model = model
        self._stored = stored

        state = model.state_dict(keep_vars=True)
        self._unloaded: dict[int, list[str]] = defaultdict(list)
        """The parameter names of each placeholder, by its id; tied weights have several."""
        self._placeholders = list(state.values())  # keeps the ids from being reused
        for name, tensor in state.items():
            self._unloaded[id(tensor)].append(name)

        rules = get_model_conversion_mapping(model)
        renamings = [rule for rule in rules if isinstance(rule, WeightRenaming)]
        converters = [rule for rule in rules if isinstance(rule, WeightConverter)]
        self._converters = {pattern: rule for rule in converters for pattern in rule.source_patterns}

        self._sources: dict[str, dict[str, str | None]] = defaultdict(dict)
        """For each parameter, its stored tensors and the pattern of the converter that each goes through."""
        self._renamed = {rename_source_key(key, renamings, [])[0]: key for key in stored}
        for key in sorted(stored, key=dot_natural_key):
            name, pattern = rename_source_key(key, renamings, converters, model.base_model_prefix, state)
            if name not in state and key in state:
                name = key
                pattern = None
            self._sources[name][key] = pattern

    def list_stored_names(self, name: str) -> list[str]:
        """Return the names of the stored tensors that a parameter is made of; none if the checkpoint lacks it."""
        return list(self._sources.get(name, ()))

    def require_stored_names(self, name: str) -> list[str]:
        """Like `list_stored_names`, but raises ValueError if there are none."""
        if not self._sources.get(name):
            raise _explain_missing(name)
        return self.list_stored_names(name)

    def load(self, tensors: Iterable[Tensor]) -> None:
        """Load the stored values, as float32, into those of the tensors that are still placeholders.

        Raises:
            ValueError: the checkpoint lacks one, or has it quantised.
        """
        for tensor in tensors:
            if names := self._unloaded.pop(id(tensor), None):
                name = next((name for name in names if self._sources.get(name)), names[0])
                values = self.read(name)
                if values is None or values.shape != tensor.shape or values.element_size() == 1:
                    raise _explain_missing(name)
                tensor.data = values.to(tensor.dtype, copy=True)

    def read(self, name: str) -> Tensor | None:
        """Return a parameter's stored values; None if the checkpoint lacks it."""
        sources = self._sources.get(name, {})
        converter = self._find_converter(name)
        if not converter:
            return next((self._stored[key] for key in sources), None)
        for key, pattern in sources.items():
            converter.add_tensor(name, key, pattern, self._stored[key])
        return self._convert(converter, name).get(name)

    def convert_to_stored(self, name: str, tensor: Tensor) -> dict[str, Tensor]:
        """Convert a parameter's values into the checkpoint's tensors, by their stored names."""
        converter = self._find_converter(name)
        if not converter:
            return dict.fromkeys(self.list_stored_names(name), tensor)
        reverse = converter.reverse_transform()
        first, pattern = reverse.rename_source_key(name)
        reverse.add_tensor(first, name, pattern, tensor)
        return {self._renamed[key]: part for key, part in self._convert(reverse, first).items()}

    def _find_converter(self, name: str) -> Any:
        pattern = next(iter(self._sources.get(name, {}).values()), None)
        return deepcopy(self._converters[pattern]) if pattern else None

    def _convert(self, converter: Any, name: str) -> dict[str, Tensor]:
        converted = converter.convert(name, model=self._model, config=self._model.config)
        return {key: tensors[0] if isinstance(tensors, list) else tensors for key, tensors in converted.items()}


def build_on_meta_device(folder: str | Path, trust_remote_code: bool, multimodal: bool = False) -> Any:
    """Build the model of a folder's config.json in float32, without any weights."""
    import torch
    from transformers import AutoConfig, AutoModelForCausalLM, AutoModelForImageTextToText

    config = AutoConfig.from_pretrained(folder, trust_remote_code=trust_remote_code)
    model_class = AutoModelForImageTextToText if multimodal else AutoModelForCausalLM
    with torch.device("meta"):
        return model_class.from_config(config, trust_remote_code=trust_remote_code).float().eval()


def _explain_missing(name: str) -> ValueError:
    return ValueError(f"the base's files lack {name}, or have it quantised; name the unquantised model with --base")


def make_placeholder(tensor: Tensor) -> Tensor:
    """Return zeros of the tensor's shape and dtype that take the memory of one number."""
    import torch

    return torch.zeros((), dtype=tensor.dtype).expand(tensor.shape)
