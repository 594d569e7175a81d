"""Merges a PEFT adapter into its base model: into a new model folder, or in memory for the length of a block.

The folder is written tensor by tensor from the base's files, so it has the base's tensor names and files, and the model
is never loaded as a whole. PEFT does the arithmetic, one module at a time, in float32.
"""

from __future__ import annotations

import ctypes
import re
import shutil
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from operator import attrgetter
from pathlib import Path
from typing import TYPE_CHECKING, Any

from haloforge.core.errors import BadInput
from haloforge.core.files import make_folder
from haloforge.model.checkpoint import TOKEN_LAYERS
from haloforge.model.foreign_adapters import count_token_rows
from haloforge.model.lazy_weights import LazyWeights, build_on_meta_device, make_placeholder
from haloforge.model.metadata import read_adapter_config, read_config, read_json_object, read_tensor_shapes
from haloforge.model.rendering import find_stop_token_ids, load_tokenizer
from haloforge.model.weight_files import WeightFiles, change_config

if TYPE_CHECKING:
    from torch import Tensor

_TOKENIZER_FILES = (
    "tokenizer*",
    "vocab.*",
    "merges.txt",
    "added_tokens.json",
    "special_tokens_map.json",
    "chat_template.*",
)
_MULTIMODAL_NAME = re.compile(r"\.(text_model|language_model)\.")
"""Matches tensor names in an adapter that was trained with images, and so names the whole model's layers."""
_BASE_CHANGING_INITS = ("pissa", "olora", "corda", "astra", "loftq", "lora_ga")
"""Values of `init_lora_weights` with which PEFT rewrites the base weights as it loads the adapter."""
_CHUNK_WEIGHTS = 1 << 20


def merge_adapter(base_dir: str, adapter_dir: Path, out: Path, dtype: str, trust_remote_code: bool = False) -> float:
    """Write the base model with the adapter merged into it, rounded to `dtype`, and copy the base's other files.

    It needs RAM for the adapter and a few tensors. Quantised tensors that the adapter does not change are copied.

    Returns:
        The share of the adapter's update that the rounding loses, from 0 to 1.

    Raises:
        BadInput: the adapter does not fit the base, or changes a tensor that the base stores quantised.
    """
    import torch

    base = WeightFiles(Path(base_dir))
    loss = _RoundingLoss(dtype)
    stored = base.tensors
    try:
        with torch.no_grad(), make_folder(out) as folder:
            merge = _Merge(base_dir, adapter_dir, stored, trust_remote_code)

            def get_tensor(name: str) -> Tensor:
                _release_freed_memory()
                merged = merge.take(name)
                if merged is None:
                    return stored[name]
                if name in stored:
                    loss.add(stored[name], merged)
                return merged

            base.write_copy(folder, get_tensor, merge.token_tensors, dtype, **merge.config_changes)
            if (adapter_dir / "tokenizer_config.json").is_file():
                _take_tokenizer(adapter_dir, folder, trust_remote_code)
    except (ValueError, RuntimeError, KeyError, IndexError) as e:
        raise BadInput(f"adapter {adapter_dir} does not fit base {base_dir}: {e}") from e
    return loss.share


class _Merge:
    """An adapter on a base model whose weights are loaded only while their module is merged."""

    def __init__(self, base: str, adapter: Path, stored: Mapping[str, Tensor], trust_remote_code: bool) -> None:
        import torch
        from peft import PeftModel

        keys = read_tensor_shapes(adapter / "adapter_model.safetensors")
        is_multimodal = any(map(_MULTIMODAL_NAME.search, keys))
        model = build_on_meta_device(base, trust_remote_code, is_multimodal)
        self._model = model
        self._weights = LazyWeights(model, stored)
        self._ready: dict[str, Tensor] = {}
        self.token_tensors: dict[str, Tensor] = {}
        """The embedding and the head by their stored names, if the adapter changes them. Their shapes may be new."""
        self.config_changes: dict[str, Any] = {}

        # Find out whether the adapter changes the embedding or the output head.
        module_names = {module: name for name, module in model.named_modules()}
        embedding = module_names[model.get_input_embeddings()]
        head = module_names[model.get_output_embeddings()]
        token_layers = {*TOKEN_LAYERS, embedding.rpartition(".")[2], head.rpartition(".")[2]}
        changes_tokens = any(token_layers & {*key.split(".")} for key in keys)
        is_tied = model.get_output_embeddings().weight is model.get_input_embeddings().weight

        # Load the weights that PEFT needs real values for, and resize the vocabulary to the adapter's.
        loaded = self._load_overwritten(adapter)
        parameters = list(model.state_dict())
        if changes_tokens:
            self._weights.load([model.get_input_embeddings().weight, *model.get_output_embeddings().parameters()])
        if rows := count_token_rows(adapter):
            model.resize_token_embeddings(rows, mean_resizing=False)
            self.config_changes["vocab_size"] = rows

        plain_head = model.get_output_embeddings()
        PeftModel.from_pretrained(model, str(adapter), torch_device="cpu")
        self._adapted = _find_adapted_modules(model)
        if not self._adapted:
            raise ValueError("it changes no weights, so there is nothing to merge")

        self._parameters: dict[str, str] = {}
        """The name of the model's parameter for each stored tensor that may change."""
        adapted_prefixes = tuple(f"{module}." for module in self._adapted)
        for name in parameters:
            may_change = name in loaded or name.startswith(adapted_prefixes)
            is_tied_head = is_tied and name == f"{head}.weight"
            if may_change and not is_tied_head:
                self._parameters |= dict.fromkeys(self._weights.require_stored_names(name), name)

        if changes_tokens:
            if is_tied:  # untie them, or an update to one would change both
                plain_head.weight = torch.nn.Parameter(plain_head.weight.clone())
            self._merge_token_layers(embedding, head, is_tied)

    def _load_overwritten(self, adapter: Path) -> set[str]:
        """Load the weights that PEFT may write to as it loads the adapter, and return their names."""
        config = read_adapter_config(adapter)
        saved_modules = [f"{module}." for module in config.get("modules_to_save") or ()]
        changes_base = str(config.get("init_lora_weights")).lower().startswith(_BASE_CHANGING_INITS)

        overwritten = {}
        for name, tensor in self._model.state_dict(keep_vars=True).items():
            is_in_saved_module = any(module in name for module in saved_modules)
            may_be_written = changes_base or name.endswith(".bias") or is_in_saved_module
            if may_be_written and self._weights.list_stored_names(name):
                overwritten[name] = tensor
        self._weights.load(overwritten.values())
        return set(overwritten)

    def _merge_token_layers(self, embedding: str, head: str, is_tied: bool) -> None:
        """Merge embedding and head before anything is written, because the files' headers need their shapes."""
        import torch

        names = [f"{embedding}.weight", f"{head}.weight"]
        if self._weights.list_stored_names(f"{head}.bias"):
            names.append(f"{head}.bias")
        merged = {name: self._merge_parameter(name) for name in names}

        unties = is_tied and not torch.equal(merged[f"{embedding}.weight"], merged[f"{head}.weight"])
        if unties:
            self.config_changes["tie_word_embeddings"] = False

        for name, tensor in merged.items():
            keys = self._weights.list_stored_names(name)
            if not keys and unties:  # a tied head was not stored
                keys = [name]
            self.token_tensors |= dict.fromkeys(keys, tensor)
        self._ready |= self.token_tensors

    def take(self, key: str) -> Tensor | None:
        """Return the merged float32 values of a stored tensor, or None if the adapter does not change it.

        Each tensor can be taken only once, because its memory is released.
        """
        name = self._parameters.get(key)
        if name and key not in self._ready:
            self._ready |= self._weights.convert_to_stored(name, self._merge_parameter(name))
        return self._ready.pop(key, None)

    def _merge_parameter(self, name: str) -> Tensor:
        """Merge the module that has this parameter, and take the parameter's values out of the model."""
        path = next((module for module in self._adapted if name.startswith(f"{module}.")), None)
        if path:
            self._adapted.remove(path)
            module = self._model.get_submodule(path)
            self._weights.load(module.state_dict(keep_vars=True).values())
            if hasattr(module, "unload_and_optionally_merge_module"):
                merged_module = module.unload_and_optionally_merge_module(
                    merge=True, safe_merge=False, adapter_names=None
                )
            else:
                module.merge()
                merged_module = module.get_base_layer()
            self._model.set_submodule(path, merged_module)

        parameter = attrgetter(name)(self._model)
        values = parameter.data
        parameter.data = make_placeholder(parameter)
        return values


def _release_freed_memory() -> None:
    """Make glibc return freed memory. Tensors below 32 MiB leave holes in its heap, which add up over a model."""
    if trim := getattr(ctypes.CDLL(None), "malloc_trim", None):
        trim(0)


def _find_adapted_modules(model: Any) -> list[str]:
    """Return the names of the outermost modules that PEFT has wrapped."""
    from peft.tuners.tuners_utils import BaseTunerLayer
    from peft.utils.other import AuxiliaryTrainingWrapper

    names: list[str] = []
    for name, module in model.named_modules():
        is_inside = bool(names) and name.startswith(f"{names[-1]}.")
        if isinstance(module, (BaseTunerLayer, AuxiliaryTrainingWrapper)) and not is_inside:
            names.append(name)
    return names


def list_tokenizer_files(folder: Path) -> list[Path]:
    return [file for pattern in _TOKENIZER_FILES for file in folder.glob(pattern) if file.is_file()]


def _take_tokenizer(adapter: Path, folder: Path, trust_remote_code: bool) -> None:
    """Copy the adapter's tokenizer into the merged model: its vocabulary, chat template and stop tokens."""
    if read_json_object(adapter / "tokenizer_config.json").get("chat_template"):
        (folder / "chat_template.jinja").unlink(missing_ok=True)  # the base's template would take precedence
    for file in list_tokenizer_files(adapter):
        shutil.copyfile(file, folder / file.name)
    write_stop_tokens(folder, trust_remote_code)


def write_stop_tokens(folder: Path, trust_remote_code: bool) -> None:
    """Write the stop tokens to generation_config.json, so that other runtimes stop where haloforge does.

    A base model's files often lack the end-of-turn token of its chat template.
    """
    file = folder / "generation_config.json"
    model_config = read_config(folder)
    if not file.exists():  # transformers reads these ids from config.json only if this file is absent
        change_config(file, {name: value for name, value in model_config.items() if name.endswith("_token_id")})
    tokenizer = load_tokenizer(folder, trust_remote_code)
    change_config(file, {"eos_token_id": find_stop_token_ids(tokenizer, folder)})


@dataclass
class _RoundingLoss:
    """Sums up how much of an update survives when the old and the new weights are both rounded to `dtype`.

    The rounded update is projected onto the exact one, so the noise that rounding adds does not count.
    """

    dtype: str
    kept: float = 0.0
    whole: float = 0.0

    def add(self, before: Tensor, after: Tensor) -> None:
        import torch

        target = getattr(torch, self.dtype)
        count = 0 if target == torch.float32 else min(before.numel(), after.numel())  # the vocabulary may have changed
        chunks = (tensor.reshape(-1)[:count].split(_CHUNK_WEIGHTS) for tensor in (before, after))
        for old, new in zip(*chunks, strict=True):
            update = new.float() - old.float()
            served = new.to(target).float() - old.to(target).float()
            self.whole += float((update * update).sum(dtype=torch.float64))
            self.kept += float((served * update).sum(dtype=torch.float64))

    @property
    def share(self) -> float:
        return min(1.0, max(0.0, 1 - self.kept / self.whole)) if self.whole else 0.0


def measure_rounding_loss(before: Path, after: Path, dtype: str) -> float:
    """Return the share, from 0 to 1, of the update between two full models that rounding to `dtype` loses."""
    loss = _RoundingLoss(dtype)
    new = WeightFiles(after).tensors
    for name, old in WeightFiles(before).tensors.items():
        if name in new:
            loss.add(old, new[name])
    return loss.share


@contextmanager
def merge_temporarily(model: Any, dtype: str) -> Iterator[None]:
    """Merge a PEFT model's adapter into its base weights, rounded to `dtype`, while the block runs.

    Copies of the base weights are kept in RAM meanwhile, because unmerging is not exact.
    """
    import torch
    from peft.tuners.tuners_utils import BaseTunerLayer

    layers = [module for module in model.modules() if isinstance(module, BaseTunerLayer) and hasattr(module, "merge")]
    original_weights = [layer.get_base_layer().weight.detach().to("cpu", copy=True) for layer in layers]
    try:
        for layer in layers:
            layer.merge()
            weight = layer.get_base_layer().weight
            weight.data = weight.data.to(getattr(torch, dtype)).to(weight.dtype)
        yield
    finally:
        for layer, original in zip(layers, original_weights, strict=True):
            layer.merged_adapters.clear()
            layer.get_base_layer().weight.data.copy_(original)
