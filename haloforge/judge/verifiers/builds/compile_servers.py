"""Compile servers stay running, because starting their compiler takes many times as long as compiling.

Each stands in a sandbox of its own, without network, and sees what is compiled: a sample, its tests and our harness,
whose names and key are new for each build. It sees neither inputs nor expected outputs, and never runs what it
compiled. If it is not sure of a result, the caller compiles the usual way, so what one sample does to it is no other
sample's `compile_error`.

A message is a row of fields, each four bytes of length and its bytes. A request has the number of arguments, these, and
the name and text of each file. An answer has its CPU microseconds, its error message, and the name and content of each
file that it made. With neither a message nor a file it is not sure.
"""

from __future__ import annotations

import queue
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from haloforge.core.errors import MissingTool, SandboxFault
from haloforge.judge import sandbox
from haloforge.judge.sandbox import MIB, Limits, Sandbox
from haloforge.judge.verifiers.builds import CompilerServer

COMPILE_TIMEOUT_S = 5.0
"""Seconds by the clock for one program."""
FIRST_MULTIPLE = 6
"""The first program may take so many times as long."""
MAX_ANSWER_BYTES = 16 * MIB
_ALWAYS = Limits(cpu_s=1e6, wall_s=1e6, memory_bytes=1024 * MIB, reserved_bytes=16 << 30, processes=64)


@dataclass(frozen=True, slots=True)
class Compiled:
    files: dict[str, bytes]
    error: str
    cpu_s: float


class CompileServerPool:
    """One server per program that is compiled at the same time; safe to share between threads."""

    def __init__(self, start: Callable[[str], CompilerServer], level: str) -> None:
        self._start, self._level = start, level
        self._idle: queue.SimpleQueue[_RunningServer] = queue.SimpleQueue()

    def compile(self, arguments: Sequence[str], files: Mapping[str, str]) -> Compiled | None:
        """Compile on a server. Return None if it is unsure of the result, or anything went wrong."""
        try:
            server = self._idle.get_nowait()
        except queue.Empty:
            server = _RunningServer(self._start, self._level)
        try:
            answer = server.ask(arguments, files)
        except (SandboxFault, MissingTool, ValueError):
            server.end()
            return None
        self._idle.put(server)
        return answer

    def close(self) -> None:
        """Stop the idle servers."""
        while not self._idle.empty():
            self._idle.get().end()


class _RunningServer:
    def __init__(self, start: Callable[[str], CompilerServer], level: str) -> None:
        self._describe, self._level = start, level
        self._sandbox: Sandbox | None = None
        self._left = 0
        """The number of programs left until a restart."""

    def ask(self, arguments: Sequence[str], files: Mapping[str, str]) -> Compiled | None:
        limit_s = COMPILE_TIMEOUT_S
        if self._sandbox is None or not self._left:
            self._start()
            limit_s *= FIRST_MULTIPLE
        assert self._sandbox is not None
        self._left -= 1
        fields = [str(len(arguments)), *arguments, *(part for item in files.items() for part in item)]
        answer = self._sandbox.ask(b"".join(map(_pack_field, fields)), limit_s, MAX_ANSWER_BYTES)
        microseconds, error, *made = _unpack_fields(answer)
        outputs = {name.decode(): content for name, content in zip(made[::2], made[1::2], strict=True)}
        return Compiled(outputs, error.decode(errors="replace"), int(microseconds) / 1e6) if error or made else None

    def end(self) -> None:
        opened, self._sandbox = self._sandbox, None
        if opened is not None:
            opened.close()

    def _start(self) -> None:
        self.end()
        server = self._describe(self._level)
        opened = sandbox.box(server.files, _ALWAYS, level=self._level, mounts=server.mounts, talks=True)
        self._sandbox, self._left = opened.__enter__(), server.most_programs
        opened.start(server.argv, _ALWAYS)


def _pack_field(text: str) -> bytes:
    data = text.encode("utf-8", "surrogatepass")
    return len(data).to_bytes(4, "big") + data


def _unpack_fields(message: bytes) -> Iterator[bytes]:
    at = 0
    while at < len(message):
        end = at + 4 + int.from_bytes(message[at : at + 4], "big")
        yield message[at + 4 : end]
        at = end
