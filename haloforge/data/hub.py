"""Fetches the files of `data prepare`'s datasets from the Hugging Face Hub, one by one, into its client's cache.

A dataset that is not on the Hub is downloaded once and checked against its digests. Each failure becomes one message
that says what to do.
"""

from __future__ import annotations

import hashlib
import logging
import re
import shlex
import urllib.request
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from fnmatch import fnmatch
from pathlib import Path

from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.files import stop_on_write_error, write_shared_folder
from haloforge.core.hub import HUB_TIMEOUT_S, HubUnreachable, translate_hub_errors

log = logging.getLogger("haloforge")

_SHARD_NAME = re.compile(r"(?P<split>.*)-\d+-of-(?P<total>\d+)")


@dataclass(frozen=True, slots=True)
class HubSource:
    """Some files of a data set on the hub."""

    repo: str
    revision: str
    """A commit, so that the same command gives the same rows."""
    files: tuple[str, ...]
    """Glob patterns of the files' paths."""

    def in_order(self, names: Sequence[str]) -> list[str]:
        """Return the names that match `files`, ordered by pattern and then by name."""
        matching = []
        for pattern in self.files:
            matching += sorted(name for name in names if fnmatch(name, pattern))
        return list(dict.fromkeys(matching))


def fetch_files(source: HubSource) -> Iterator[Path]:
    """Yield the source's files, each fetched when it is asked for.

    Raises:
        BadInput: there is no such set, it needs a login, or there is no network and no copy in the cache.
        RunStopped: the disk is full.
    """
    all_names, is_from_cache = _list_files(source)
    names = source.in_order(all_names)
    if not names:
        raise BadInput(
            f"{source.repo} has no files {' or '.join(source.files)} in revision {source.revision[:8]}; has it been "
            "changed? Download it and use --input"
        )
    for number, name in enumerate(names, start=1):
        yield fetch_file(source, name, f"{number} of {len(names)}")
    if is_from_cache:
        _require_all_shards(source, names)  # only now, since the first rows need only the first files


def _require_all_shards(source: HubSource, names: Sequence[str]) -> None:
    """Raise BadInput if the cache has only some of a split's shards."""
    shards = filter(None, map(_SHARD_NAME.match, names))
    counts = Counter((shard["split"], int(shard["total"])) for shard in shards)
    for (split, total), count in counts.items():
        if count < total:
            raise BadInput(
                f"the hub cannot be reached, and its cache here has only {count} of the {total} files {split}-* of "
                f"{source.repo}; repeat the command with a network, or take the first rows with --limit"
            )


def _list_files(source: HubSource) -> tuple[list[str], bool]:
    """Return the names of the repository's files, and whether they come from the cache."""
    from huggingface_hub import HfApi

    try:
        with _translate_errors(source):
            info = HfApi().dataset_info(source.repo, revision=source.revision, timeout=HUB_TIMEOUT_S)
            return [file.rfilename for file in info.siblings or []], False
    except HubUnreachable:
        names = _list_cached_files(source)
        if not source.in_order(names):
            raise
        log.warning("the hub cannot be reached; using the files of %s in its cache", source.repo)
        return names, True


def _list_cached_files(source: HubSource) -> list[str]:
    from huggingface_hub import snapshot_download
    from huggingface_hub.errors import LocalEntryNotFoundError

    try:
        folder = snapshot_download(source.repo, repo_type="dataset", revision=source.revision, local_files_only=True)
    except LocalEntryNotFoundError:
        return []
    return [file.relative_to(folder).as_posix() for file in Path(folder).rglob("*") if file.is_file()]


def fetch_file(source: HubSource, name: str, which: str = "1 of 1") -> Path:
    """Fetch one file of the source's repository. Raises the same errors as `fetch_files`."""
    from huggingface_hub import hf_hub_download, try_to_load_from_cache

    cached = try_to_load_from_cache(source.repo, name, repo_type="dataset", revision=source.revision)
    if isinstance(cached, str):
        return Path(cached)
    log.info("fetching %s from %s (file %s)", name, source.repo, which)
    with _translate_errors(source):
        return Path(hf_hub_download(source.repo, name, repo_type="dataset", revision=source.revision))


def _translate_errors(source: HubSource) -> AbstractContextManager[None]:
    include_flags = " ".join(f"--include {shlex.quote(pattern)}" for pattern in source.files)
    return translate_hub_errors(
        source.repo,
        "data set",
        f"; where there is a network: hf download --repo-type dataset --revision {source.revision} {source.repo} "
        f"{include_flags} --local-dir FOLDER; then use --input FOLDER",
    )


def fetch_pinned_files(title: str, url: str, commit: str, sha256: Mapping[str, str]) -> Path:
    """Return a cached folder with the files that `sha256` names, downloading them from `url`. Raises BadInput."""
    folder = paths.home() / "cache" / f"{title.lower()}-{commit[:8]}"
    if folder.is_dir():
        return folder

    remedy = f"download {' and '.join(sha256)} from {url}/ into a folder, and use --input FOLDER"
    contents: dict[str, bytes] = {}
    for name, digest in sha256.items():
        try:
            with urllib.request.urlopen(f"{url}/{name}", timeout=30) as response:
                contents[name] = response.read()
        except OSError as e:
            raise BadInput(f"cannot fetch {title} ({e}); {remedy}") from e
        if hashlib.sha256(contents[name]).hexdigest() != digest:
            raise BadInput(f"the fetched {name} is not the one of commit {commit[:8]}; {remedy}")

    with stop_on_write_error(folder):
        write_shared_folder(folder, contents)
    return folder
