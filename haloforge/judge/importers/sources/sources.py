"""Finds and reads whatever a user names as tasks or SFT rows. Every command takes its rows through here.

A source is a file, a pattern of files, a folder of tasks, a folder of shards or a folder from `save_to_disk`. It is
passed around as a Path, a pattern too. A data set on the hub becomes a local file first (hub_copies.py).

`datasets` chooses a folder's shards, and files.py parses them, so that a row means the same in a shard as in a file of
its own.
"""

from __future__ import annotations

import glob
import logging
import os
import re
from collections.abc import Iterator, Sequence
from pathlib import Path

from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.launch import suggest_upload
from haloforge.judge.importers.folders import layouts
from haloforge.judge.importers.folders.folder_files import drop_aliases, list_files, refuse_gaps, sort_paths, walk_files
from haloforge.judge.importers.sources import bfcl, data_sets
from haloforge.judge.importers.sources.files import (
    OnBad,
    PlacedRow,
    check_rows,
    is_data_file,
    is_row_file,
    make_refusal,
    read_rows,
)
from haloforge.judge.importers.sources.hub_copies import fetch_rows
from haloforge.judge.importers.sources.hub_copies import pin_commit as pin_commit
from haloforge.judge.importers.sources.hub_copies import unpin_if_outdated as unpin_if_outdated
from haloforge.judge.importers.sources.hub_names import is_hub_name as is_hub_name
from haloforge.judge.importers.sources.hub_names import parse_hub_name

_log = logging.getLogger(__name__)

_WILDCARD = re.compile(r"[*?]|\[.+\]")
_ARROW = ".arrow"
_NOTE_SUFFIXES = ("", ".md", ".txt", ".crc")
"""Files that lie beside shards without making their folder a project: README.md, LICENSE, Spark's _SUCCESS."""


# ---- names -----------------------------------------------------------------------------------------------


def find_source(name: str, what: str, limit: int | None = None) -> Path:
    """Find the source that a user has named. A relative path is tried as by `paths.find_input`.

    Args:
        what: what messages call the rows: "prompts".
        limit: the caller needs only this many rows, so no more are downloaded.

    Raises:
        BadInput: there is no such source. For the hub, see `fetch_rows`.
    """
    if is_hub_name(name):
        return fetch_rows(name, limit)

    try:
        with suggest_upload(name):
            return paths.find_input(name, what, lambda path: path.exists() or bool(_match_pattern(path)))
    except BadInput as e:
        if re.search(r":(subset|split|limit)=", name):
            raise BadInput(
                f"{e}. Options such as :split= are for the hub; name a local split by its folder or a pattern"
            ) from e
        if page := re.match(r"https?://(?:huggingface|hf)\.co/datasets/([\w.-]+/[\w.-]+)", name):
            raise BadInput(f"{name} is a web address; name the data set by its id, {page[1]}") from e
        raise


def find_validation_split(name: str) -> list[str]:
    """Return the names of a source's split `validation`, if it has one beside `train`. Raises as `find_source`.

    The name of a data set on the hub must have its commit (`pin_commit`).
    """
    split = data_sets.VALIDATION_SPLIT
    if is_hub_name(name):
        return [f"{name}:split={split}"] if _has_validation_split(name) else []

    source = find_source(name, "training data")
    if not source.is_dir():
        return []
    if data_sets.is_saved_set(source):
        has_both = all((source / part).is_dir() for part in (data_sets.DEFAULT_SPLIT, split))
        return [str(Path(name, split))] if has_both else []

    files = list_distinct_files(source) if has_shards(source) else []
    shards = [file for file in files if _is_shard(file)]
    members = data_sets.list_validation_files(source, files) if len(shards) > 1 else ()
    return [str(name / shard.relative_to(source)) for shard in shards if shard in members]


def _has_validation_split(name: str) -> bool:
    selection = parse_hub_name(name)
    if selection.split:
        return False
    try:
        return {data_sets.DEFAULT_SPLIT, data_sets.VALIDATION_SPLIT} <= {*data_sets.list_hub_splits(selection)}
    except BadInput as e:  # a stored copy of the training rows may serve without the hub
        _log.warning("cannot tell whether %s has a split validation, so none is used: %s", selection.repo, e)
        return False


def fetch_if_on_hub(name: str | Path) -> Path:
    """Return the argument of a public reader as a source. Only a text can name a data set on the hub."""
    return fetch_rows(name) if isinstance(name, str) and is_hub_name(name) else Path(name)


def name_source(name: str | Sequence[str]) -> str:
    """Return a short name for the files that are made from a source, or from several."""
    if not isinstance(name, str):
        return "-".join(map(name_source, name))[:100]
    if is_hub_name(name):
        return parse_hub_name(name).stem
    path = Path(name)
    if path.exists() or not _WILDCARD.search(name):
        return path.stem
    words = re.findall(r"\w+", f"{path.parent.name} {path.name.partition('.')[0]}")
    return "-".join(words) or "rows"


def locate_outputs(name: str, source: Path) -> Path:
    """Return the path beside which a command writes by default, and after which it names its files.

    That is the source itself, except for the hub's copy, where nobody would look, and for a pattern, which would then
    match the outputs too.
    """
    if source.exists() and not is_hub_name(name):
        return source
    return paths.resolve_output(name_source(name))


# ---- rows ------------------------------------------------------------------------------------------------


def read_source_rows(source: Path, what: str, on_bad: OnBad | None = None) -> Iterator[PlacedRow]:
    """Yield (place, row) for each row of a source. The arguments and errors are those of `read_rows`."""
    on_bad = on_bad or make_refusal(source)
    if source.is_dir() and data_sets.is_saved_set(source):
        yield from _read_arrow(source, on_bad)
    elif source.is_dir() and not has_shards(source):
        yield from layouts.read_folder(source, on_bad)
    elif shards := _list_shards(source):
        root = _find_common_folder(shards)
        for shard in shards:
            yield from _read_shard(shard, str(shard.relative_to(root)), what, on_bad)
    else:
        yield from _read_file(source, what, on_bad)


def find_base_folder(source: Path) -> Path:
    """Return the folder in which the relative paths of a source's rows begin, such as those of images."""
    if source.is_dir():
        is_data_set = data_sets.is_saved_set(source) or has_shards(source)
        return source if is_data_set else source.parent
    shards = _match_pattern(source)
    return _find_common_folder(shards) if shards else source.parent


def has_shards(folder: Path) -> bool:
    """Whether the folder has files of rows. In a folder of exercises, such files are only a part of the tasks."""
    return any(map(_is_shard, walk_files(folder))) and not layouts.has_tasks(folder)


def has_only_data(folder: Path) -> bool:
    """Whether the folder is a data set, and not a project that has some data among its files."""
    if data_sets.is_saved_set(folder):
        return True

    has_data = False
    for file in walk_files(folder):  # a project's links may lead far, so stop at its first file
        if _is_shard(file) or data_sets.is_bookkeeping(file):
            has_data = True
        elif file.suffix not in _NOTE_SUFFIXES:
            return False
    return has_data


def list_source_files(source: Path) -> list[Path]:
    """List the files of a folder, those that a pattern matches, or the file itself."""
    return list_files(source) if source.is_dir() else _match_pattern(source) or [source]


def list_read_files(source: Path) -> list[Path]:
    """List all files that a source's rows are made of: its own, and those that are joined to them."""
    files = list_source_files(source)
    return list(dict.fromkeys([*files, *filter(None, map(bfcl.find_answers_file, files))]))


def _is_shard(file: Path) -> bool:
    return (is_data_file(file.name) or file.suffix == _ARROW) and not data_sets.is_bookkeeping(file)


def _is_yaml(file: Path) -> bool:
    return is_row_file(file.name) and not is_data_file(file.name)


def _list_shards(source: Path) -> list[Path]:
    """List the files that a pattern matches, or those of a folder's default split. A single file has none."""
    if not source.is_dir():
        return _match_pattern(source)

    files = list_distinct_files(source)
    shards = [file for file in files if _is_shard(file)]
    return shards if len(shards) == 1 else data_sets.choose_shards(source, files, shards)


def list_distinct_files(folder: Path) -> list[Path]:
    """List the files of a data set's folder, each once. Raises BadInput if some cannot be listed."""
    files = list_files(folder)
    refuse_gaps(files)
    return _drop_aliased_files(files)


def _drop_aliased_files(files: list[Path]) -> list[Path]:
    real_folders = drop_aliases(file.parent for file in files)
    return [file for file in files if file.parent in real_folders]


def _match_pattern(path: Path) -> list[Path]:
    """List the files of rows that match, if the path is a pattern. As in a shell, a wildcard skips hidden files."""
    if path.exists() or not _WILDCARD.search(str(path)):
        return []

    # The folders that exist are taken literally: their names may have brackets.
    root = next(folder for folder in path.parents if folder.is_dir())
    try:
        matches = [root / name for name in glob.glob(str(path.relative_to(root)), root_dir=root, recursive=True)]
    except RecursionError:
        raise BadInput(f"the folders below {root} are nested too deeply for a pattern; name a folder") from None

    # A broken link stays, so that reading it fails.
    files = [file for file in matches if file.is_file() or not file.exists()]
    return _drop_aliased_files(sort_paths(file for file in files if _is_shard(file) or _is_yaml(file)))


def _find_common_folder(files: list[Path]) -> Path:
    return Path(os.path.commonpath([file.parent for file in files]))


def _read_shard(shard: Path, name: str, what: str, on_bad: OnBad) -> Iterator[PlacedRow]:
    is_empty = True
    for place, row in _read_file(shard, what, lambda place, reason: on_bad(f"{name}, {place}", reason)):
        is_empty = False
        yield f"{name}, {place}", row
    if is_empty:
        _log.warning("%s has no rows", shard)


def _read_file(file: Path, what: str, on_bad: OnBad) -> Iterator[PlacedRow]:
    if file.suffix == _ARROW:
        return _read_arrow(file, on_bad)
    return bfcl.add_answers(file, read_rows(file, what, on_bad))


def _read_arrow(path: Path, on_bad: OnBad) -> Iterator[PlacedRow]:
    rows = ((f"row {number}", row) for number, row in enumerate(data_sets.read_arrow_rows(path), start=1))
    return check_rows(rows, path, on_bad)
