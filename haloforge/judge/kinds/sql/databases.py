"""Cache one read-only snapshot of each database, named by its content's digest, together with its changed copies.

Every sandbox sees that one folder, so no verdict copies a database, and the owner's file may change during a run.
"""

from __future__ import annotations

import base64
import hashlib
import json
import os
import shutil
import sqlite3
import tempfile
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import cache, lru_cache
from pathlib import Path
from typing import NamedTuple

from haloforge.core import paths
from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.files import rename_if_absent, stop_on_write_error
from haloforge.core.texts import decode_text, open_unpacked
from haloforge.judge import sandbox
from haloforge.judge.kinds.sql import engines
from haloforge.judge.sandbox.copies import SHARED_CACHE, find_closed_folder

Tables = dict[str, dict[str, list[str | None] | None]]
"""Table → column → the [table, column] that it refers to."""
INSIDE = f"{__package__}.inside"
COPIES = f"{__package__}.copies"
FLAVOUR = sandbox.Flavour((INSIDE,))
SNAPSHOT = "database.sqlite"
_TABLES = "tables.json"
STORED_FILES = (SNAPSHOT, _TABLES)
MAX_SCRIPT_BYTES = 256 * sandbox.MIB
_LIMITS = sandbox.Limits(cpu_s=120, wall_s=120, memory_bytes=2048 * sandbox.MIB, output_bytes=1024 * sandbox.MIB)
_making_copies = threading.Lock()
_in_use: dict[Path, str] = {}
"""For each database that its owner is still writing to: the digest under which this process first read it."""


class ColumnValues(NamedTuple):
    table: str
    name: str
    texts: list[str]
    """Its distinct short texts, the commonest first."""
    rows: int
    """How many rows have one of them."""


def find_file(name: str, folder: Path) -> Path:
    """Return the absolute path of a database whose `name` is relative to `folder`. Raises BadInput if it is missing."""
    path = Path(os.path.abspath(folder / os.path.expanduser(name.strip().replace("\\", "/"))))
    if not os.path.exists(path):
        engines.refuse_address(name)
        raise BadInput(f"the database is missing: there is no file {str(path)[:500]}")
    return path


def locate_store() -> Path:
    """Return the folder of the snapshots. Other users can open them by their digests, but cannot list them."""
    folder = (paths.home() / "cache" / "databases").resolve()
    with stop_on_write_error(folder):
        folder.mkdir(0o711, parents=True, exist_ok=True)
        needs_open_folder = os.geteuid() == 0 and sandbox.level(True) != sandbox.NS
        if needs_open_folder and find_closed_folder(str(folder)):
            folder = SHARED_CACHE / "databases"
            folder.mkdir(0o711, parents=True, exist_ok=True)
        if folder.stat().st_mode & 0o777 != 0o711:
            folder.chmod(0o711)
    return folder


def store_database(path: Path) -> tuple[str, Tables]:
    """Take a snapshot of an SQLite file, or of the database that an SQL script creates, unless the cache has it.

    A database that is in use is read once by each process, so that all its tasks get the same snapshot.

    Returns:
        The digest of its content, and its tables.

    Raises:
        BadInput: the file is missing, damaged, or has no tables, or the script fails.
    """
    if path.is_dir():
        raise BadInput(f"the database {path} is a folder; expected one SQLite file (sqlite3's .import reads CSV files)")
    try:
        digest = _in_use[path] if path in _in_use and has_snapshot(_in_use[path]) else _store_version(path)
    except OSError as e:
        raise BadInput(f"cannot read the database {path}: {e.strerror}") from e
    return digest, read_tables(digest)


def _store_version(path: Path) -> str:
    version = _identify_version(path)
    digest = _digest_file(path, version)
    is_in_use = len(version) > 1
    if not has_snapshot(digest):
        with _staging_folder(locate_store()) as staging:
            _take_snapshot(path, snapshot := staging / SNAPSHOT, is_in_use)
            # The owner may have written to the file during the copy.
            if _identify_version(path) != version:
                if not is_in_use:  # a plain copy may be torn
                    snapshot.unlink()
                    _take_snapshot(path, snapshot, is_in_use := True)
                digest = _digest_file(snapshot, None)
            tables_json = _call(f"{INSIDE}:describe_tables", os.fsencode(snapshot), f"cannot read {path}")
            if not json.loads(tables_json):
                raise BadInput(f"the database {path} has no tables")
            (staging / _TABLES).write_bytes(tables_json)
            rename_if_absent(staging, locate_store() / digest)
    if is_in_use:
        _in_use[path] = digest
    return digest


@lru_cache(maxsize=4)
def read_values(digest: str) -> list[ColumnValues]:
    """Return the short texts of a snapshot's columns, without secrets."""
    printed = _call(f"{INSIDE}:print_values", os.fsencode(locate_store() / digest / SNAPSHOT), "cannot read values")
    return [ColumnValues(*fields) for fields in json.loads(printed)]


def find_snapshot(path: str, digest: str) -> Path:
    """Return the snapshot of a task's database. If the cache has lost it, it is taken again from `path`.

    Raises:
        MissingTool: this machine has neither the snapshot nor the unchanged file.
    """
    snapshot = locate_store() / digest / SNAPSHOT
    if snapshot.is_file():
        return snapshot

    is_restored = Path(path).is_file() and store_database(Path(path))[0] == digest
    if not is_restored:
        raise MissingTool(f"the database {path} is missing on this machine, or has changed since its tasks were read")
    return snapshot


def find_copies(snapshot: Path, query: str = "") -> list[Path]:
    """Return the changed copies of a snapshot, which are made once. Samples include rows with the values of `query`.

    Raises:
        BadInput: they cannot be made within the limits.
    """
    request = json.dumps([str(snapshot), query]).encode()
    folder = snapshot.with_name(f"copies-{hashlib.sha256(_read_copies_code() + request).hexdigest()[:16]}")
    with _making_copies:
        if not folder.is_dir():
            printed = _call(f"{COPIES}:print_copies", request, "cannot make changed copies of the database")
            with _staging_folder(snapshot.parent) as staging:
                for name, content in map(str.split, printed.decode().splitlines()):
                    (staging / f"{name}.sqlite").write_bytes(base64.b64decode(content))
                    (staging / f"{name}.sqlite").chmod(0o444)
                rename_if_absent(staging, folder)
    return sorted(folder.iterdir())


def has_snapshot(digest: str) -> bool:
    return (locate_store() / digest).is_dir()


def receive_piece(transfer: str, name: str, piece: bytes) -> None:
    """Append a piece to one of the STORED_FILES that another machine is sending."""
    folder = locate_store() / f".part-{transfer}"
    folder.mkdir(0o700, exist_ok=True)
    with (folder / name).open("ab") as file:
        file.write(piece)


def finish_transfer(transfer: str, digest: str) -> None:
    folder = locate_store() / f".part-{transfer}"
    (folder / SNAPSHOT).chmod(0o444)
    folder.chmod(0o755)
    rename_if_absent(folder, folder.with_name(digest))


@contextmanager
def _staging_folder(parent: Path) -> Iterator[Path]:
    """Yield a new folder that sandboxes can read. It is deleted unless the caller renames it."""
    with stop_on_write_error(parent), tempfile.TemporaryDirectory(dir=parent, prefix=".part-") as temp_dir:
        staging = Path(temp_dir, "new")
        staging.mkdir()
        Path(temp_dir).chmod(0o711)
        staging.chmod(0o755)
        yield staging


def _list_files(path: Path) -> list[Path]:
    """Return the file, and its write-ahead log if that has changes which the file lacks."""
    log = path.with_name(f"{path.name}-wal")
    return [path, log] if log.is_file() and log.stat().st_size else [path]


def _identify_version(path: Path) -> tuple[tuple[int, int, int], ...]:
    return tuple((stat.st_ino, stat.st_size, stat.st_ctime_ns) for stat in map(os.stat, _list_files(path)))


@lru_cache(maxsize=1024)
def _digest_file(path: Path, version: object) -> str:
    """Hash a database with its write-ahead log. `version` only serves as part of the cache key."""
    digest = hashlib.sha256()
    for file in _list_files(path):
        with file.open("rb") as stream:
            digest.update(hashlib.file_digest(stream, "sha256").digest())
    return digest.hexdigest()[:32]


@lru_cache(maxsize=1024)
def read_tables(digest: str) -> Tables:
    tables: Tables = json.loads((locate_store() / digest / _TABLES).read_bytes())
    return tables


@cache
def _read_copies_code() -> bytes:
    return b"".join(file.read_bytes() for file in sorted(Path(__file__).parent.glob("copies/*.py")))


def _take_snapshot(path: Path, snapshot: Path, is_in_use: bool) -> None:
    with path.open("rb") as stream:
        head = stream.read(1024)
    if not head.startswith(b"SQLite format 3\0"):
        if ".sql" not in map(str.lower, path.suffixes[-2:]) and b"\0" in head:
            engines.refuse_other_engine(head.decode("latin-1"), str(path))
            raise BadInput(f"{path} is neither an SQLite database nor an SQL script; it may be encrypted or packed")
        snapshot.write_bytes(_run_script(path))
    elif not is_in_use:
        shutil.copyfile(path, snapshot)
    else:
        try:
            with (
                closing(sqlite3.connect(f"{path.absolute().as_uri()}?mode=ro", uri=True)) as source,
                closing(sqlite3.connect(snapshot)) as target,
            ):
                source.backup(target)
        except sqlite3.Error as e:
            raise BadInput(f"cannot read {path}: {e}") from e
    snapshot.chmod(0o444)


def _run_script(path: Path) -> bytes:
    with open_unpacked(path, "database") as file:
        data = file.read(MAX_SCRIPT_BYTES + 1)
    try:
        if len(data) > MAX_SCRIPT_BYTES:
            raise BadInput(f"the script {path} has more than {MAX_SCRIPT_BYTES >> 20} MiB; make an SQLite file of it")
        script = decode_text(data, "database", path).encode()
        return _call(f"{INSIDE}:run_script", script, f"SQLite cannot run the script {path}")
    except BadInput:
        # The signs of an engine are ASCII, which UTF-16 pads with zero bytes.
        engines.refuse_other_engine(data[: sandbox.MIB].decode("latin-1").replace("\0", ""), str(path))
        raise


def _call(function: str, argument: bytes, failure: str) -> bytes:
    """Run a function in this machine's best sandbox, and return what it prints. Raises BadInput if it fails.

    The sandbox's level is not checked here: a verifier refuses one that is too weak.
    """
    flavour = sandbox.Flavour((INSIDE, COPIES)) if function.startswith(COPIES) else FLAVOUR
    with sandbox.box({}, _LIMITS, level=sandbox.level(True), mounts=[str(locate_store())], flavour=flavour) as box:
        outcome = box.call(function, argument)
    if not outcome.ok:
        last_line = outcome.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        reason = outcome.ended_by.replace("_", " ") if outcome.ended_by else last_line[:200]
        raise BadInput(f"{failure}: {reason}")
    return outcome.stdout
