"""Writes a trained model to a folder, as a plain PEFT adapter or as a full model.

The same weights give the same bytes. `haloforge.model.checkpoint` reads these folders.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from copy import deepcopy
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.files import stop_on_disk_error
from haloforge.model.lazy_weights import LazyWeights
from haloforge.model.weight_files import WeightFiles


def write_adapter(model: Any, folder: Path, base_dir: str) -> None:
    """Write a PEFT model's adapter, in float32 whatever the base's dtype, so that `PeftModel` loads it."""
    model.peft_config["default"].base_model_name_or_path = base_dir
    model.create_or_update_model_card = lambda _: None  # the empty model card is the slowest part of saving
    with stop_on_disk_error(folder):
        model.save_pretrained(str(folder), save_embedding_layers=False)

    # PEFT writes sets in hash order, which differs between processes.
    file = folder / "adapter_config.json"
    config = json.loads(file.read_text(encoding="utf-8"))
    for name, value in config.items():
        if name.endswith("modules") and isinstance(value, list):
            config[name] = sorted(value)
    file.write_text(json.dumps(config, indent=2, sort_keys=True) + "\n", encoding="utf-8")


def write_model(model: Any, folder: Path, base_dir: str, dtype: str) -> None:
    """Write a model's weights in `dtype`, under the base's tensor names, and copy the rest of the base.

    The rest includes the licence, and tensors that the trainer has not loaded, such as those of a vision tower.
    """
    base = WeightFiles(Path(base_dir))
    weights = _map_names(model, base.tensors)

    state = model.state_dict(keep_vars=True)
    names_by_key = {key: name for name in state for key in weights.list_stored_names(name)}
    stored_ids = {id(state[name]) for name in names_by_key.values()}  # a tied weight is stored under one of its names
    new_weights = {name: weight for name, weight in model.named_parameters() if id(weight) not in stored_ids}
    pending = dict(new_weights)

    def get_tensor(key: str) -> Any:
        """Return the tensor to store under `key`. One parameter may convert to several stored tensors."""
        if key not in pending and key in names_by_key:
            pending.update(weights.convert_to_stored(names_by_key[key], state[names_by_key[key]].detach()))
        return pending.pop(key).cpu() if key in pending else base.tensors[key]

    base.write_copy(folder, get_tensor, new_weights, dtype)


def load_model_weights(model: Any, folder: Path) -> None:
    """Copy a full model's weights into the loaded model. Raises BadInput if some are missing or of another shape."""
    weights = _map_names(model, WeightFiles(folder).tensors)
    for name, weight in model.named_parameters():
        values = weights.read(name)
        if values is None or values.shape != weight.shape:
            raise BadInput(f"the checkpoint's weights are not this model's: {name}")
        weight.data.copy_(values)


def _map_names(model: Any, stored: Mapping[str, Any]) -> LazyWeights:
    """Map the model's parameter names to stored tensors. `LazyWeights` modifies its model, so it gets a meta copy."""
    import torch

    with torch.device("meta"):
        return LazyWeights(type(model)(deepcopy(model.config)), stored)
