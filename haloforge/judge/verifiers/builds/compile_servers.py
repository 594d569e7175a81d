"""Compile servers: compilers that are kept running, because starting them takes far longer than compiling.

Each server runs in its own sandbox, without a network. It sees a sample, its tests and the harness, whose names and key
are new for each build. It sees neither inputs nor expected outputs, and never runs what it compiled. If it is unsure of
a result, the caller compiles the usual way, so a sample that damages the server cannot give another a `compile_error`.

A message is a sequence of fields, each a 4-byte length followed by the bytes.

    request   the number of arguments, the arguments, then the name and text of each source file
    reply     CPU microseconds, the error message, then the name and content of each output file

A reply with neither an error nor a file means "unsure".
"""

from __future__ import annotations

import queue
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass

from haloforge.core.errors import MissingTool, SandboxFault
from haloforge.judge import sandbox
from haloforge.judge.sandbox import MIB, Limits, Sandbox
from haloforge.judge.verifiers.builds import CompilerServer

COMPILE_TIMEOUT_S = 5.0
"""The wall-clock limit for compiling one program."""
FIRST_TIMEOUT_MULTIPLE = 6
"""A new server's first program may take this many times as long, because the compiler is still starting."""
MAX_REPLY_BYTES = 16 * MIB
_LENGTH_BYTES = 4
_SERVER_LIMITS = Limits(cpu_s=1e6, wall_s=1e6, memory_bytes=1024 * MIB, reserved_bytes=16 << 30, processes=64)
"""A server lives for many builds, so time is limited for each request, and not here."""


@dataclass(frozen=True, slots=True)
class Compiled:
    """The result of a build: its output files, or the compiler's error message."""

    files: dict[str, bytes]
    error: str
    cpu_s: float


@dataclass(slots=True)
class _RunningServer:
    sandbox: Sandbox
    programs_left: int
    """How many more programs it may compile before it is replaced."""
    is_new: bool = True


class CompileServerPool:
    """A pool with one server per concurrent build. Thread-safe."""

    def __init__(self, start: Callable[[str], CompilerServer], level: str) -> None:
        """`start` returns the server's description for the sandbox `level`. No server runs until the first build."""
        self._describe_server = start
        self._level = level
        self._idle_servers: queue.SimpleQueue[_RunningServer] = queue.SimpleQueue()

    def compile(self, arguments: Sequence[str], files: Mapping[str, str]) -> Compiled | None:
        """Compile on a server. Return None if it is unsure of the result, or anything went wrong."""
        try:
            return self._compile_on(self._take_server(), arguments, files)
        except (SandboxFault, MissingTool, ValueError):  # a malformed reply raises ValueError
            return None

    def close(self) -> None:
        """Stop the idle servers."""
        while not self._idle_servers.empty():
            self._idle_servers.get().sandbox.close()

    def _take_server(self) -> _RunningServer:
        try:
            return self._idle_servers.get_nowait()
        except queue.Empty:
            return self._start_server()

    def _start_server(self) -> _RunningServer:
        description = self._describe_server(self._level)
        new_sandbox = sandbox.box(
            description.files, _SERVER_LIMITS, level=self._level, mounts=description.mounts, talks=True
        )
        with ExitStack() as close_on_error:
            close_on_error.enter_context(new_sandbox)
            new_sandbox.start(description.argv, _SERVER_LIMITS)
            close_on_error.pop_all()
        return _RunningServer(new_sandbox, description.most_programs)

    def _compile_on(
        self, server: _RunningServer, arguments: Sequence[str], files: Mapping[str, str]
    ) -> Compiled | None:
        """Compile, and put the server back into the pool. One that fails or is used up is stopped instead."""
        timeout_s = COMPILE_TIMEOUT_S * (FIRST_TIMEOUT_MULTIPLE if server.is_new else 1)
        try:
            reply = server.sandbox.ask(_write_request(arguments, files), timeout_s, MAX_REPLY_BYTES)
            compiled = _read_reply(reply)
        except BaseException:
            server.sandbox.close()
            raise

        server.is_new = False
        server.programs_left -= 1
        if server.programs_left > 0:
            self._idle_servers.put(server)
        else:
            server.sandbox.close()
        return compiled


def _write_request(arguments: Sequence[str], files: Mapping[str, str]) -> bytes:
    fields = [str(len(arguments)), *arguments]
    for path, source in files.items():
        fields += [path, source]
    return b"".join(map(_pack_field, fields))


def _read_reply(reply: bytes) -> Compiled | None:
    """Return the server's result, or None if it is unsure. Raises ValueError."""
    microseconds, error, *file_fields = _unpack_fields(reply)
    if not error and not file_fields:
        return None

    names = [name.decode() for name in file_fields[::2]]
    contents = file_fields[1::2]
    files = dict(zip(names, contents, strict=True))
    return Compiled(files, error.decode(errors="replace"), cpu_s=int(microseconds) / 1e6)


def _pack_field(text: str) -> bytes:
    data = text.encode("utf-8", "surrogatepass")
    return len(data).to_bytes(_LENGTH_BYTES, "big") + data


def _unpack_fields(message: bytes) -> Iterator[bytes]:
    offset = 0
    while offset < len(message):
        start = offset + _LENGTH_BYTES
        length = int.from_bytes(message[offset:start], "big")
        yield message[start : start + length]
        offset = start + length
