"""Keeps the rows of the hub's data sets as JSONL files under HALOFORGE_HOME, one for each name and commit.

A name with its commit (`pin_commit`) always means the same file, and needs no network once that file exists.
"""

from __future__ import annotations

import base64
import hashlib
import logging
import math
import os
from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import replace
from itertools import islice, product
from pathlib import Path

from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.escapes import format_json
from haloforge.core.files import make_folder, replace_file, stop_on_write_error
from haloforge.core.hub import HUB_TIMEOUT_S, HubUnreachable, translate_hub_errors
from haloforge.core.launch import suggest_upload
from haloforge.core.progress import log_progress
from haloforge.judge.importers.sources.data_sets import stream_hub_rows
from haloforge.judge.importers.sources.files import MAX_ROWS
from haloforge.judge.importers.sources.hub_names import (
    COMMIT_OPTION,
    READER_OPTION,
    SCHEME,
    HubName,
    is_hub_name,
    parse_hub_name,
)

_log = logging.getLogger(__name__)

NEWS_TIMEOUT_S = 3.0
"""A run needs no hub to resume, so it waits only this long to hear of a newer commit."""
_ALL_ROWS = "all"
"""The folder of a whole copy. That of the first ten rows is called first-10."""


def pin_commit(name: str, earlier: str | None = None) -> str:
    """Append today's commit to the name of a data set on the hub. Return any other name unchanged. Raises BadInput.

    Args:
        earlier: the name that a run has stored. If it is this name with a commit, it is returned.
    """
    if earlier and earlier.startswith((name + COMMIT_OPTION, f"{name}:reader=")):
        return earlier
    if name == earlier and COMMIT_OPTION in name:
        return name
    if not is_hub_name(name) or ":reader=" in name:
        return name
    if COMMIT_OPTION in name:
        return name + READER_OPTION
    # The caller may go on to need only the first rows, so any copy is better than none.
    return name + COMMIT_OPTION + _find_commit(parse_hub_name(name), name, limits=(None, 1)) + READER_OPTION


def unpin_if_outdated(pinned: str) -> str:
    """Return the name without its commit if the hub has a newer one. Without the hub, return it unchanged."""
    if not (COMMIT_OPTION in pinned and is_hub_name(pinned)):
        return pinned
    name = parse_hub_name(pinned)
    with suppress(BadInput):
        if _ask_for_commit(name, NEWS_TIMEOUT_S) != name.commit:
            return pinned.replace(COMMIT_OPTION + name.commit, "").replace(f":reader={name.reader}", "")
    return pinned


def fetch_rows(text: str, limit: int | None = None) -> Path:
    """Return the file with the rows that a hub name selects, and download them if it does not exist.

    Args:
        limit: the caller needs only this many rows. It may get more.

    Raises:
        BadInput: there is no such data set, subset or split, or the hub cannot be reached.
        MissingTool: `datasets` is not installed.
        RunStopped: the disk is full.
    """
    name = parse_hub_name(text)
    name = replace(name, commit=name.commit or _find_commit(name, text, limits=(limit,)))
    if limit and not _locate_copy(name).is_file():
        name = _apply_limit(name, limit)

    file = _locate_copy(name)
    if not file.is_file():
        longer_copy = _find_sufficient_copy(name)
        with stop_on_write_error(file), make_folder(file.parent, shared=True) as folder:
            folder.mkdir()
            if longer_copy:
                with longer_copy.open(encoding="utf-8", newline="\n") as lines, replace_file(folder / file.name) as out:
                    out.writelines(islice(lines, name.limit))
            else:
                _log.info("fetching the rows of %s at commit %s into %s", name.repo, name.commit[:8], file)
                _write_rows(name, folder / file.name)
    return file


def _apply_limit(name: HubName, limit: int | None) -> HubName:
    return replace(name, limit=min(limit, name.limit or limit)) if limit else name


def _find_sufficient_copy(name: HubName) -> Path | None:
    """Return a stored file of the name's commit that has all the rows that the name selects, and perhaps more."""
    for file in sorted((_locate_commits(name) / name.commit).glob("[!.]*/*.jsonl")):
        part = file.parent.name
        rows = math.inf if part == _ALL_ROWS else int(part.removeprefix("first-"))
        if rows >= (name.limit or math.inf):
            return file
    return None


def _find_commit(name: HubName, text: str, limits: Sequence[int | None]) -> str:
    """Ask the hub for the revision's commit. Without the hub, return the last one whose copy has enough rows.

    Args:
        limits: the numbers of rows that would do, the best first. None means all that the name selects.
    """
    try:
        with suggest_upload(text):
            return _ask_for_commit(name, HUB_TIMEOUT_S)
    except BadInput as e:
        folders = _locate_commits(name).glob("*") if isinstance(e, HubUnreachable) else []
        commits = [folder.name for folder in sorted(folders, key=os.path.getmtime, reverse=True)]
        for limit, commit in product(limits, commits):
            if copy := _find_sufficient_copy(replace(_apply_limit(name, limit), commit=commit)):
                what = "the copy" if copy.parent.name == _ALL_ROWS else "the stored first rows"
                _log.warning("the hub cannot be reached; using %s of %s at commit %s", what, name.repo, commit[:8])
                return commit
        if text.startswith(SCHEME) or text != name.repo:
            raise
        raise BadInput(f"{text!r} not found as a path in {Path.cwd()} or {paths.home()}, nor as a hub id: {e}") from e


def _ask_for_commit(name: HubName, timeout_s: float) -> str:
    from huggingface_hub import HfApi

    with translate_hub_errors(name.repo, "data set", _advise(name)):
        info = HfApi().dataset_info(name.repo, revision=name.revision or None, timeout=timeout_s)
    return parse_hub_name(f"{name.repo}{COMMIT_OPTION}{info.sha}").commit


def _advise(name: HubName) -> str:
    return f"; with access to it: hf download --repo-type dataset {name.repo} --local-dir FOLDER, then name FOLDER"


def _locate_commits(name: HubName) -> Path:
    selection = "\0".join((name.revision, name.path, name.subset, name.split)) + (name.reader and f"\0{name.reader}")
    digest = hashlib.sha256(selection.encode(errors="surrogatepass")).hexdigest()[:8]
    return paths.home() / "sets" / f"{name.repo.replace('/', '--')}-{digest}"


def _locate_copy(name: HubName) -> Path:
    part = f"first-{name.limit}" if name.limit else _ALL_ROWS
    return _locate_commits(name) / name.commit / part / f"{name.stem}.jsonl"


def _write_rows(name: HubName, file: Path) -> None:
    with replace_file(file) as out, closing(stream_hub_rows(name, _advise(name))) as rows:
        for number, row in enumerate(log_progress(islice(rows, name.limit), f"{name.repo}: fetched"), start=1):
            if number > MAX_ROWS:
                raise BadInput(f"{name.repo} has more than {MAX_ROWS:,} rows; take the first ones with :limit=ROWS")
            out.write(format_json(row, default=_encode_value) + "\n")


def _encode_value(value: object) -> str:
    """Write what JSON has no type for. The reader of images takes their bytes in base64."""
    return base64.b64encode(value).decode() if isinstance(value, bytes) else str(value)
