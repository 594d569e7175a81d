"""The client of workspace_server.py: a sandbox that holds a copy of a project for many verdicts."""

from __future__ import annotations

import contextlib
import json
import select
import socket
from collections.abc import Sequence
from typing import Any

from haloforge.core.errors import SandboxFault
from haloforge.judge import sandbox
from haloforge.judge.kinds.project import workspace_server
from haloforge.judge.kinds.project.workspace_server import Files, Reply
from haloforge.judge.sandbox.protocol import pack_message
from haloforge.judge.sandbox.waiting import MAX_SLOWDOWN

PROJECT = "project.copy"
"""The project's folder within the sandbox's. The dot in its name keeps Python from importing it as a package."""
MEMORY_BYTES = 4096 * sandbox.MIB
"""The memory limit of a project's tests or its build."""
_FOREVER_S = 1e8
_LIMITS = sandbox.Limits(
    cpu_s=_FOREVER_S,
    wall_s=_FOREVER_S,
    memory_bytes=2 * MEMORY_BYTES,
    reserved_bytes=16 * MEMORY_BYTES,
    output_bytes=MEMORY_BYTES // 4,
    processes=1024,
    stack_bytes=8 * sandbox.MIB,
    open_files=1024,
    disk_bytes=2 * MEMORY_BYTES,
)
"""The lifetime limits of the whole sandbox. The workspace server limits the time and memory of each job."""
_MAX_REPLY_BYTES = 1 << 30
_GRACE_S = 30.0
"""Seconds for the workspace server's own work in a call."""


class WorkspaceLost(SandboxFault):
    """The sandbox has ended or does not answer. The next job needs a new one."""


class Workspace:
    """A long-lived sandbox with a project's files, for one thread at a time.

    Args:
        files: the initial content, which is restored after each job.
        shown: host paths to mount read-only.
        hidden: paths within the mounts to hide.
        unwatched: folders that are not restored, such as a compiler's cache.
    """

    def __init__(
        self, level: str, files: Files, shown: Sequence[str], hidden: Sequence[str], unwatched: Sequence[str] = ()
    ) -> None:
        self._is_waiting = False
        """Whether the workspace server waits for a request."""
        self._channel, server_end = socket.socketpair()
        self._channel.settimeout(MAX_SLOWDOWN * _GRACE_S)
        self._sandbox = sandbox.box(
            {},
            _LIMITS,
            level=level,
            mounts=shown,
            flavour=sandbox.Flavour((workspace_server.__name__,)),
            surroundings=sandbox.Surroundings(tuple(hidden), localhost=True),
        )

        try:
            with server_end:
                self._sandbox.__enter__()
                self._sandbox.begin(
                    f"{workspace_server.__name__}:main",
                    json.dumps([level, MEMORY_BYTES, unwatched]).encode(),
                    channel=server_end,
                )
            self.home: str = self.call("write", files, True)["home"]
        except BaseException:
            self.close()
            raise

    def call(self, method: str, *arguments: Any, limit_s: float = 0.0) -> Reply:
        """Call a method of `WorkspaceServer` whose time limit is `limit_s`.

        Raises:
            WorkspaceLost: the job may be the cause.
            SandboxFault: the machine is overloaded.
        """
        self._is_waiting = False
        try:
            self._channel.sendall(pack_message((method, *arguments)))
            # The server enforces `limit_s`. This limit is for a server that a job has stopped.
            if not self._sandbox.wait_for_reply([self._channel.fileno()], 2 * limit_s + _GRACE_S):
                raise TimeoutError("timed out")
            length = int.from_bytes(self._receive(8), "big")
            if length > _MAX_REPLY_BYTES:
                raise ValueError(f"a reply of {length} bytes")
            reply = dict(json.loads(self._receive(length)))
        except EOFError:
            outcome = self._sandbox.finish()
            reason = outcome.ended_by or outcome.stderr.decode(errors="replace").strip().rpartition("\n")[2]
            raise WorkspaceLost(f"the project's sandbox ended: {reason or 'it was killed'}") from None
        except (OSError, ValueError) as e:
            raise WorkspaceLost(f"the project's sandbox does not answer: {e}") from e
        self._is_waiting = "spoiled" not in reply
        return reply

    @property
    def lives(self) -> bool:
        """Whether the workspace can take a job. The last job may have corrupted it, or it may have been killed."""
        if not self._is_waiting or not self._sandbox.lives:
            return False
        readable, _, _ = select.select([self._channel], [], [], 0)
        return not readable  # an idle server sends nothing

    def close(self) -> None:
        was_waiting = self._is_waiting
        self._is_waiting = False
        self._channel.close()
        if was_waiting:  # let the server exit by itself, so that its CPU time is accounted to this process's children
            with contextlib.suppress(SandboxFault):
                self._sandbox.finish()
        self._sandbox.close()

    def _receive(self, count: int) -> bytearray:
        data = bytearray()
        while len(data) < count:
            if not (chunk := self._channel.recv(min(count - len(data), 1 << 20))):
                raise EOFError
            data += chunk
        return data
