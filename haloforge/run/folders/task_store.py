"""The rows that a job has imported, stored in its folder with the digests of their sources.

A later command reads these rows instead of importing again, as long as the sources have the same bytes or are gone.
The file holds hidden tests and references, so no page shows it.

Files that rows name, such as databases and images, are not copied: they can be large or private. The store keeps
their digests, and finds them again where the source lies today.
"""

from __future__ import annotations

import itertools
import logging
import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.files import RowFile, format_json_line, replace_file, stop_on_write_error
from haloforge.core.fingerprints import digest_file
from haloforge.core.secrecy import MIN_KEY_LENGTH, find_known_forms, map_values, names_secret
from haloforge.judge.api.importers import COMMIT_OPTION, find_base_folder, find_source, is_hub_name, list_read_files
from haloforge.judge.api.provenance import digest_values

log = logging.getLogger("haloforge")

STORE_FILE = "stored_tasks.jsonl"
MAX_NAMED_FILES = 5
MAX_SECRET_CHARACTERS = 500
"""A longer value is a text or a program, in which something like a key is a part of the task."""

Row = dict[str, Any]


@dataclass(frozen=True)
class Source:
    """What a name of tasks or rows stands for at one moment."""

    name: str
    digest: str | None
    """Of its bytes, wherever they lie. None: nothing has this name."""
    folder: str = ""
    """Where the relative paths of its rows begin."""


def digest_source(name: str) -> Source:
    """Hash a file, a folder or the files of a pattern. Built-in tasks are known by their name, the hub's by commit."""
    if name.startswith(paths.BUILTIN_PREFIX):
        return Source(name, digest_values(name))
    if is_hub_name(name):
        return Source(name, digest_values(name) if COMMIT_OPTION in name else None)

    try:
        path = find_source(name, "tasks")
    except BadInput:
        return Source(name, None)

    folder = find_base_folder(path)
    root = path if path.is_dir() else folder
    files = {"" if file == path else os.path.relpath(file, root): file for file in list_read_files(path)}
    digests = {relative_name: _digest_if_readable(file) for relative_name, file in files.items()}
    return Source(name, digest_values(digests), str(folder))


def write_store(
    folder: Path,
    sources: Mapping[str, Source],
    reading: Mapping[str, Any],
    parts: Mapping[str, Sequence[Row]],
    named_files: Iterable[str] = (),
) -> None:
    """Replace the folder's store atomically. Raises RunStopped if that fails.

    Args:
        sources: by the setting that names each, hashed before the import, so that an edit during it is noticed.
        reading: the settings that decide what the import makes of a row, as JSON.
        parts: the imported rows, by their use: training, a held-out set, and so on.
        named_files: the paths of the files that the rows name.
    """
    file = folder / STORE_FILE
    rows = list(itertools.chain.from_iterable(parts.values()))
    if column := _find_secret_column(rows):
        log.warning("the column %s seems to hold a secret, so no tasks are stored: keep their source", column)
        file.unlink(missing_ok=True)
        return

    header = {
        "sources": {key: asdict(source) | {"name": digest_values(source.name)} for key, source in sources.items()},
        "reading": reading,
        "files": {path: _digest_if_readable(Path(path)) for path in sorted(set(named_files))},
        "parts": {name: len(members) for name, members in parts.items()},
    }
    with stop_on_write_error(file), replace_file(file) as stream:
        stream.writelines(map(format_json_line, [header, *rows]))


def read_store(folder: Path, sources: Mapping[str, Source], reading: Mapping[str, Any]) -> dict[str, list[Row]] | None:
    """Return the stored rows by part. None: there are none, or something has changed, so the job must import again.

    Raises:
        BadInput: a source is gone, and the stored rows cannot take its place.
    """
    rows = RowFile(folder / STORE_FILE).read()
    header = next(rows, None)
    if header is None or header["sources"].keys() != sources.keys():
        return None

    gone = []
    obstacles = [] if header["reading"] == reading else ["the settings for reading rows have changed"]
    for key, source in sources.items():
        stored = Source(**header["sources"][key])
        if source.digest == stored.digest:
            continue
        if source.digest is None and stored.name == digest_values(source.name):
            gone.append(source.name)
        else:
            obstacles.append(f"{source.name} has changed")

    moves = {(header["sources"][key]["folder"], source.folder) for key, source in sources.items()}
    places = {path: _locate(path, moves) for path in header["files"]}
    if not obstacles:
        obstacles += _list_altered_files(header["files"], places)

    parts = {}
    if not obstacles:
        parts = _split_parts(header, rows)
        if sum(map(len, parts.values())) < sum(header["parts"].values()):
            obstacles.append(f"{folder / STORE_FILE} is incomplete")

    if gone and obstacles:
        raise BadInput(_explain_missing(gone, obstacles))
    if obstacles:
        log.info("the tasks are imported again, because %s", obstacles[0])
        return None
    if gone:
        log.warning("%s cannot be found, so the tasks that are stored in %s are used", " and ".join(gone), folder)
    return _replace_paths(parts, {path: place for path, place in places.items() if place != path})


def read_store_unchecked(folder: Path) -> dict[str, list[Row]] | None:
    """Return the rows that the job has used, by part, whatever has become of their sources. None: there are none."""
    rows = RowFile(folder / STORE_FILE).read()
    header = next(rows, None)
    return header and _split_parts(header, rows)


def _split_parts(header: Row, rows: Iterator[Row]) -> dict[str, list[Row]]:
    return {name: list(itertools.islice(rows, count)) for name, count in header["parts"].items()}


def _digest_if_readable(file: Path) -> str | None:
    try:
        return digest_file(file) if file.is_file() else None
    except OSError:
        return None


def _locate(path: str, moves: Iterable[tuple[str, str]]) -> str:
    """Return where a named file is today: it has moved along with a source, or else it has stayed."""
    for old_folder, new_folder in sorted(moves):
        if old_folder and new_folder and old_folder != new_folder:
            moved = os.path.normpath(os.path.join(new_folder, os.path.relpath(path, old_folder)))
            if os.path.exists(moved):
                return moved
    return path


def _list_altered_files(digests: Mapping[str, str | None], places: Mapping[str, str]) -> list[str]:
    altered = []
    for path, stored_digest in digests.items():
        digest = _digest_if_readable(Path(places[path]))
        if digest != stored_digest:
            altered.append(f"{places[path]}, which a task names, {'has changed' if digest else 'is missing'}")
    return altered


def _explain_missing(gone: Sequence[str], obstacles: Sequence[str]) -> str:
    lines = list(obstacles[:MAX_NAMED_FILES])
    if len(obstacles) > MAX_NAMED_FILES:
        lines.append(f"and {len(obstacles) - MAX_NAMED_FILES} more")
    head = f"{' and '.join(gone)} cannot be found, and the stored tasks cannot serve instead:"
    return "\n  ".join([head, *lines]) + "\nPut back what is missing, or name the place to which the tasks have moved."


def _replace_paths(parts: dict[str, list[Row]], new_paths: Mapping[str, str]) -> dict[str, list[Row]]:
    if not new_paths:
        return parts
    return dict(map_values(lambda value, _: new_paths.get(value, value) if isinstance(value, str) else value, parts))


def _find_secret_column(rows: Iterable[Row]) -> str | None:
    """Name a user's own column that holds a key or a password. No other file of an output folder has such columns."""
    found = []

    def check(value: Any, column: str) -> None:
        has_length_of_key = isinstance(value, str) and MIN_KEY_LENGTH <= len(value) <= MAX_SECRET_CHARACTERS
        if has_length_of_key and (names_secret(column.rpartition(".")[2]) or find_known_forms(value)):
            found.append(column)

    for row in rows:
        map_values(check, row.get("metadata", {}))
        map_values(check, row.get("packed_metadata", []), "metadata")
    return next(iter(found), None)
