"""The disk store of verdicts: one SQLite file under HALOFORGE_HOME, shared by all commands on this machine.

A stored verdict is reused only if all its inputs are the same: the raw answer, the task's checks, a mined project's
packages, and the "circumstances", which are the record of the verifier and this machine (haloforge.judge.provenance).
These are compared in full; digests only serve as an index.

Any number of processes may use the file at once, and each may be killed at any time. A damaged file is renamed, and an
unusable one is left alone. Both cause a warning, and never fail a run.

verdicts.cache decides which verdicts may be stored, and handles samples in flight.
"""

from __future__ import annotations

import dataclasses
import hashlib
import json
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
from haloforge.core.records import Answer, Task, VerifyResult
from haloforge.judge.verdicts import THIS_NODE, Fingerprints
from haloforge.judge.verifiers.cache_keys import describe_circumstances, serialise_deciding_fields
from haloforge.judge.verifiers.installed import digest_environments

log = logging.getLogger("haloforge")

NETWORK_FILE_SYSTEMS = ("nfs", "cifs", "smb", "lustre", "gpfs", "beegfs", "ceph", "wekafs", "fuse.glusterfs")
STORE_FILE = "verdicts-1.sqlite"
"""The number is the schema's version: a new schema gets a new file."""
BUSY_TIMEOUT_S = 1.0
"""Seconds to wait for another process's write. After that the verdict is not stored."""
_TABLES_SQL = """
CREATE TABLE IF NOT EXISTS texts (id INTEGER PRIMARY KEY, digest BLOB NOT NULL, content BLOB NOT NULL);
CREATE INDEX IF NOT EXISTS texts_by_digest ON texts (digest);
CREATE TABLE IF NOT EXISTS verdicts (
  digest BLOB NOT NULL, task INTEGER NOT NULL, circumstances INTEGER NOT NULL, as_it_stands INTEGER NOT NULL,
  answer BLOB NOT NULL, verdict TEXT NOT NULL);
CREATE INDEX IF NOT EXISTS verdicts_by_digest ON verdicts (digest, task, circumstances);
"""
_MATCHES_KEY = "digest = ? AND task = ? AND circumstances = ? AND as_it_stands = ? AND answer = ?"
_DAMAGED_CODES = (sqlite3.SQLITE_ERROR, sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB, sqlite3.SQLITE_MISMATCH)
"""SQLITE_ERROR counts as damage because it means that one of our tables or columns is missing."""
_BUSY_CODES = (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED)


def locate_store(mounts: Path) -> Path:
    """Return the cache's file. In a shared home each machine has its own, because SQLite's WAL needs shared memory."""
    folder = paths.home() / "cache"
    lines = mounts.read_text(errors="replace").splitlines() if mounts.exists() else []
    file_system_at = {}
    for line in lines:
        _, mount_point, kind, *_ = line.split(" ")
        file_system_at[Path(mount_point)] = kind

    parents = (folder / STORE_FILE).resolve().parents
    file_system = next((file_system_at[parent] for parent in parents if parent in file_system_at), "")
    if file_system.startswith(NETWORK_FILE_SYSTEMS):
        return folder / f"{socket.gethostname()}-{STORE_FILE}"
    return folder / STORE_FILE


class VerdictStore:
    """A connection to the store, for one set of circumstances. Not thread-safe."""

    def __init__(self, circumstances: str, path: Path | None = None) -> None:
        """Open or create the store. If that fails, a warning is logged and every lookup misses.

        Args:
            path: the SQLite file; by default the one under HALOFORGE_HOME.
        """
        self.path = path or locate_store(Path("/proc/self/mounts"))
        self._circumstances = circumstances.encode()
        self._texts: dict[int, tuple[object, int]] = {}
        self._database: sqlite3.Connection | None = None

        with self._suppress_errors():
            self.path.parent.mkdir(parents=True, exist_ok=True)
            os.close(os.open(self.path, os.O_CREAT | os.O_RDWR, 0o600))  # tests and answers are private
            self._database = sqlite3.connect(self.path, timeout=BUSY_TIMEOUT_S, isolation_level=None)
            # With a write-ahead log, readers never wait, and a killed writer loses at most its last transaction.
            self._database.executescript("PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;" + _TABLES_SQL)

    def find(self, answer: Answer) -> VerifyResult | None:
        """Return the verdict on this answer to its task, if one is known."""
        with self._suppress_errors():
            if self._database is not None:
                key = self._make_key(self._database, answer, adds=False)
                row = self._database.execute(f"SELECT verdict FROM verdicts WHERE {_MATCHES_KEY}", key).fetchone()
                return VerifyResult(**json.loads(row[0])) if row else None
        return None

    def add(self, answer: Answer, result: VerifyResult) -> None:
        """Store a verdict in one transaction. If another process has stored one in the meantime, that one is kept."""
        try:
            verdict = json.dumps(dataclasses.asdict(result))
        except (TypeError, ValueError):
            return  # a custom verifier's metadata is not serialisable
        environments = digest_environments([answer.task])
        if environments and result.metadata.get("environment") not in (None, *environments):
            return  # the environment was another machine's, or has changed since

        with self._suppress_errors():
            if self._database is None:
                return
            self._database.execute("BEGIN IMMEDIATE")
            try:
                with self._database:  # commits, or rolls back
                    key = self._make_key(self._database, answer, adds=True)
                    self._database.execute(
                        "INSERT INTO verdicts (digest, task, circumstances, as_it_stands, answer, verdict) "
                        f"SELECT ?, ?, ?, ?, ?, ? WHERE NOT EXISTS (SELECT 1 FROM verdicts WHERE {_MATCHES_KEY})",
                        (*key, verdict, *key),
                    )
            except BaseException:
                self._texts.clear()  # ids assigned in the rolled-back transaction are invalid
                raise

    def close(self) -> None:
        if self._database is not None:
            self._database.close()
            self._database = None

    def _make_key(self, database: sqlite3.Connection, answer: Answer, adds: bool) -> tuple[Any, ...]:
        """Return the parameters for _MATCHES_KEY.

        Args:
            adds: insert the task and the circumstances if they are new. If false, new ones match no row.
        """

        def find_id(value: Task | bytes) -> int | None:
            if id(value) not in self._texts:
                content = value if isinstance(value, bytes) else serialise_deciding_fields(value)
                text = (_digest(content), content)
                row = database.execute("SELECT id FROM texts WHERE digest = ? AND content = ?", text).fetchone()
                if not row and not adds:
                    return None
                row = row or [database.execute("INSERT INTO texts (digest, content) VALUES (?, ?)", text).lastrowid]
                self._texts[id(value)] = (value, row[0])  # keep a reference, so that its id() is not reused
            return self._texts[id(value)][1]

        content = "".join((*digest_environments([answer.task]), answer.text)).encode("utf-8", "surrogatepass")
        return _digest(content), find_id(answer.task), find_id(self._circumstances), int(answer.as_it_stands), content

    @contextmanager
    def _suppress_errors(self) -> Iterator[None]:
        """Log and suppress the cache's errors, so that they never stop a run."""
        try:
            yield
        except (sqlite3.Error, OSError, ValueError, TypeError) as e:
            code = getattr(e, "sqlite_errorcode", 0) & 0xFF  # the low byte is SQLite's primary result code
            if code in _BUSY_CODES:
                log.debug("the verdict cache %s is busy: a verdict is not kept", self.path)
                return
            self.close()
            if code in _DAMAGED_CODES or isinstance(e, (ValueError, TypeError)):
                log.warning("the verdict cache is damaged (%s): %s; going on without it", e, self._set_aside())
            else:
                log.warning("the verdict cache %s cannot be used (%s); going on without it", self.path, e)

    def _set_aside(self) -> str:
        new_path = self.path.with_name(f"{self.path.name}.damaged-{time.strftime('%Y%m%d-%H%M%S')}")
        try:
            for suffix in ("", "-wal", "-shm"):
                if (part := self.path.with_name(self.path.name + suffix)).exists():
                    part.rename(new_path.with_name(new_path.name + suffix))
        except OSError as e:
            return f"{self.path} cannot be moved ({e.strerror}), so delete it"
        return f"it is now {new_path}"


class StoresByNode:
    """One VerdictStore per distinct node fingerprint.

    A verdict is stored under the fingerprint of the node that judged it. Lookups search the stores of all nodes.
    """

    def __init__(self, kind: str, arguments: Mapping[str, Any], machines: Fingerprints) -> None:
        self._kind = kind
        self._arguments = arguments
        self._machines = machines
        self._stores: list[tuple[Mapping[str, Any], VerdictStore]] = []
        self._opened_for: Fingerprints = {}
        self._open_new_stores()

    def find(self, answer: Answer) -> VerifyResult | None:
        self._open_new_stores()
        for _, store in self._stores:
            result = store.find(answer)
            if result is not None:
                return result
        return None

    def add(self, answer: Answer, result: VerifyResult) -> None:
        self._open_new_stores()
        judging_machine = self._machines.get(result.metadata.get("node", THIS_NODE))
        for machine, store in self._stores:
            if machine == judging_machine:
                store.add(answer, result)

    def close(self) -> None:
        for _, store in self._stores:
            store.close()

    def _open_new_stores(self) -> None:
        """Open a store for each fingerprint that has none yet. Nodes may join at any time."""
        if self._opened_for != self._machines:
            self._opened_for = dict(self._machines)
            for machine in self._machines.values():
                if machine is not None and all(machine != known for known, _ in self._stores):
                    circumstances = describe_circumstances(self._kind, self._arguments, machine)
                    self._stores.append((machine, VerdictStore(circumstances)))


def _digest(content: bytes) -> bytes:
    return hashlib.sha256(content).digest()[:16]
