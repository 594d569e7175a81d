"""Finds out which files a user's reward or tools read and write, and passes that on to the command's record.

A `Watcher` sits in each process that runs a user's code, and its findings travel with that process's replies. Whoever
receives them calls `announce`. In an actor a `Relay` hands them on to the driver's `record_data_files`.

Python's audit events show every file that Python code opens. They do not show what compiled code or another program
opens, so of those only SQLite databases and the files named in a command are seen.
"""

from __future__ import annotations

import importlib.util
import os
import sys
import sysconfig
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

from haloforge.core import paths
from haloforge.judge.provenance.data_files import PACKAGE_FOLDERS, Access, DataFiles

MAX_SAVING_SHARE = 0.05
"""The share of the time that saving the record may take. A reward may read a new file for each task."""
_WRITING_FLAGS = os.O_WRONLY | os.O_APPEND | os.O_TRUNC | os.O_EXCL
_listeners: list[Callable[[Sequence[Access]], None]] = []


class Watcher:
    """Watches this process from now on. Call `begin` before the user's code runs, and `take` after it."""

    def __init__(self, part: str) -> None:
        self._part = part
        self._read: set[str] = set()
        self._written: set[str] = set()
        self._absent: set[str] = set()
        """Files that the code has looked for in vain. Creating one is a change."""
        self._listed: set[str] = set()
        self._reported: set[Access] = set()
        self._states: dict[str, object] = {}
        """The files that may be written without an event, each with its state when that was last looked at."""

        uncounted = (Path(__file__).parents[2], paths.home() / "cache", sysconfig.get_path("stdlib"))
        self._uncounted = tuple(f"{folder}/" for folder in (*uncounted, "/proc", "/sys", "/dev"))
        self._renew_lock()
        os.register_at_fork(after_in_child=self._renew_lock)  # another thread may hold it during a fork
        sys.addaudithook(self._hear)

    def begin(self) -> None:
        """What has changed since the last call was changed by somebody else."""
        with self._lock:
            self._states = {path: read_file_state(path) for path in self._states}

    def take(self) -> list[Access]:
        """Return the accesses that have not been returned yet."""
        with self._lock:
            read, self._read = self._read, set()
            written, self._written = self._written, set()
            written |= {path for path, state in self._states.items() if read_file_state(path) != state}

            # Temporary files come and go with every answer, so they are not even remembered.
            temporary = {path for path in written | (read - self._absent) if not os.path.exists(path)}
            self._absent = set()
            self._states = {path: state for path, state in self._states.items() if path not in temporary}
            read -= written | temporary
            written -= temporary

            # If the code lists a folder and reads files in it, then a further file of that kind is a change.
            read |= {_name_siblings(path) for path in read if os.path.dirname(path) in self._listed}
            written |= {_name_siblings(path) for path in written}

            accesses = {Access(self._part, path, path in written) for path in read | written} - self._reported
            self._reported |= accesses
            return sorted(accesses)

    def _renew_lock(self) -> None:
        self._lock = threading.RLock()

    def _hear(self, event: str, arguments: tuple[Any, ...]) -> None:
        if event == "open":
            path, _, flags = arguments
            if flags & _WRITING_FLAGS:
                self._note(path, self._written)
            else:
                self._note(path, self._read, may_write=bool(flags & os.O_RDWR))
        elif event == "os.rename":
            self._note(arguments[1], self._written)
        elif event == "sqlite3.connect":
            self._note(_locate_database(arguments[0]), self._read, may_write=True)
        elif event == "subprocess.Popen":
            for file in _list_named_files(arguments[1], arguments[2]):
                self._note(file, self._read, may_write=True)
        elif event in ("os.listdir", "os.scandir") and "importlib" not in sys._getframe(1).f_code.co_filename:
            self._note(arguments[0] or ".", self._listed)

    def _note(self, name: Any, noted: set[str], may_write: bool = False) -> None:
        if not isinstance(name, str | bytes | os.PathLike) or not name:
            return  # a descriptor, which was opened by its name before

        # An exception here would be raised in the user's code.
        with suppress(OSError, ValueError), self._lock:
            path = os.path.abspath(os.fsdecode(name))
            package = _find_package(path)
            if package and noted is self._read:
                noted.add(package)
            elif not package and not path.startswith(self._uncounted):
                if "/__pycache__/" in path and noted is self._read:
                    path = importlib.util.source_from_cache(path)
                noted.add(path)
                if not os.path.exists(path):
                    self._absent.add(path)
                if may_write:
                    self._states.setdefault(path, read_file_state(path))


def _find_package(path: str) -> str:
    """Return the installed package that has this file, or "". A package counts as a whole."""
    for folder in PACKAGE_FOLDERS:
        site, separator, inside = path.partition(f"/{folder}/")
        if inside.startswith("__pycache__/"):
            return importlib.util.source_from_cache(path)
        if separator:
            return site + separator + inside.partition("/")[0]
    return ""


def _name_siblings(path: str) -> str:
    return f"{os.path.dirname(path)}/*{Path(path).suffix}"


def read_file_state(path: str) -> object:
    """Return what changes when a file is written. SQLite may write only to a log beside it, which is else empty."""
    states = []
    for file in (path, f"{path}-wal"):
        with suppress(OSError):
            status = os.stat(file)
            if status.st_size:
                states.append((status.st_size, status.st_mtime_ns))
    return states


def _locate_database(name: Any) -> Any:
    if isinstance(name, str) and name.startswith("file:"):
        name = unquote(urlsplit(name).path)
    return None if name == ":memory:" else name


def _list_named_files(command: Any, folder: Any) -> Iterator[str]:
    """Yield the files among the words of a command, such as a script and its data."""
    arguments = [command] if isinstance(command, str | bytes | os.PathLike) else command
    with suppress(TypeError):
        for argument in map(os.fsdecode, arguments):
            for word in {argument, *argument.split()}:
                path = os.path.join(os.fsdecode(folder or ""), word)
                if os.path.isfile(path):
                    yield path


# ── in the processes that receive the accesses ──────────────────────────────────────────────────────────────────


def announce(accesses: Sequence[Access]) -> None:
    for listener in _listeners:
        listener(accesses)


class Relay:
    """Collects the accesses that are announced in an actor, for its next reply to the driver."""

    def __init__(self) -> None:
        self._waiting: list[Access] = []
        _listeners.append(self._waiting.extend)

    def take(self) -> list[Access]:
        taken = self._waiting[:]
        del self._waiting[: len(taken)]  # another thread may have added more meanwhile
        return taken


@contextmanager
def record_data_files(data_files: DataFiles, save: Callable[[], None]) -> Iterator[None]:
    """Keep `data_files` up to date inside the block, and call `save` when they have changed.

    That happens before the verdict or the tool's result arrives, so a killed command loses nothing that it has used.
    """
    recorder = _Recorder(data_files, save)
    _listeners.append(recorder.add)
    try:
        yield
    finally:
        _listeners.remove(recorder.add)
        recorder.save_changes()


class _Recorder:
    def __init__(self, data_files: DataFiles, save: Callable[[], None]) -> None:
        self._data_files = data_files
        self._save = save
        self._written: set[str] = set()
        self._has_changes = False
        self._start_time = time.monotonic()
        self._saving_s = 0.0
        self._lock = threading.RLock()

    def add(self, accesses: Sequence[Access]) -> None:
        with self._lock:
            self._has_changes |= self._data_files.add(accesses, self._written)
            if self._saving_s <= 1 + MAX_SAVING_SHARE * (time.monotonic() - self._start_time):
                self.save_changes()

    def save_changes(self) -> None:
        with self._lock:
            if self._has_changes:
                start_time = time.monotonic()
                self._save()
                self._saving_s += time.monotonic() - start_time
                self._has_changes = False
