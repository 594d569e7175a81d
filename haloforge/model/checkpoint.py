"""Tells full models, adapters and other folders apart, and finds a run's base model and initial adapter.

Reads only JSON and the headers of weight files, so a wrong path is found before anything heavy loads. For a model on
the hub, only the small files are fetched here; its weights follow once a run begins (`StartPoint.fetch_weights`).
"""

from __future__ import annotations

import contextlib
import re
import shutil
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.files import make_folder
from haloforge.core.fingerprints import fingerprint
from haloforge.core.hub import is_hub_id
from haloforge.migrations.models import accept_digest_by_sizes
from haloforge.model import hub
from haloforge.model.metadata import (
    find_faulty_weights,
    is_complete_file,
    read_adapter_config,
    read_config,
    read_tensor_shapes,
    read_weight_shapes,
)

TOKEN_LAYERS = ("embed_tokens", "wte", "embed_in", "word_embeddings", "tok_embeddings", "lm_head", "embed_out")
"""Layers with a row for each token. Two of them may be tied, and an adapter may have more rows than its base."""
_CYCLE = re.compile(r"(?:\A|/)cycle_\d+/?\Z")


def find_model(name: str, revision: str | None = None) -> Path:
    """Return the folder of a model or adapter, given a path or a hub id. A hub model's weights may still be missing.

    The folder of a run or an SFT resolves to its `final_model`, and a run's `cycle_N` to `cycle_N_final`. A folder that
    was deleted from the hub's cache resolves to the same commit of that model.

    Raises:
        BadInput: the model was not found. The message lists the places that were searched.
    """
    if _CYCLE.search(name):
        with contextlib.suppress(BadInput):
            return paths.find_input(f"{name.rstrip('/')}_final", "model")
    try:
        folder = paths.find_input(name, "model")
        return folder / "final_model" if (folder / "final_model").is_dir() else folder
    except BadInput as missing:
        if hub_id := hub.find_hub_id(Path(name)):
            revision = Path(name).name
            name = hub_id
        if not is_hub_id(name):
            raise

        cached = hub.find_cached_model(name, revision)
        if cached is not None and is_whole(cached):
            return cached
        try:
            return hub.fetch_small_files(name, revision)
        except BadInput as e:
            raise BadInput(f"{missing}; {e}") from e


@dataclass(frozen=True, slots=True)
class StartPoint:
    """Where training starts: a full model, and the adapter to continue (None: a fresh one)."""

    base_dir: str
    adapter_dir: str | None = None

    @property
    def base_name(self) -> str:
        """The base model's name in messages."""
        return self.base_dir

    @property
    def digest(self) -> str:
        """The fingerprints of the folders. The same files give the same digest, whatever their path."""
        return " ".join(map(fingerprint, self.folders))

    def renew_digest(self, stored: dict[str, Any], key: str = "start_digest") -> None:
        """If `stored[key]` stands for this model, update it in place. Others may have added files to a hub's model."""
        of_model_files = " ".join(fingerprint(folder, hub.is_model_file) for folder in self.folders)
        if stored.get(key) == of_model_files or accept_digest_by_sizes(stored.get(key), self.folders):
            stored[key] = self.digest

    @property
    def folders(self) -> list[Path]:
        return [Path(folder) for folder in (self.base_dir, self.adapter_dir) if folder]

    @property
    def has_weights(self) -> bool:
        """False while the weights of a model on the hub have not been fetched."""
        return all(is_whole(folder) for folder in self.folders)

    def fetch_weights(self) -> None:
        """Fetch the weights that are still on the hub. Raises BadInput or RunStopped if that fails."""
        for folder in self.folders:
            if not is_whole(folder):
                hub.fetch_weights(folder)
                if not is_whole(folder):
                    raise BadInput(f"the weights of {hub.find_hub_id(folder)} are damaged on the hub or in {folder}")
        if self.adapter_dir:
            require_fit(Path(self.adapter_dir), Path(self.base_dir))

    def with_permanent_folders(self) -> StartPoint:
        """Return the same model with permanent copies of any temporary folders (see `ensure_permanent_folder`)."""
        base_dir = ensure_permanent_folder(self.base_dir)
        adapter_dir = ensure_permanent_folder(self.adapter_dir) if self.adapter_dir else None
        return StartPoint(base_dir, adapter_dir)


def resolve_start_point(
    checkpoint: str | Path | None, model: str | Path | None = None, *, other_base: str | None = None
) -> StartPoint:
    """Return the starting model that `sft_checkpoint` (a full model or an adapter) and `model` name together.

    An adapter names its base in its own config, and `model` must then agree with it. A base that was moved is
    recognised by its folder's name.

    Args:
        other_base: `model.base`, a folder or hub id. An adapter is put on it if the shapes fit, whatever it records.

    Raises:
        BadInput: neither is given, a folder is not a complete model or adapter, or the two contradict each other.
    """
    start = checkpoint or model
    if not start:
        raise BadInput("no model given: set sft_checkpoint or model to a model or adapter folder")

    # A full model is its own base.
    folder = Path(start)
    if not (folder / "adapter_config.json").is_file():
        _require_start(folder)
        if checkpoint and model and folder.resolve() != Path(model).resolve():
            raise BadInput(f"sft_checkpoint {checkpoint} is a full model, but model is {model}: leave one of them out")
        return StartPoint(str(start))

    if not is_complete_adapter(folder) and not _is_fetched_later(folder):
        raise BadInput(
            f"{start} is not a complete adapter: adapter_config.json or adapter_model.safetensors is missing, empty "
            "or cut short; copy or train it again"
        )

    if other_base:
        named_base = _require_start(find_model(other_base))
        require_fit(folder, named_base)
        return StartPoint(str(named_base), str(start))

    # Find the base that the adapter records: a local folder, or else a model on the hub.
    config = read_adapter_config(folder)
    recorded_base = str(config.get("base_model_name_or_path") or "")
    revision = config.get("revision")
    candidates = [Path(recorded_base), folder / recorded_base] if recorded_base else []
    base = next((path for path in candidates if is_model(path)), None)
    is_from_hub = is_hub_id(recorded_base) or hub.find_hub_id(Path(recorded_base))
    if base is None and not model and is_from_hub:
        base = find_model(recorded_base, revision)

    # If `model` is given too, it must be that base, possibly moved.
    if checkpoint and model:
        model_dir = Path(model)
        if base is None:
            is_same_commit = recorded_base == hub.find_hub_id(model_dir) and revision in (None, model_dir.name)
            is_that_base = Path(recorded_base).name in ("", model_dir.name) or is_same_commit
        else:
            is_that_base = base.resolve() == model_dir.resolve()
        if not is_that_base:
            raise BadInput(
                f"adapter {checkpoint} belongs to base {recorded_base}, but model is {model}: set model to that base "
                "or leave it out. If it is the same model, such as unquantised, name it with --base"
            )
        base = _require_start(model_dir)

    if base is None:
        raise BadInput(
            f"adapter {start} names base {recorded_base or 'nothing'} (adapter_config.json, "
            "base_model_name_or_path), which is not a model folder on this machine: put the base there, or name it "
            "with --base"
        )
    require_fit(folder, base)
    return StartPoint(str(base), str(start))


def require_model(folder: Path) -> Path:
    """Return `folder` if it holds a full model.

    Raises:
        BadInput: it does not. The message says what is missing.
    """
    if not folder.is_dir():
        problem = "it does not exist" if not folder.exists() else "it is a file"
    elif not (folder / "config.json").is_file():
        problem = "it has no config.json"
    elif not read_config(folder):
        problem = "its config.json is not a JSON object"
    elif faulty_files := find_faulty_weights(folder):
        ellipsis = ", …" if len(faulty_files) > 3 else ""
        problem = f"of its weights, {', '.join(faulty_files[:3])}{ellipsis} missing or damaged"
    else:
        return folder
    raise BadInput(f"{folder} is not a model folder: {problem}; give the folder that save_pretrained wrote")


def _require_start(folder: Path) -> Path:
    return folder if _is_fetched_later(folder) else require_model(folder)


def _is_fetched_later(folder: Path) -> bool:
    """Whether the folder is in the hub's cache, and its weights have not been fetched yet."""
    return hub.find_hub_id(folder) is not None and not is_whole(folder)


def is_whole(folder: Path) -> bool:
    """Whether the folder holds a complete adapter or a complete full model."""
    return is_complete_adapter(folder) if (folder / "adapter_config.json").is_file() else is_model(folder)


def is_model(folder: str | Path) -> bool:
    """Whether the folder holds a full model: config.json and complete weights."""
    try:
        return bool(require_model(Path(folder)))
    except BadInput:
        return False


def is_complete_adapter(folder: str | Path) -> bool:
    """Whether the folder holds a PEFT adapter whose weight file is complete, not empty or half-written."""
    weights = Path(folder, "adapter_model.safetensors")
    return bool(read_adapter_config(folder).get("peft_type")) and is_complete_file(weights)


_WRAPPERS = ("_orig_mod", "module", "_fsdp_wrapped_module", "_checkpoint_wrapped_module", "base_model")
"""The name parts that torch.compile, DDP, FSDP, gradient checkpointing and a nested PEFT model add to tensor names."""
_TEXT_PART = re.compile(r"^(model\.language_model|language_model\.model)\.")
"""Matches the prefix of a multimodal model's language part, which its files and adapters may spell differently."""


def require_fit(adapter: Path, base: Path) -> None:
    """Check that the adapter's matrices fit the base's by their shapes, if both are unquantised safetensors.

    Raises:
        BadInput: they do not. The message names the first module that the base lacks or has in another size.
    """
    if read_adapter_config(adapter).get("layer_replication"):
        raise BadInput(
            f"adapter {adapter} repeats layers of its base (layer_replication), which vLLM does not serve and which "
            "cannot be merged into a model: start from its base, or from a plain LoRA adapter"
        )
    if "quantization_config" in read_config(base):  # packed weights have shapes of their own
        return

    shapes = {_TEXT_PART.sub("model.", name): shape for name, shape in read_weight_shapes(base).items()}
    shapes |= {f"transformer.{name}": shape for name, shape in shapes.items() if name.startswith("h.")}  # GPT-2's files

    for name, shape in sorted(read_tensor_shapes(adapter / "adapter_model.safetensors").items()):
        module, _, side = name.removeprefix("base_model.model.").partition(".lora_")
        if not shapes or side not in ("A.weight", "B.weight") or module.endswith(TOKEN_LAYERS):
            continue

        weight = shapes.get(_TEXT_PART.sub("model.", f"{module}.weight"))
        width = shape[-1] if side == "A.weight" else shape[0]  # A: (r, inputs), B: (outputs, r)
        if weight is None:
            _refuse_misnamed_key(adapter, name, module, shapes)
            problem = f"the base has no {module}"
        elif width not in weight:
            problem = f"{module} is {' × '.join(map(str, weight))} in the base, but the adapter needs a side of {width}"
        else:
            continue
        raise BadInput(
            f"adapter {adapter} was made for another base than {base}: {problem}; use the base that it was trained on"
        )


def _refuse_misnamed_key(adapter: Path, name: str, module: str, base_names: Iterable[str]) -> None:
    """Raise BadInput if the base lacks the module only because of how the adapter was saved. `name` is its key."""
    for wrapper in _WRAPPERS:
        if wrapper in module.split("."):
            raise BadInput(
                f"the keys of adapter {adapter} have {wrapper!r} in them ({name}). It was saved from a wrapped model: "
                "save it from the PEFT model inside, or take that part out of the keys"
            )

    for base_name in base_names:
        if base_name.endswith(f".{module}.weight"):
            prefix = base_name.removesuffix(f"{module}.weight")
            raise BadInput(
                f"adapter {adapter} was trained on the model without its head, as AutoModel loads it: its keys lack "
                f"{prefix!r} ({name}). Train it on AutoModelForCausalLM, or put that behind 'base_model.model.' in them"
            )


def ensure_permanent_folder(folder: str) -> str:
    """Return the folder or, if it is in a job's temporary directory, a copy under HALOFORGE_HOME that is made once.

    A trained adapter records its base's folder, so that folder must outlive the job.
    """
    if not paths.is_temporary(Path(folder)):
        return folder
    digest = fingerprint(folder)
    if find_cached_copy(digest) is None:
        with make_folder(paths.locate_cached_model(digest), shared=True) as partial:
            shutil.copytree(folder, partial)
    return str(paths.locate_cached_model(digest))


def find_cached_copy(digest: str) -> Path | None:
    """Return this node's cached copy of the model with this fingerprint, or None. A modified copy is deleted."""
    cached = paths.locate_cached_model(digest)
    if cached.is_dir() and fingerprint(cached) != digest:
        shutil.rmtree(cached)
    return cached if cached.is_dir() else None
