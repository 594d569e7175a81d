"""Precompiled headers: the includes that many samples begin with are compiled once per node, not once per sample.

A precompiled file holds exactly a sample's leading headers, for exactly its compiler and flags, so it declares nothing
that the sample did not include. It never decides a verdict: if the compiler complains about it, the sample is compiled
again without it, and that result counts. Samples see the cache folder read-only.

A test framework's header is precompiled in the same way, and its implementation is compiled into a library.

All this happens in a sandbox that gets no code of a sample: only header names from a fixed list, or the framework. The
result is copied out over stdout, the only way out of a sandbox. Each set of headers has a file `seen`: its size counts
how often the node has seen that set, and it is also the lock that the building process holds.

Headers are precompiled only where that cannot change the source's meaning. build.py supplies the command.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import logging
import os
import re
import shutil
import time
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path

from haloforge.core.errors import MissingTool, SandboxFault
from haloforge.judge.languages.gnu.includes import STANDARD_HEADERS, UNORDERED_HEADERS
from haloforge.judge.sandbox import MIB, Limits, Outcome, Sandbox
from haloforge.judge.verifiers.base import make_printable
from haloforge.judge.verifiers.builds import Preamble
from haloforge.judge.verifiers.harness import UnsupportedTests
from haloforge.judge.verifiers.toolchain import find_sandbox_cache, find_tool_path, read_version

_PREAMBLE_LINE = re.compile(
    r"""[ \t\r]* (?:
        (?: \#[ \t]*include[ \t]*<(?P<header>[\w./+]+)>[ \t\r]* )? (?: //[^\n\\]* )? \n
      | /\* (?: [^*\\] | \*(?!/) )* \*/ [ \t\r]* \n
    )""",
    re.X,
)
"""A line with an include, or with nothing but a comment. No backslash: it could join the next line to a comment."""
log = logging.getLogger("haloforge")

MIN_USES = 4
"""How often a node must see a preamble before it is precompiled.

Precompiling costs what three to four samples save, so with this threshold the total is at most twice the optimum.
In CPU seconds with g++ 12: bits/stdc++.h costs 4.1 and saves 1.2 per sample; four headers cost 1.0 and save 0.36.
"""
MAX_CACHE_BYTES = 2 << 30
"""The limit of a node's cache, evicted least recently used first. One header is 3 (C) to 130 MB (bits/stdc++.h)."""
RECHECK_INTERVAL_S = 60.0
"""How long the headers on disk are assumed to be unchanged after a check."""
_LIMITS = Limits(
    cpu_s=60, wall_s=60, memory_bytes=1536 * MIB, output_bytes=512 * MIB, processes=32, disk_bytes=640 * MIB
)
_CHUNK_BYTES = 16 * MIB
"""A precompiled header leaves its sandbox in pieces of this size, so that the verifier's memory stays small."""
_HEADER = "preamble.h"
_COMPILED = "preamble.h.gch"
_LIBRARY = "library.o"
_METADATA = "about.json"
_SEEN = "seen"

_SAMPLE_DIAGNOSTIC = re.compile(
    rb"main\.\w+:|In file included from main\.\w+:\d+:\nanswer/|mold: |\S*ld: |\S*collect2: "
)
"""The start of a diagnostic about the sample. Others may come from a corrupt precompiled header, without naming it."""

SandboxMaker = Callable[[Mapping[str, str | bytes], Limits], AbstractContextManager[Sandbox]]


def find_leading_headers(code: str) -> tuple[str, ...]:
    """Return the headers that `code` includes before anything else, once each, sorted if their order is free.

    Ends at the first line that is anything but `#include <known header>`, a comment or blank.
    """
    headers: dict[str, None] = {}
    position = 0
    while line := _PREAMBLE_LINE.match(code, position):
        header = line["header"]
        if header:
            if header not in STANDARD_HEADERS:
                break
            headers[header] = None
        position = line.end()

    if "??/" in code[:position]:  # a trigraph: a backslash in strict modes
        return ()
    return tuple(sorted(headers) if UNORDERED_HEADERS.issuperset(headers) else headers)


@dataclass
class _KnownPreamble:
    """What this process knows of one preamble."""

    folder: Path
    output: Path
    """The precompiled header, or the library."""
    compiled: tuple[int, ...] = ()
    """The `_file_identity` of the precompiled file at its last check; () if there is no valid one."""
    checked_at: float = -RECHECK_INTERVAL_S
    """time.monotonic() when its headers were last compared."""
    refused: bool = False
    """Whether it failed to build or the compiler rejected it. This process does not try it again."""
    error: str = ""
    """The compiler's message, if it failed to build."""


@cache
def _warn_once(text: str) -> None:
    log.warning(text)


class PrecompiledHeaders:
    """One verifier's view of the node's precompiled headers. Threads and processes may share the cache."""

    def __init__(
        self, folder: Path | None = None, *, pays_after: int = MIN_USES, max_bytes: int = MAX_CACHE_BYTES
    ) -> None:
        self.folder = Path(os.path.normpath(folder or find_sandbox_cache() / "precompiled"))
        self.pays_after = pays_after
        self.max_bytes = max_bytes
        self._known: dict[Preamble, _KnownPreamble] = {}
        self._off = self.folder.is_relative_to("/dev") or self.folder.is_relative_to("/proc")

    def mounts(self) -> tuple[str, ...]:
        """Return the folder that sandboxes must mount read-only, creating it if needed."""
        if not self._off:
            try:
                self.folder.mkdir(parents=True, exist_ok=True)
                if self.folder.stat().st_mode & 0o055 != 0o055:  # under root, a sandbox has another user id
                    self.folder.chmod(0o755)
                return (str(self.folder),)
            except OSError as e:
                self._off = True
                _warn_once(f"headers are not precompiled, because {self.folder} cannot be created: {e.strerror}")
        return ()

    def ready(self, preamble: Preamble | None, make_sandbox: SandboxMaker) -> Preamble | None:
        """Return `preamble` if it is precompiled, else None. Count a miss, and build it once that pays off.

        Call it while holding no sandbox, because the build needs a sandbox slot of its own.
        """
        if preamble is None or not (preamble.headers or preamble.code) or not self.mounts():
            return None

        known = self._look_up(preamble, _COMPILED)
        if known.refused:
            return None

        try:
            is_ready = self._is_cached(known) or (self._count_use(known) and self._build(preamble, known, make_sandbox))
        except SandboxFault:  # the sample's own sandbox will report it
            return None
        except OSError as e:
            known.refused = True
            log.warning("a precompiled header is not used: %s: %s", e.filename or known.folder, e.strerror)
            return None
        return preamble if is_ready else None

    def require_library(self, library: Preamble, make_sandbox: SandboxMaker) -> str:
        """Return the path of the compiled library. Build it if needed, or wait for the process that does.

        Call it while holding no sandbox.

        Raises:
            UnsupportedTests: it does not compile.
            MissingTool: the cache cannot be written.
        """
        remedy = "set HALOFORGE_HOME to a folder that can be written"
        if not self.mounts():
            raise MissingTool(f"test frameworks are compiled into {self.folder}, which cannot be created; {remedy}")

        known = self._look_up(library, _LIBRARY)
        try:
            if not known.refused and not self._is_cached(known):
                self._count_use(known)
                self._build(library, known, make_sandbox, waits=True)
        except OSError as e:
            raise MissingTool(f"a test framework cannot be stored in {known.folder}: {e.strerror}; {remedy}") from e
        if known.refused:
            raise UnsupportedTests(known.error)
        return str(known.output)

    def _look_up(self, preamble: Preamble, output_name: str) -> _KnownPreamble:
        if preamble not in self._known:
            folder = self.folder / _key(preamble)
            self._known.setdefault(preamble, _KnownPreamble(folder, folder / output_name))
        return self._known[preamble]

    def flags(self, preamble: Preamble) -> tuple[str, ...]:
        """Return the compiler flags for a preamble that `ready` returned."""
        return ("-include", str(self._known[preamble].folder / _HEADER))

    def run(self, sandbox: Sandbox, argv: list[str], preamble: Preamble) -> Outcome:
        """Run the compiler with the preamble, and again without it if it may have affected the diagnostics.

        If the compiler ran twice, the outcome's `cpu_s` counts both runs.
        """
        outcome = sandbox.run([argv[0], *self.flags(preamble), *argv[1:]])
        names_cache = str(self.folder).encode() in outcome.stderr
        is_unaffected = not names_cache and (outcome.ok or _SAMPLE_DIAGNOSTIC.match(outcome.stderr))
        if outcome.ended_by or is_unaffected:
            return outcome

        retry = sandbox.run(argv)
        if retry.ok != outcome.ok:
            known = self._known[preamble]
            known.refused = True
            log.warning(
                "%s rejects the precompiled header %s, which is therefore not used again: %s",
                argv[0], known.folder, make_printable(outcome.stderr, 300),
            )  # fmt: skip
        return replace(retry, cpu_s=retry.cpu_s + outcome.cpu_s)

    def _is_cached(self, known: _KnownPreamble) -> bool:
        """Return whether the folder holds an intact, up-to-date precompiled header."""
        now = time.monotonic()
        compiled = _file_identity(known.output)
        if compiled and compiled == known.compiled and now - known.checked_at < RECHECK_INTERVAL_S:
            return True

        try:
            metadata = json.loads((known.folder / _METADATA).read_text())
            headers = [(str(path), tuple(identity)) for path, identity in metadata["headers"]]
            digest = metadata["sha256"]
        except (OSError, ValueError, LookupError, TypeError):
            known.compiled = ()
            return False

        headers_unchanged = all(_file_identity(Path(path)) == identity for path, identity in headers)
        is_valid = bool(compiled) and headers_unchanged
        # Each process hashes the whole file once. That takes half a second, but a torn file would give wrong verdicts.
        if is_valid and compiled != known.compiled:
            is_valid = _digest(known.output) == digest
        if is_valid:
            known.compiled = compiled
            known.checked_at = now
            with contextlib.suppress(OSError):  # marks it as recently used, unless the folder is read-only
                os.utime(known.folder / _SEEN)
            return True

        known.compiled = ()
        with contextlib.suppress(OSError):
            (known.folder / _METADATA).unlink()
        return False

    def _count_use(self, known: _KnownPreamble) -> bool:
        """Count one more use, and return whether precompiling pays off now.

        The count is the size of a file, so all processes of the node share it.
        """
        known.folder.mkdir(exist_ok=True)
        fd = os.open(known.folder / _SEEN, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
        try:
            os.write(fd, b".")
            return os.fstat(fd).st_size >= self.pays_after
        finally:
            os.close(fd)

    def _build(
        self, preamble: Preamble, known: _KnownPreamble, make_sandbox: SandboxMaker, waits: bool = False
    ) -> bool:
        """Precompile the preamble, and return whether that worked.

        Args:
            waits: wait if another build of it is running. Otherwise False is returned at once.
        """
        from filelock import FileLock, Timeout

        try:
            lock = FileLock(known.folder / f"{_SEEN}.lock").acquire(blocking=waits)
        except Timeout:
            return False

        with lock:
            if self._is_cached(known):
                return True

            includes = "".join(f"#include <{name}>\n" for name in preamble.headers)
            for name, text in (*preamble.files, (_HEADER, includes + preamble.code)):
                for subfolder in reversed(Path(name).parents):
                    (known.folder / subfolder).mkdir(exist_ok=True)
                    (known.folder / subfolder).chmod(0o755)
                _write(known.folder / name, text.encode(errors="replace"))

            temp_file = known.folder / f"{known.output.name}.new"
            try:
                metadata = self._compile(preamble, known, temp_file, make_sandbox)
                if metadata:
                    os.replace(temp_file, known.output)
                    _write(known.folder / _METADATA, json.dumps(metadata).encode())
            finally:
                temp_file.unlink(missing_ok=True)

            known.refused = not metadata
            self._evict(known.folder)
            return self._is_cached(known)

    def _compile(
        self, preamble: Preamble, known: _KnownPreamble, temp_file: Path, make_sandbox: SandboxMaker
    ) -> dict[str, object]:
        """Compile the preamble into `temp_file` in a new sandbox. Return its metadata, or {} if it does not compile."""
        header = known.folder / _HEADER
        compiler, *flags = preamble.argv
        flags += ["-iquote", str(known.folder), "-MD", "-MF", "headers.d"]
        with make_sandbox({}, _LIMITS) as build_sandbox:
            outcome = build_sandbox.run([find_tool_path(compiler), *flags, str(header), "-o", _COMPILED])
            if not outcome.ok:
                known.error = make_printable(outcome.stderr.replace(bytes(known.folder), b"")) or "it hit a limit"
                log.info("not precompiled: %s: %s", preamble.headers or known.folder, known.error)
                return {}

            make_rule = build_sandbox.run(["/bin/cat", "headers.d"]).stdout.decode("utf-8", "surrogateescape")
            digest = hashlib.sha256()
            with open(temp_file, "wb") as f:
                os.fchmod(f.fileno(), 0o644)
                while True:
                    skip = f"skip={f.tell() // _CHUNK_BYTES}"
                    chunk = build_sandbox.run(
                        ["/bin/dd", f"if={_COMPILED}", f"bs={_CHUNK_BYTES}", "count=1", skip, "status=none"]
                    )
                    if not chunk.ok:
                        raise SandboxFault(f"a precompiled header could not be read: {chunk.stderr[:200]!r}")
                    digest.update(chunk.stdout)
                    f.write(chunk.stdout)
                    if len(chunk.stdout) < _CHUNK_BYTES:
                        break

        header_paths = make_rule.replace("\\\n", " ").partition(":")[2].split()
        return {"sha256": digest.hexdigest(), "headers": [[path, _file_identity(Path(path))] for path in header_paths]}

    def _evict(self, newest: Path) -> None:
        """Evict the least recently used headers until the cache holds no more than `max_bytes`."""
        entries: list[tuple[float, int, Path]] = []
        for folder in self.folder.iterdir():
            try:
                size = sum(file.stat().st_size for file in folder.iterdir())
                entries.append(((folder / _SEEN).stat().st_mtime, max(size, 1 << 16), folder))
            except OSError:  # another process has removed it
                continue

        total = sum(size for _, size, _ in entries)
        for _, size, folder in sorted(entries):
            if total > self.max_bytes and folder != newest:
                shutil.rmtree(folder, ignore_errors=True)
                total -= size


def _key(preamble: Preamble) -> str:
    """Hash all that a precompiled header depends on, except the headers' contents, which `_is_cached` checks."""
    compiler = find_tool_path(preamble.argv[0])
    identity = _file_identity(Path(compiler).resolve())
    inputs = [compiler, read_version(compiler), identity, preamble.argv, preamble.headers]
    if preamble.code:
        inputs += [preamble.code, preamble.files]
    return hashlib.sha256(json.dumps(inputs).encode()).hexdigest()[:32]


def _file_identity(path: Path) -> tuple[int, ...]:
    """Return the file's inode, size and modification time, or () if it is missing."""
    try:
        info = os.stat(path)
    except OSError:
        return ()
    return info.st_ino, info.st_size, info.st_mtime_ns


def _digest(path: Path) -> str:
    with open(path, "rb") as f:
        return hashlib.file_digest(f, "sha256").hexdigest()


def _write(path: Path, content: bytes) -> None:
    """Write a file atomically."""
    temp_file = path.with_name(f"{path.name}.new")
    temp_file.write_bytes(content)
    temp_file.chmod(0o644)
    os.replace(temp_file, path)
