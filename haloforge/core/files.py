"""Crash-safe writing of files, folders and rows, and a file lock that names its holder.

A file or folder is written under a temporary name and then renamed, so nobody ever sees half of it. The name is
locked, so two processes never write into one file, and it is always the same, so the next attempt removes what a killed
one has left.
Rows are appended one by one. A crash can leave the last row incomplete, and readers then skip it.
"""

from __future__ import annotations

import errno
import fcntl
import itertools
import json
import os
import shutil
import socket
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from pathlib import Path
from typing import IO, Any

from haloforge.core.errors import BadInput, HaloforgeError, RunStopped, find_first_error
from haloforge.core.escapes import format_json


@contextmanager
def stop_on_write_error(path: Path) -> Iterator[None]:
    """Turn an OSError, such as a full or missing disk, into RunStopped with advice."""
    try:
        yield
    except OSError as e:
        raise _explain_write_error(path, e) from e


@contextmanager
def stop_on_disk_error(folder: Path | None = None) -> Iterator[None]:
    """Turn a full or read-only disk, or a denied access in `folder`, into RunStopped. Other errors pass through.

    Libraries raise their own errors for a full disk: safetensors quotes the system's message, and torch gives no cause.
    """
    try:
        yield
    except Exception as group:
        error = find_first_error(group)
        if isinstance(error, OSError):
            is_denied_in_folder = (
                isinstance(error, PermissionError) and folder and Path(str(error.filename)).is_relative_to(folder)
            )
            if is_denied_in_folder or error.errno in (errno.ENOSPC, errno.EDQUOT, errno.EROFS):
                raise _explain_write_error(error.filename or folder or "a file", error) from error
        elif not isinstance(error, HaloforgeError):
            no_room = os.strerror(errno.ENOSPC)
            if no_room in str(error) or _is_full(folder):
                raise _explain_write_error(folder or "a file", OSError(errno.ENOSPC, no_room)) from error
        raise


@contextmanager
def name_on_full_disk(path: Path, temp_path: Path | None = None) -> Iterator[None]:
    """Put `path` into the block's error for a full disk, because the error of a write or a flush names no file."""
    try:
        yield
    except OSError as e:
        if e.errno in (errno.ENOSPC, errno.EDQUOT) and e.filename in (None, str(temp_path)):
            e.filename = str(path)
        raise


def _is_full(folder: Path | None) -> bool:
    return folder is not None and measure_free_disk(folder) < 1 << 20


def measure_free_disk(folder: Path) -> int:
    """Return the free bytes of the disk on which a folder is, or will be made."""
    nearest_existing = next(path for path in (folder, *folder.absolute().parents) if path.exists())
    return shutil.disk_usage(nearest_existing).free


def _explain_write_error(path: Path | str, error: OSError) -> RunStopped:
    remedy = "make it writable" if isinstance(error, PermissionError) or error.errno == errno.EROFS else "make room"
    return RunStopped(
        f"cannot write {path}: {error.strerror}; {remedy} and run the same command again; it continues from here"
    )


# ── whole files and folders ─────────────────────────────────────────────────────────────────────────────────────────


@contextmanager
def replace_file(path: Path, sync: bool = True) -> Iterator[IO[str]]:
    """Yield a text file to write, which replaces `path` when the block ends. After an error `path` is unchanged.

    Args:
        sync: wait until the text is on disk. Without that a power failure may leave an empty file, so turn it off only
            for a file that is rewritten every few seconds and that nothing depends on.
    """
    temp_path = path.with_name(f".{path.name}.part")
    with name_on_full_disk(path, temp_path), _lock_temporary_file(temp_path, wait=True):
        with temp_path.open("w", encoding="utf-8") as file:
            yield file
            file.flush()
            if sync:
                os.fsync(file.fileno())
        temp_path.replace(path)


def replace_files(lines_by_path: Mapping[Path, Iterable[str]]) -> None:
    """Write files that belong together. None is replaced unless all could be written."""
    with ExitStack() as unfinished:
        for path in sorted(lines_by_path):  # in one order, so that two processes cannot wait for each other
            file = unfinished.enter_context(replace_file(path))
            file.writelines(lines_by_path[path])
            file.flush()


def write_text(path: Path, text: str, sync: bool = True) -> None:
    """Write a file atomically, replacing any existing one (see `replace_file`)."""
    with replace_file(path, sync) as file:
        file.write(text)


@contextmanager
def make_folder(folder: Path, shared: bool = False, sync: bool = True) -> Iterator[Path]:
    """Yield a temporary path at which to make a folder, and rename it to `folder` when the block ends.

    Args:
        shared: other processes may make the same folder at the same time, as they do under HALOFORGE_HOME. Each then
            has a path of its own, and the first to finish wins. Otherwise the new folder replaces an earlier one.
        sync: as for `replace_folder`.
    """
    folder.parent.mkdir(parents=True, exist_ok=True)
    with name_on_full_disk(folder), _take_free_number(folder) if shared else nullcontext("") as number:
        temp_path = folder.with_name(f".{folder.name}{number}.part")
        shutil.rmtree(temp_path, ignore_errors=True)
        try:
            yield temp_path
            if shared:
                rename_if_absent(temp_path, folder)
            else:
                replace_folder(temp_path, folder, sync)
        finally:
            shutil.rmtree(temp_path, ignore_errors=True)


@contextmanager
def _take_free_number(folder: Path) -> Iterator[str]:
    """Yield the first of the suffixes .0, .1, … that no other maker of this folder holds."""
    with ExitStack() as held:
        for number in itertools.count():
            with suppress(BlockingIOError):
                held.enter_context(_lock_temporary_file(folder.with_name(f".{folder.name}.{number}.lock")))
                break
        yield f".{number}"


def write_shared_folder(folder: Path, files: Mapping[str, bytes]) -> None:
    """Make a shared folder (see `make_folder`) of these files, by relative path, unless it exists."""
    if not folder.is_dir():
        with make_folder(folder, shared=True) as temp_path:
            for name, content in files.items():
                assert ".." not in Path(name).parts
                (temp_path / name).parent.mkdir(parents=True, exist_ok=True)
                (temp_path / name).write_bytes(content)


def replace_folder(new: Path, folder: Path, sync: bool = True) -> None:
    """Rename a finished folder to `folder`; an earlier one is removed only when the new one is on the disk.

    Args:
        sync: wait for the disk. Turn it off only for a scratch folder, which nothing reads after a power failure.
    """
    if sync:
        sync_paths(*new.rglob("*"), new)
    old = folder.with_name(f".{folder.name}.old")
    shutil.rmtree(old, ignore_errors=True)
    if folder.exists():
        folder.rename(old)
    new.rename(folder)
    if sync:
        sync_paths(folder.parent)
    shutil.rmtree(old, ignore_errors=True)


def sync_paths(*paths: Path) -> None:
    """Flush these files, or these folders' entries, to disk. Paths that do not exist are skipped."""
    for path in filter(Path.exists, paths):
        descriptor = os.open(path, os.O_RDONLY)
        try:
            with name_on_full_disk(path):
                os.fsync(descriptor)
        except OSError:
            if path.is_file():  # some network file systems cannot sync a folder
                raise
        finally:
            os.close(descriptor)


def rename_if_absent(new: Path, folder: Path) -> None:
    """Rename a finished folder to `folder`. If another process has already created that, delete `new` instead."""
    try:
        new.rename(folder)
    except OSError:
        if not folder.is_dir():
            raise
        shutil.rmtree(new)


# ── rows ────────────────────────────────────────────────────────────────────────────────────────────────────────────


def format_json_line(row: Mapping[str, Any]) -> str:
    return format_json(row) + "\n"


def read_whole_lines(path: Path) -> Iterator[bytes]:
    """Yield the lines of a file, except an incomplete last one. A missing file has no lines."""
    if path.exists():
        with path.open("rb") as file:
            yield from (line for line in file if line.endswith(b"\n"))


class RowFile:
    """An append-only JSONL file. Reading never changes it; the first append removes an incomplete last row."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._file: IO[bytes] | None = None

    def read(self) -> Iterator[dict[str, Any]]:
        """Yield the rows up to the first invalid one: after a power failure the end of a file may be zeros."""
        return (row for row, _ in self._with_lengths())

    def _with_lengths(self) -> Iterator[tuple[dict[str, Any], int]]:
        for line in read_whole_lines(self.path):
            try:
                row = json.loads(line)
            except ValueError:
                return
            yield row, len(line)

    def open(self, keep_while: Callable[[dict[str, Any]], bool] = lambda _: True) -> None:
        """Open the file for appending, truncated at the first row that `keep_while` rejects. May raise OSError."""
        if self._file is not None:
            return
        self._file = self.path.open("ab")

        kept_bytes = 0
        for row, length in self._with_lengths():
            if not keep_while(row):
                break
            kept_bytes += length
        if kept_bytes < self._file.tell():
            self._file.truncate(kept_bytes)

    def append(self, row: Mapping[str, Any]) -> None:
        """Write and flush one row. Raises RunStopped if the disk is full; the next run removes the incomplete row."""
        with stop_on_write_error(self.path):
            self.open()
            assert self._file is not None
            self._file.write(format_json_line(row).encode())
            self._file.flush()

    def copy_to(self, target: RowFile) -> None:
        """Replace the target's rows with these, if this file exists."""
        if self.path.exists():
            write_text(target.path, "".join(map(format_json_line, self.read())))

    def close(self) -> None:
        """Raises RunStopped as `append` does, because closing tries again to write what that could not."""
        file = self._file
        self._file = None
        if file is not None:
            with stop_on_write_error(self.path):
                file.close()


# ── locks ───────────────────────────────────────────────────────────────────────────────────────────────────────────


@contextmanager
def hold_output(path: Path) -> Iterator[None]:
    """Keep other commands from writing this file or folder while the block runs. Raises BadInput if one is at it."""
    with ExitStack() as held:
        with stop_on_write_error(path):
            path.parent.mkdir(parents=True, exist_ok=True)
            try:
                held.enter_context(_lock_temporary_file(path.with_name(f".{path.name}.lock")))
            except BlockingIOError:
                raise BadInput(f"another command is writing {path}; wait for it, or choose another --output") from None
        yield


@contextmanager
def _lock_temporary_file(path: Path, wait: bool = False) -> Iterator[None]:
    """Create and lock a file, and remove it afterwards unless it has been renamed.

    Raises:
        BlockingIOError: another process or thread holds it, and `wait` is off.
    """
    while True:
        with path.open("ab") as file:
            fcntl.flock(file, fcntl.LOCK_EX if wait else fcntl.LOCK_EX | fcntl.LOCK_NB)
            try:
                if _is_named(file, path):  # if not, the last holder has renamed or removed it in the meantime
                    yield
                    return
            finally:
                with suppress(OSError):
                    if _is_named(file, path):
                        path.unlink()
                fcntl.flock(file, fcntl.LOCK_UN)  # closing would not unlock it while a forked child lives


def _is_named(file: IO[bytes], path: Path) -> bool:
    try:
        return os.path.samestat(os.fstat(file.fileno()), path.stat())
    except FileNotFoundError:
        return False


class LockHeld(Exception):
    """Another process holds the lock. The text is what the lock's file says, or "another process"."""


class FileLock:
    """A file that one process holds until it closes it or ends in any way. Its text says who holds it."""

    def __init__(self, path: Path) -> None:
        """Take the lock. Raises LockHeld if another process holds it, and OSError if the file cannot be written."""
        self._file = path.open("a+", encoding="utf-8")
        try:
            fcntl.flock(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            text = self.read().strip() or "another process"
            self.close()
            raise LockHeld(text) from None

    def read(self) -> str:
        self._file.seek(0)
        return self._file.read()

    def write(self, text: str) -> None:
        """Replace the text in place, because a renamed file would not be locked."""
        with name_on_full_disk(Path(self._file.name)):
            self._file.seek(0)
            self._file.truncate()
            self._file.write(text)
            self._file.flush()

    def close(self) -> None:
        with suppress(OSError):
            self._file.close()


def name_this_process() -> str:
    """Return this process's name for a lock file: "pid 12 on host"."""
    return f"pid {os.getpid()} on {socket.gethostname()}"


def find_lock_holder(path: Path) -> str | None:
    """Return the text of a lock if a process holds it; otherwise None."""
    with suppress(FileNotFoundError), path.open(encoding="utf-8") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return file.read().strip() or "another process"
    return None
