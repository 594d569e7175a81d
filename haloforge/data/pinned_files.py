"""Fetches the files of a data set that is not on the hub, once, and checks them against their digests."""

from __future__ import annotations

import hashlib
import urllib.request
from collections.abc import Mapping
from pathlib import Path

from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.files import make_folder, stop_on_write_error


def fetch_pinned_files(title: str, url: str, commit: str, sha256: Mapping[str, str]) -> Path:
    """Return the folder with the files that `sha256` names, which lie under `url`. Raises BadInput."""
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
    with stop_on_write_error(folder), make_folder(folder, shared=True) as aside:
        aside.mkdir()
        for name, content in contents.items():
            (aside / name).write_bytes(content)
    return folder
