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
from contextlib import ExitStack, suppress
from dataclasses import dataclass

from haloforge.core.errors import MissingTool, SandboxFault
from haloforge.judge import sandbox
from haloforge.judge.sandbox import MIB, Limits, Sandbox
from haloforge.judge.verifiers.builds import CompilerServer

COMPILE_TIMEOUT_S = 5.0
"""The wall-clock limit for compiling one program."""
FIRST_MULTIPLE = 6
"""A new server's first program may take this many times as long."""
MAX_ANSWER_BYTES = 16 * MIB
_SERVER_LIMITS = Limits(cpu_s=1e6, wall_s=1e6, memory_bytes=1024 * MIB, reserved_bytes=16 << 30, processes=64)


@dataclass(frozen=True, slots=True)
class Compiled:
    files: dict[str, bytes]
    error: str
    cpu_s: float


class CompileServerPool:
    """A pool with one server per concurrent build. Thread-safe."""

    def __init__(self, start: Callable[[str], CompilerServer], level: str) -> None:
        self._describe = start
        self._level = level
        self._idle: queue.SimpleQueue[tuple[Sandbox, int]] = queue.SimpleQueue()
        """Running servers, each with the number of programs that it may still compile."""

    def compile(self, arguments: Sequence[str], files: Mapping[str, str]) -> Compiled | None:
        """Compile on a server. Return None if it is unsure of the result, or anything went wrong."""
        with suppress(SandboxFault, MissingTool, ValueError), ExitStack() as cleanup:
            try:
                server_sandbox, programs_left = self._idle.get_nowait()
                limit_s = COMPILE_TIMEOUT_S
                cleanup.callback(server_sandbox.close)
            except queue.Empty:
                server = self._describe(self._level)
                server_sandbox = sandbox.box(
                    server.files, _SERVER_LIMITS, level=self._level, mounts=server.mounts, talks=True
                )
                cleanup.enter_context(server_sandbox).start(server.argv, _SERVER_LIMITS)
                programs_left = server.most_programs
                limit_s = FIRST_MULTIPLE * COMPILE_TIMEOUT_S

            compiled = _ask(server_sandbox, arguments, files, limit_s)
            if programs_left > 1:
                cleanup.pop_all()
                self._idle.put((server_sandbox, programs_left - 1))
            return compiled
        return None

    def close(self) -> None:
        """Stop the idle servers."""
        while not self._idle.empty():
            self._idle.get()[0].close()


def _ask(server: Sandbox, arguments: Sequence[str], files: Mapping[str, str], limit_s: float) -> Compiled | None:
    fields = [str(len(arguments)), *arguments]
    for path, source in files.items():
        fields += [path, source]
    reply = server.ask(b"".join(map(_pack_field, fields)), limit_s, MAX_ANSWER_BYTES)

    microseconds, error, *file_fields = _unpack_fields(reply)
    if not error and not file_fields:
        return None
    outputs = {name.decode(): content for name, content in zip(file_fields[::2], file_fields[1::2], strict=True)}
    return Compiled(outputs, error.decode(errors="replace"), int(microseconds) / 1e6)


def _pack_field(text: str) -> bytes:
    data = text.encode("utf-8", "surrogatepass")
    return len(data).to_bytes(4, "big") + data


def _unpack_fields(message: bytes) -> Iterator[bytes]:
    offset = 0
    while offset < len(message):
        end = offset + 4 + int.from_bytes(message[offset : offset + 4], "big")
        yield message[offset + 4 : end]
        offset = end
