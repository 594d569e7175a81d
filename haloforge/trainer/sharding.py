"""Shards a frozen base over the ranks with PyTorch's FSDP2. Importing this module loads torch.

Only the decoder layers are sharded. Each is gathered while it computes, so all ranks must make the same number of
passes, and score together. The embeddings and the output head stay whole, because they would be gathered throughout a
pass anyway. The adapter is added afterwards, so FSDP ignores it and its gradients are averaged as in ranks.py.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import torch
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import fully_shard
from torch.distributed.tensor import DTensor

from haloforge.core.errors import BadInput
from haloforge.trainer.ranks import count_ranks


def shard_base(model: Any, device: torch.device) -> None:
    """Move a model from RAM to the device layer by layer, and keep this rank's share of each."""
    decoder = model.get_decoder()
    mesh = init_device_mesh(device.type, (count_ranks(),))
    module_lists = [module for module in decoder.modules() if isinstance(module, torch.nn.ModuleList)]
    if not module_lists:
        raise BadInput(f"training.shard finds no list of layers in {type(model).__name__}: leave it out")

    # The list with the most weights holds the decoder layers.
    layers = max(module_lists, key=lambda modules: sum(weight.numel() for weight in modules.parameters()))
    for layer in layers:
        fully_shard(layer, mesh=mesh)
    model.to(device)

    unsharded = {weight for weight in decoder.parameters() if not isinstance(weight, DTensor)}
    fully_shard(decoder, mesh=mesh, ignored_params=unsharded)  # as FSDP's root, the decoder prefetches the next layer


@contextmanager
def hide_shards(model: Any) -> Iterator[None]:
    """Make each shard look like a whole weight inside the block, or PEFT would size an adapter by the shard."""
    shards = []
    for module in model.modules():
        for name, weight in module.named_parameters(recurse=False):
            if isinstance(weight, DTensor):
                shards.append((module, name, weight))

    for module, name, weight in shards:
        placeholder = weight.to_local().new_zeros(()).expand(weight.shape)
        setattr(module, name, torch.nn.Parameter(placeholder, requires_grad=False))
    try:
        yield
    finally:
        for module, name, weight in shards:
            setattr(module, name, weight)


def load_adapter_on_shards(base: Any, folder: str, is_trainable: bool) -> Any:
    """Do what `PeftModel.from_pretrained` does in two steps, because FSDP needs its real shards while weights load."""
    from peft import PeftConfig, get_peft_model

    config = PeftConfig.from_pretrained(folder)
    config.inference_mode = not is_trainable
    with hide_shards(base):
        model = get_peft_model(base, config)
    model.load_adapter(folder, "default", is_trainable=is_trainable)
    return model


def count_held_bytes(model: Any) -> tuple[int, int]:
    """Return the bytes of the frozen weights that this rank holds, and the bytes of all frozen weights."""
    frozen = [weight for weight in model.parameters() if not weight.requires_grad]
    local_shards = (weight.to_local() if isinstance(weight, DTensor) else weight for weight in frozen)
    held_bytes = sum(shard.nbytes for shard in local_shards)
    all_bytes = sum(weight.numel() * weight.element_size() for weight in frozen)
    return held_bytes, all_bytes
