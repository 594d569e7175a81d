"""Fetches models from the Hugging Face hub into its client's cache.

The small files of a model come first: they are enough to check a run. Its weights follow when the run begins.
"""

from __future__ import annotations

import json
import logging
import re
import shutil
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from haloforge.core.errors import BadInput, RunStopped
from haloforge.core.hub import HUB_TIMEOUT_S, HubUnreachable, is_hub_id, translate_hub_errors

log = logging.getLogger("haloforge")

_IN_CACHE = re.compile(r"models--([\w.-]+?)--([\w.-]+)", re.ASCII)
"""Matches a model's folder in the hub's cache, `models--OWNER--NAME`."""
_SMALL_FILE_ENDINGS = (".json", ".txt", ".model", ".jinja", ".py", ".tiktoken")
"""The extensions of the files that are needed besides the weights."""
_TRAINING_RECORDS = re.compile(r".+_results\.json|trainer_state\.json")
"""Files about a model's own training, which nothing reads."""
_PARALLEL_DOWNLOADS = 8


def find_hub_id(folder: Path) -> str | None:
    """Return the hub id of a model whose folder is in the client's cache; None for any other folder."""
    match = _IN_CACHE.fullmatch(folder.parent.parent.name)
    return f"{match[1]}/{match[2]}" if match and folder.parent.name == "snapshots" else None


def find_cached_model(name: str, revision: str | None = None) -> Path | None:
    """Return the folder of a model, or of an adapter, that the client has in its cache, complete or not."""
    from huggingface_hub import try_to_load_from_cache

    for file in ("config.json", "adapter_config.json"):
        path = try_to_load_from_cache(name, file, revision=revision)
        if isinstance(path, str):
            return Path(path).parent
    return None


def fetch_small_files(name: str, revision: str | None = None) -> Path:
    """Fetch all of a model but its weights, and return its folder in the cache.

    Raises:
        BadInput: there is no such model, it has no usable files, it needs a login, or there is no network.
        RunStopped: the disk is full.
    """
    return _fetch(name, revision, weights=False)


def fetch_weights(folder: Path) -> None:
    """Fetch the weights of a model whose small files are in `folder`. Files that are already cached are skipped.

    Raises:
        RunStopped: there is no room for them.
        BadInput: see `fetch_small_files`.
    """
    name = find_hub_id(folder)
    assert name is not None
    _fetch(name, folder.name, weights=True)


def is_model_file(file: Path) -> bool:
    """Whether this is a file of the model, and not one that another program added to the hub's cache.

    vLLM, for example, downloads the README.
    """
    is_needed = _is_small_file(file.name) or file.suffix in (".safetensors", ".bin")
    return file.is_file() and (is_needed or not find_hub_id(file.parent))


def _is_small_file(name: str) -> bool:
    return name.endswith(_SMALL_FILE_ENDINGS) and not _TRAINING_RECORDS.fullmatch(name)


def _fetch(name: str, revision: str | None, weights: bool) -> Path:
    from huggingface_hub import HfApi, constants, hf_hub_download, try_to_load_from_cache

    def is_cached(path: str) -> bool:
        return isinstance(try_to_load_from_cache(name, path, revision=revision), str)

    offline_advice = f"; where there is a network: hf download {name}, and copy its folder here"
    with translate_hub_errors(name, "model", offline_advice):
        # List the repository's files, and find those with the weights.
        info = HfApi().model_info(name, revision=revision, files_metadata=True, timeout=HUB_TIMEOUT_S)
        sizes = {file.rfilename: file.size or 0 for file in info.siblings or []}
        index = "model.safetensors.index.json"
        shards: dict[str, str] = {}
        if index in sizes:
            file = Path(hf_hub_download(name, index, revision=revision))
            shards = json.loads(file.read_text(encoding="utf-8"))["weight_map"]
        weight_files = _select_weight_files(list(sizes), shards.values())
        has_config = "config.json" in sizes or "adapter_config.json" in sizes
        if not has_config or not weight_files:
            raise BadInput(
                f"{name} on the hub is no model that transformers loads: it has no config.json with weights as "
                "safetensors; formats for other programs (GGUF, MLX, ONNX) cannot be trained"
            )

        # Check that the weights fit on the disk.
        files_to_fetch = weight_files if weights else [*filter(_is_small_file, sizes)]
        missing = [path for path in files_to_fetch if not is_cached(path)]
        needed_bytes = sum(sizes[path] for path in missing)
        cache = Path(constants.HF_HUB_CACHE)
        if weights and missing:
            cache.mkdir(parents=True, exist_ok=True)
            free = shutil.disk_usage(cache).free
            if needed_bytes > free:
                raise RunStopped(
                    f"the weights of {name} need {needed_bytes / 1e9:.1f} GB, and {cache} has {free / 1e9:.1f} GB "
                    "left: make room, or set HF_HOME to a folder on a larger disk"
                )
            size = f" ({needed_bytes / 1e9:.1f} GB)" if needed_bytes else ""  # a mirror may report no sizes
            log.info("fetching the weights of %s%s into %s", name, size, cache)

        # Download file by file, because mirrors of the hub seldom serve the listing that snapshot_download needs.
        first = Path(hf_hub_download(name, files_to_fetch[0], revision=revision))
        folder = first.parents[len(Path(files_to_fetch[0]).parts) - 1]
        with ThreadPoolExecutor(_PARALLEL_DOWNLOADS) as pool:  # pin the other files to the first file's commit
            list(pool.map(lambda path: hf_hub_download(name, path, revision=folder.name), files_to_fetch[1:]))
        return folder


def require_login(name: str) -> None:
    """Raise BadInput unless `name` is a hub id and the user is logged in to the hub."""
    from huggingface_hub import HfApi
    from huggingface_hub.errors import HfHubHTTPError, LocalTokenNotFoundError

    if not is_hub_id(name):
        raise BadInput(f"--upload {name!r} is no hub id: write OWNER/NAME")
    with translate_hub_errors(name, "model", ""):
        try:
            HfApi().whoami()
        except (LocalTokenNotFoundError, HfHubHTTPError) as e:
            raise BadInput(f"the upload to {name} needs a login: hf auth login") from e


def upload(name: str, folder: Path) -> str:
    """Upload a folder as a private model, and return its address."""
    from huggingface_hub import HfApi

    try:
        with translate_hub_errors(name, "model", ""):
            api = HfApi()
            api.create_repo(name, private=True, exist_ok=True)
            api.upload_folder(repo_id=name, folder_path=str(folder))
            return f"{api.endpoint}/{name}"
    except HubUnreachable as e:
        raise HubUnreachable(
            f"the hub cannot be reached; {folder} is whole; upload it later: hf upload {name} {folder}"
        ) from e


def _select_weight_files(files: list[str], shards: Iterable[str] = ()) -> list[str]:
    """Return the files of a repository that hold the weights which transformers loads.

    Args:
        shards: the files that the repository's index names.
    """
    names = [name for name in files if "/" not in name]
    for single_file in ("adapter_model.safetensors", "model.safetensors"):
        if single_file in names:
            return [single_file]

    present_shards = sorted(set(shards) & set(names))
    if present_shards:
        return present_shards
    return [name for name in names if re.fullmatch(r"pytorch_model(-\d+-of-\d+)?\.bin", name)]
