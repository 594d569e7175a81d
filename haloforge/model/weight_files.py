"""Memory-maps a model's weight files, and writes a copy with other weights, one tensor at a time."""

from __future__ import annotations

import json
import shutil
import zipfile
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from haloforge.model.metadata import list_weight_files, read_json_object

if TYPE_CHECKING:
    from torch import Tensor

INDEX_FILE = "model.safetensors.index.json"
WEIGHT_ENDINGS = (
    ".safetensors", ".bin", ".pt", ".pth", ".ckpt", ".h5", ".msgpack", ".ot", ".tflite", ".gguf", ".onnx",
    ".index.json",
)  # fmt: skip
"""The extensions of the files that hold or index weights, in any format."""


class WeightFiles:
    """The tensors of a full model's folder. They are memory-mapped, and read only when used."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._files = _map_files(folder)
        self.tensors = {name: tensor for tensors in self._files.values() for name, tensor in tensors.items()}

    def write_copy(
        self, out: Path, get: Callable[[str], Tensor], reshaped: Mapping[str, Tensor], dtype: str, **config: Any
    ) -> None:
        """Write the model with other weights, and copy the rest of it: configuration, tokenizer, code and licence.

        Args:
            get: returns the values for a tensor name. It is called once per tensor, so only one is in memory at a time.
            reshaped: the tensors that may have new shapes or new names.
            config: changes to the copy's config.json.
        """
        layout = self._lay_out(reshaped, dtype)
        out.mkdir(parents=True, exist_ok=True)
        for name, tensors in layout.items():
            _write_file(out / name, tensors, get)

        if list(layout) != ["model.safetensors"]:
            size = sum(tensor.nbytes for tensors in layout.values() for tensor in tensors.values())
            index = {
                "metadata": {"total_size": size},
                "weight_map": {tensor_name: name for name in layout for tensor_name in layout[name]},
            }
            (out / INDEX_FILE).write_text(json.dumps(index, indent=2, sort_keys=True) + "\n", encoding="utf-8")

        for file in self._folder.iterdir():
            if file.is_file() and not file.name.startswith(".") and not file.name.endswith(WEIGHT_ENDINGS):
                shutil.copyfile(file, out / file.name)
        change_config(out / "config.json", {**config, "dtype": dtype})

    def _lay_out(self, reshaped: Mapping[str, Tensor], dtype: str) -> dict[str, dict[str, Tensor]]:
        """Return the shape and dtype of each tensor to write, by file.

        New tensors join the last file. Quantised tensors keep their dtype, and so do the few that a 16-bit model
        stores in float32 on purpose.
        """
        import torch

        stored = self.tensors
        target = getattr(torch, dtype)
        floats = [tensor for tensor in stored.values() if tensor.is_floating_point() and tensor.element_size() > 1]
        dtypes_to_cast = {torch.float16, torch.bfloat16, max(floats, key=torch.numel).dtype}

        def describe(name: str) -> Tensor:
            old = stored.get(name)
            new_dtype = target if old is None or old.dtype in dtypes_to_cast else old.dtype
            return torch.empty(reshaped.get(name, old).shape, dtype=new_dtype, device="meta")

        layout = {file: {name: describe(name) for name in tensors} for file, tensors in self._files.items()}
        layout[max(layout)] |= {name: describe(name) for name in reshaped if name not in stored}
        return layout


def _map_files(folder: Path) -> dict[str, dict[str, Tensor]]:
    """Return the tensors by file and name. PyTorch's `.bin` files get the names that they would have as safetensors."""
    import torch
    from safetensors.torch import load_file

    files = list_weight_files(folder)
    if all(file.is_file() for file in files):
        return {file.name: load_file(file) for file in files}

    shards = read_json_object(folder / "pytorch_model.bin.index.json").get("weight_map") or {"": "pytorch_model.bin"}
    tensors_by_file = {}
    for name in sorted(set(shards.values())):
        shard = folder / name
        tensors = torch.load(shard, map_location="cpu", weights_only=True, mmap=zipfile.is_zipfile(shard))
        stem = Path(name).stem.removeprefix("pytorch_")
        tensors_by_file[f"{stem}.safetensors"] = tensors
    return tensors_by_file


def change_config(file: Path, changes: dict[str, Any]) -> None:
    """Update a JSON config file, and its `text_config` if it has one."""
    config = read_json_object(file) | changes
    parts = [config]
    if isinstance(config.get("text_config"), dict):
        config["text_config"] |= changes
        parts.append(config["text_config"])
    for part in parts:
        part.pop("torch_dtype", None)  # the old name of dtype
    file.write_text(json.dumps(config, indent=2) + "\n", encoding="utf-8")


def _write_file(file: Path, layout: Mapping[str, Tensor], get: Callable[[str], Tensor]) -> None:
    """Write a safetensors file by hand, because the library needs all of a file's tensors in memory at once."""
    import torch

    names = sorted(layout, key=lambda name: (-layout[name].element_size(), name))  # so that each tensor is aligned
    codes = {dtype: _name_dtype(dtype) for dtype in {tensor.dtype for tensor in layout.values()}}
    header: dict[str, object] = {"__metadata__": {"format": "pt"}}
    end = 0
    for name in names:
        start = end
        end = end + layout[name].nbytes
        header[name] = {"dtype": codes[layout[name].dtype], "shape": layout[name].shape, "data_offsets": (start, end)}
    header_bytes = json.dumps(header, separators=(",", ":")).encode()
    header_bytes += b" " * (-len(header_bytes) % 8)  # pad, so that the data begins at a multiple of 8 bytes

    with file.open("wb") as out:
        out.write(len(header_bytes).to_bytes(8, "little") + header_bytes)
        for name in names:
            tensor = get(name).detach().to(layout[name].dtype)
            if tensor.shape != layout[name].shape:
                raise ValueError(f"{name} has the shape {list(tensor.shape)}, not {list(layout[name].shape)}")
            out.write(tensor.contiguous().reshape(-1).view(torch.uint8).numpy())


def _name_dtype(dtype: object) -> str:
    """Return what safetensors calls a dtype, such as BF16."""
    import torch
    from safetensors import deserialize
    from safetensors.torch import save

    ((_, tensor),) = deserialize(save({"one": torch.zeros(1, dtype=dtype)}))
    return str(tensor["dtype"])
