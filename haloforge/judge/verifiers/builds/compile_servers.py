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
from contextlib import ExitStack, suppress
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
        self._describe = start
        self._level = level
        self._idle: queue.SimpleQueue[tuple[Sandbox, int]] = queue.SimpleQueue()
        """Running servers, each with the number of programs that it may still compile."""

    def compile(self, arguments: Sequence[str], files: Mapping[str, str]) -> Compiled | None:
        """Compile on a server. Return None if it is unsure of the result, or anything went wrong."""
        with suppress(SandboxFault, MissingTool, ValueError), ExitStack() as unless_kept:
            try:
                opened, left = self._idle.get_nowait()
                limit_s = COMPILE_TIMEOUT_S
                unless_kept.callback(opened.close)
            except queue.Empty:
                server = self._describe(self._level)
                opened = sandbox.box(server.files, _ALWAYS, level=self._level, mounts=server.mounts, talks=True)
                unless_kept.enter_context(opened).start(server.argv, _ALWAYS)
                left = server.most_programs
                limit_s = FIRST_MULTIPLE * COMPILE_TIMEOUT_S
            compiled = _ask(opened, arguments, files, limit_s)
            if left > 1:
                unless_kept.pop_all()
                self._idle.put((opened, left - 1))
            return compiled
        return None

    def close(self) -> None:
        """Stop the idle servers."""
        while not self._idle.empty():
            self._idle.get()[0].close()


def _ask(server: Sandbox, arguments: Sequence[str], files: Mapping[str, str], limit_s: float) -> Compiled | None:
    fields = [str(len(arguments)), *arguments, *(part for item in files.items() for part in item)]
    answer = server.ask(b"".join(map(_pack_field, fields)), limit_s, MAX_ANSWER_BYTES)
    microseconds, error, *made = _unpack_fields(answer)
    outputs = {name.decode(): content for name, content in zip(made[::2], made[1::2], strict=True)}
    return Compiled(outputs, error.decode(errors="replace"), int(microseconds) / 1e6) if error or made else None


def _pack_field(text: str) -> bytes:
    data = text.encode("utf-8", "surrogatepass")
    return len(data).to_bytes(4, "big") + data


def _unpack_fields(message: bytes) -> Iterator[bytes]:
    at = 0
    while at < len(message):
        end = at + 4 + int.from_bytes(message[at : at + 4], "big")
        yield message[at + 4 : end]
        at = end
