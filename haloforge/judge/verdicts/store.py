"""Verdicts on disk: what was judged once is not judged again, by any command of this machine.

One SQLite file under HALOFORGE_HOME. A verdict is found where all that decided it is the same: the answer as given,
the task's checks, a mined project's packages, and the circumstances (verifier, its settings, tools, haloforge's own
code, the sandbox's level), compared as whole texts; digests only lead there. Any number of processes may use it at
once, and each may be killed at any time. A file that is damaged is set aside, one that cannot be used is left alone: a
warning, never a fault of a run.
Not here: which verdicts last, and samples in flight (verdicts.cache).
"""

from __future__ import annotations

import dataclasses
import hashlib
import logging
import os
import socket
import sqlite3
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from haloforge.core import paths
from haloforge.core.errors import HaloforgeError
from haloforge.core.long_numbers import from_json, to_json
from haloforge.core.records import Answer, Task, VerifyResult
from haloforge.judge.verdicts import THIS_NODE, Fingerprints
from haloforge.judge.verifiers.cache_keys import describe_circumstances, serialise_deciding_fields
from haloforge.judge.verifiers.projects.stored import digest_environment, read_project

log = logging.getLogger("haloforge")

NETWORK_FILE_SYSTEMS = ("nfs", "cifs", "smb", "lustre", "gpfs", "beegfs", "ceph", "wekafs", "fuse.glusterfs")
STORE_FILE = "verdicts-1.sqlite"
"""The number is the schema's version: a new schema gets a new file."""
BUSY_TIMEOUT_S = 1.0
"""Seconds to wait for another process's write. After that the verdict is not stored."""
_LAYOUT = """
CREATE TABLE IF NOT EXISTS texts (id INTEGER PRIMARY KEY, digest BLOB NOT NULL, content BLOB NOT NULL);
CREATE INDEX IF NOT EXISTS texts_by_digest ON texts (digest);
CREATE TABLE IF NOT EXISTS verdicts (
  digest BLOB NOT NULL, task INTEGER NOT NULL, circumstances INTEGER NOT NULL, as_it_stands INTEGER NOT NULL,
  answer BLOB NOT NULL, verdict TEXT NOT NULL);
CREATE INDEX IF NOT EXISTS verdicts_by_digest ON verdicts (digest, task, circumstances);
"""
_IS = "digest = ? AND task = ? AND circumstances = ? AND as_it_stands = ? AND answer = ?"
_DAMAGED = (sqlite3.SQLITE_ERROR, sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB, sqlite3.SQLITE_MISMATCH)
"""SQLITE_ERROR: a table or column of ours is not there."""
_BUSY = (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED)


def locate_store(mounts: Path) -> Path:
    """Return the cache's file. In a shared home each machine has its own, because SQLite's WAL needs shared memory."""
    folder = paths.home() / "cache"
    lines = mounts.read_text(errors="replace").splitlines() if mounts.exists() else []
    file_system_at = {Path(place): kind for _, place, kind, *_ in (line.split(" ") for line in lines)}

    parents = (folder / STORE_FILE).resolve().parents
    file_system = next((file_system_at[parent] for parent in parents if parent in file_system_at), "")
    if file_system.startswith(NETWORK_FILE_SYSTEMS):
        return folder / f"{socket.gethostname()}-{STORE_FILE}"
    return folder / STORE_FILE


class VerdictStore:
    """An open file of verdicts under one set of circumstances. For one thread."""

    def __init__(self, circumstances: str, path: Path | None = None) -> None:
        """Open or create the store. If that fails, a warning is logged and every lookup misses.

        Args:
            path: the SQLite file; by default the one under HALOFORGE_HOME.
        """
        self.path = path or locate_store(Path("/proc/self/mounts"))
        self._circumstances = circumstances.encode()
        self._texts: dict[int, tuple[object, int]] = {}
        self._database: sqlite3.Connection | None = None
        with self._going_on():
            self.path.parent.mkdir(parents=True, exist_ok=True)
            os.close(os.open(self.path, os.O_CREAT | os.O_RDWR, 0o600))  # tests and answers are nobody else's business
            self._database = sqlite3.connect(self.path, timeout=BUSY_TIMEOUT_S, isolation_level=None)
            # A write-ahead log: readers never wait, and of a killed writer at most the last transaction is missing.
            self._database.executescript("PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;" + _LAYOUT)

    def find(self, answer: Answer) -> VerifyResult | None:
        """Return the verdict on this answer to its task, if one is known."""
        with self._going_on():
            if self._database is not None:
                key = self._make_key(self._database, answer, adds=False)
                row = self._database.execute(f"SELECT verdict FROM verdicts WHERE {_IS}", key).fetchone()
                return VerifyResult(**from_json(row[0])) if row else None
        return None

    def add(self, answer: Answer, result: VerifyResult) -> None:
        """Write a verdict down, in one transaction; one that another process has written meanwhile stays."""
        try:
            verdict = to_json(dataclasses.asdict(result))
        except (TypeError, ValueError):
            return  # a custom verifier's metadata that no file can hold
        if result.metadata.get("environment") not in (None, _digest_environment(answer.task)) and answer.task.place:
            return  # the environment was another machine's, or has changed since
        with self._going_on():
            if self._database is None:
                return
            self._database.execute("BEGIN IMMEDIATE")
            try:
                with self._database:  # commits, or rolls back
                    key = self._make_key(self._database, answer, adds=True)
                    self._database.execute(
                        "INSERT INTO verdicts (digest, task, circumstances, as_it_stands, answer, verdict) "
                        f"SELECT ?, ?, ?, ?, ?, ? WHERE NOT EXISTS (SELECT 1 FROM verdicts WHERE {_IS})",
                        (*key, verdict, *key),
                    )
            except BaseException:
                self._texts.clear()  # numbers given in this transaction are void
                raise

    def close(self) -> None:
        if self._database is not None:
            self._database.close()
            self._database = None

    def _make_key(self, database: sqlite3.Connection, answer: Answer, adds: bool) -> tuple[Any, ...]:
        """Return the values for _IS. A task or circumstances that are not stored are added, or else match nothing."""

        def find_id(what: Task | bytes) -> int | None:
            if id(what) not in self._texts:
                content = what if isinstance(what, bytes) else serialise_deciding_fields(what)
                text = (_digest(content), content)
                row = database.execute("SELECT id FROM texts WHERE digest = ? AND content = ?", text).fetchone()
                if not row and not adds:
                    return None
                row = row or [database.execute("INSERT INTO texts (digest, content) VALUES (?, ?)", text).lastrowid]
                self._texts[id(what)] = (what, row[0])  # keep a reference, so that its id() is not reused
            return self._texts[id(what)][1]

        content = (_digest_environment(answer.task) + answer.text).encode("utf-8", "surrogatepass")
        return _digest(content), find_id(answer.task), find_id(self._circumstances), int(answer.as_it_stands), content

    @contextmanager
    def _going_on(self) -> Iterator[None]:
        """Log and suppress the cache's errors, so that they never stop a run."""
        try:
            yield
        except (sqlite3.Error, OSError, ValueError, TypeError) as e:
            code = getattr(e, "sqlite_errorcode", 0) & 0xFF
            if code in _BUSY:
                log.debug("the verdict cache %s is busy: a verdict is not kept", self.path)
                return
            self.close()
            if code in _DAMAGED or isinstance(e, (ValueError, TypeError)):
                log.warning("the verdict cache is damaged (%s): %s; going on without it", e, self._set_aside())
            else:
                log.warning("the verdict cache %s cannot be used (%s); going on without it", self.path, e)

    def _set_aside(self) -> str:
        aside = self.path.with_name(f"{self.path.name}.damaged-{time.strftime('%Y%m%d-%H%M%S')}")
        try:
            for ending in ("", "-wal", "-shm"):
                if (part := self.path.with_name(self.path.name + ending)).exists():
                    part.rename(aside.with_name(aside.name + ending))
        except OSError as e:
            return f"{self.path} cannot be moved ({e.strerror}), so delete it"
        return f"it is now {aside}"


class StoresByNode:
    """Keeps a verdict under the circumstances of the node that gave it, and finds those of the nodes that take part."""

    def __init__(self, kind: str, arguments: Mapping[str, Any], machines: Fingerprints) -> None:
        self._kind = kind
        self._arguments = arguments
        self._machines = machines
        self._stores: list[tuple[Mapping[str, Any], VerdictStore]] = []
        self._opened_for: Fingerprints = {}
        self._open_new()

    def find(self, answer: Answer) -> VerifyResult | None:
        self._open_new()
        return next((found for _, store in self._stores if (found := store.find(answer)) is not None), None)

    def add(self, answer: Answer, result: VerifyResult) -> None:
        self._open_new()
        gave = self._machines.get(result.metadata.get("node", THIS_NODE))
        for machine, store in self._stores:
            if machine == gave:
                store.add(answer, result)

    def close(self) -> None:
        for _, store in self._stores:
            store.close()

    def _open_new(self) -> None:
        if self._opened_for != self._machines:
            self._opened_for = dict(self._machines)
            for machine in self._machines.values():
                if machine is not None and all(machine != known for known, _ in self._stores):
                    circumstances = describe_circumstances(self._kind, self._arguments, machine)
                    self._stores.append((machine, VerdictStore(circumstances)))


def _digest(content: bytes) -> bytes:
    return hashlib.sha256(content).digest()[:16]


def _digest_environment(task: Task) -> str:
    """Return the digest of the current environment of a mined task's project; "" for other tasks."""
    if task.place is None:
        return ""
    try:
        return digest_environment(read_project(task.place.project), task.place.path)
    except HaloforgeError:  # the verifier says what is missing
        return "missing"
