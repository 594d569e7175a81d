"""Finds the files of the two kinds of repository on the hub that `datasets` refuses or misreads.

It refuses a repository with a script, whatever files are named. And it merges all subsets of the hub's Parquet copy,
which has no README.md, but a folder for each subset and in that one for each split.
"""

from __future__ import annotations

import logging
import re
from collections import defaultdict
from collections.abc import Iterable

from haloforge.core.errors import BadInput
from haloforge.judge.importers.sources.files import is_data_file
from haloforge.judge.importers.sources.hub_names import SCHEME, HubName

_log = logging.getLogger(__name__)

PARQUET_BRANCH = "refs/convert/parquet"
_SHARD = re.compile(r"(?P<subset>[^/]+)/(?:partial-)?(?P<split>[^/]+?)(?:-part\d+)?/[^/]+\.parquet")
"""A split of very many files is spread over folders such as train-part0."""


def locate_root(name: HubName) -> str:
    """Return the address of the repository at `name.commit`."""
    return f"{SCHEME}datasets/{name.repo}@{name.commit}"


def has_script(name: HubName) -> bool:
    from huggingface_hub import HfFileSystem

    return HfFileSystem().exists(f"{locate_root(name)}/{name.repo.partition('/')[2]}.py")


def find_named_files(name: HubName) -> list[str]:
    """Return the addresses of the data files that `name.path` matches in a repository with a script.

    Raises:
        BadInput: there are none. Only the script knows the subsets and splits.
    """
    files = _list_data_files(name, name.path) if name.path else []
    if files and not (name.subset or name.split):
        return [f"{locate_root(name)}/{file}" for file in files]

    others = files or _list_data_files(name, "**")
    if others:
        advice = f"Name a file or a pattern, with no subset or split, such as {SCHEME}datasets/{name.repo}/{others[0]}"
    else:
        advice = f"It has no data files. The hub may have a Parquet copy of it: {name.repo}@{PARQUET_BRANCH}"
    raise BadInput(f"{name.repo} is made by a script, and haloforge runs none. {advice}")


def list_parquet_copy(name: HubName) -> dict[str, dict[str, list[str]]]:
    """Return the paths of the files in the hub's Parquet copy, by subset and split."""
    files: dict[str, dict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
    for shard in filter(None, map(_SHARD.fullmatch, _list_data_files(name, "**"))):
        files[shard["subset"]][shard["split"]].append(shard[0])
    return files


def warn_if_partial(name: HubName, addresses: Iterable[str]) -> None:
    if name.revision == PARQUET_BRANCH and any(address.split("/")[-2].startswith("partial-") for address in addresses):
        _log.warning("%s is large, and the hub's Parquet copy has only the first rows of this split", name.repo)


def _list_data_files(name: HubName, pattern: str) -> list[str]:
    from huggingface_hub import HfFileSystem

    paths = HfFileSystem().glob(f"{locate_root(name)}/{pattern}")
    return sorted(path.partition(f"@{name.commit}/")[2] for path in paths if is_data_file(path))
