"""Downloads, examines and removes a model's files. A download checks that the model is usable before its weights."""

from __future__ import annotations

import hashlib
import importlib.util
import io
import re
from collections.abc import Iterator
from contextlib import redirect_stderr, suppress
from pathlib import Path

from haloforge.core.errors import BadInput, RunStopped
from haloforge.core.hub import is_hub_id
from haloforge.engine.vllm_internals import can_serve_adapters
from haloforge.hardware.devices import GIB
from haloforge.hardware.measuring import HardwareBudget, measure_hardware
from haloforge.model import hub
from haloforge.model.checkpoint import find_model, require_model
from haloforge.model.known import KnownModel, find_known_model
from haloforge.model.metadata import count_parameters, find_faulty_weights, read_config, read_text_config
from haloforge.model.rendering import load_tokenizer
from haloforge.readiness import Check, make_check
from haloforge.readiness.fit import assess_model, explain_unusable
from haloforge.trainer.targets import find_linear_layers

_SHA256 = re.compile(r"[0-9a-f]{64}")


def download_model(
    name: str, version: str | None = None, anyway: bool = False, machine: HardwareBudget | None = None
) -> Path:
    """Download a model into the hub cache, where `--model ID` finds it, and return its folder.

    Files that are already cached are not downloaded again.

    Args:
        name: a family of the registry, with or without `version`, or a hub id.
        anyway: download the model even if this machine has too little memory for it.

    Raises:
        BadInput: there is no such model, or haloforge cannot use it on this machine or on any.
        RunStopped: the disk is full, or a downloaded file is corrupt.
    """
    model = find_known_model(name, version)
    if model is not None:
        _require_usable(model, anyway, machine)
    id_ = model.id if model else name
    if id_ is None:
        raise BadInput(f"no hub id is known for {name} {version}: add it under `ids` in .config/models.json")

    # The config is enough to tell whether the model is usable, so check that before downloading the weights.
    folder = hub.fetch_small_files(id_)
    if model is None:
        _require_usable(KnownModel(id_, "", id_, read_text_config(folder)), anyway, machine)
    if reason := explain_not_served(folder):
        raise BadInput(f"{id_} cannot be used: {reason}")

    hub.fetch_weights(folder)
    if damaged := find_wrong_checksums(folder):
        for file in damaged:
            file.resolve().unlink()
            file.unlink()
        raise RunStopped(
            f"{', '.join(file.name for file in damaged)} of {id_} arrived damaged and was removed: repeat the command"
        )
    return folder


def _require_usable(model: KnownModel, anyway: bool, machine: HardwareBudget | None) -> None:
    if reason := explain_unusable(model):
        raise BadInput(f"{model.name.strip()} cannot be used: {reason}")
    machine = machine or measure_hardware()
    model_fit = assess_model(model, machine)
    if model_fit and not model_fit.uses and not anyway:
        raise BadInput(
            f"{model.name.strip()} does not fit this machine: RAFT on it needs a GPU with "
            f"{model_fit.min_gpu_bytes / GIB:.0f} GiB. See `haloforge models recommend`, or use --anyway to fetch it "
            "for another machine"
        )


def _list_architectures(folder: Path) -> list[str]:
    """Return the model's architectures, or an empty list if vLLM is not installed and so cannot be asked about them."""
    names: list[str] = read_config(folder).get("architectures") or []
    return names if names and importlib.util.find_spec("vllm") else []


def explain_not_served(folder: Path) -> str | None:
    """Return why vLLM cannot serve the model in this folder, or None if it can or is not installed."""
    names = _list_architectures(folder)
    if not names:
        return None
    with redirect_stderr(io.StringIO()):  # torch warns of a package that a CPU does not need
        from vllm import ModelRegistry

    if set(names) & set(ModelRegistry.get_supported_archs()):
        return None
    return f"this vLLM does not serve {', '.join(names)}"


def find_wrong_checksums(folder: Path) -> list[Path]:
    """Return the corrupt files. The hub cache names each large file by its SHA-256, so the name is the checksum."""
    corrupt_files = []
    for file in sorted(folder.iterdir()):
        name = file.resolve().name
        if file.is_symlink() and _SHA256.fullmatch(name):
            with file.open("rb") as content:
                if hashlib.file_digest(content, "sha256").hexdigest() != name:
                    corrupt_files.append(file)
    return corrupt_files


def examine_model(folder: Path) -> Iterator[Check]:
    """Check what a run needs from a full model: config, weights, tokenizer, LoRA target layers and vLLM support."""
    config = read_config(folder)
    if not config:
        require_model(folder)  # raises BadInput with the reason
    architecture = ", ".join(config.get("architectures") or [str(config.get("model_type", "no model_type"))])
    yield make_check("config", architecture, bool(config.get("model_type")), "copy it again")

    if faulty_files := find_faulty_weights(folder):
        yield Check(
            "weights",
            f"missing or damaged: {', '.join(faulty_files)}",
            good=False,
            remedy="fetch or copy these files again",
        )
    else:
        yield Check("weights", f"{count_parameters(folder) / 1e9:.3f} billion in whole files")
        if damaged := find_wrong_checksums(folder):
            names = ", ".join(file.name for file in damaged)
            yield Check(
                "checksum", f"wrong: {names}", good=False, remedy="delete these files, and fetch the model again"
            )

    yield _check_tokenizer(folder)
    if not faulty_files:
        yield _check_layers(str(folder))

    if reason := explain_not_served(folder):
        yield Check("engine", reason, good=False, remedy="choose another model: haloforge models list")
    else:
        answers = map(can_serve_adapters, _list_architectures(folder))
        serves_adapters = next((answer for answer in answers if answer is not None), True)  # None: vLLM cannot tell
        yield Check("engine", f"vLLM serves it{'' if serves_adapters else ', but no LoRA adapters on it'}")


def _check_tokenizer(folder: Path) -> Check:
    try:
        tokenizer = load_tokenizer(folder)
    except BadInput as e:
        return Check("tokenizer", str(e).partition("; ")[0], good=False, remedy="put the model's tokenizer files there")
    template = "a chat template" if tokenizer.chat_template else "no chat template: prompts get a plain form"
    return Check("tokenizer", f"{len(tokenizer)} tokens, {template}")


def _check_layers(folder: str) -> Check:
    try:
        layers = find_linear_layers(folder, trust_remote_code=False)
    except (BadInput, ValueError, OSError) as e:
        return Check("lora", str(e), good=False, remedy="name the layers in lora.target_modules")
    excluded_note = f"; without {', '.join(layers.left_out)}" if layers.left_out else ""
    return Check("lora", f"{', '.join(layers.names)}{excluded_note}")


def find_model_folder(name: str, version: str | None = None) -> Path:
    """Return the local folder of a model given by family and version, hub id or path. Raises BadInput if absent."""
    looks_like_path = "/" in name and not is_hub_id(name)
    if version is None and (Path(name).expanduser().exists() or looks_like_path):
        return find_model(name)

    folder = hub.find_cached_model(_id_of(name, version))
    if folder is None:
        label = " ".join(filter(None, (name, version)))
        raise BadInput(f"{label} is not on this machine: haloforge models download {label}")
    return folder


def _id_of(name: str, version: str | None) -> str:
    model = find_known_model(name, version)
    return model.id if model and model.id else name


def remove_model(name: str, version: str | None = None) -> int:
    """Delete a model from the hub cache, and return the bytes freed.

    Raises BadInput if the model is not cached. Folders outside the cache are never deleted.
    """
    from huggingface_hub import scan_cache_dir
    from huggingface_hub.errors import CacheNotFound

    if version is None and Path(name).expanduser().is_dir():
        raise BadInput(f"{name} is a folder, and haloforge removes only what it has fetched: delete it yourself")
    id_ = _id_of(name, version)
    with suppress(CacheNotFound):
        cache = scan_cache_dir()
        commits = []
        for repo in cache.repos:
            if repo.repo_type == "model" and repo.repo_id == id_:
                commits += [revision.commit_hash for revision in repo.revisions]
        if commits:
            strategy = cache.delete_revisions(*commits)
            strategy.execute()
            return int(strategy.expected_freed_size)
    raise BadInput(f"{id_} is not on this machine")
