"""The first process of a workspace: it runs what its owner asks for, under limits, and then undoes what that did.

It is called in a sandbox that lives for many verdicts. The tests have its user id, but cannot read its memory, which
holds the project's own text. If they stop or kill it, the owner sees that and starts another sandbox.

A request is a method's name and its arguments. Answers are JSON, because code that nobody trusts is near.
"""

from __future__ import annotations

import base64
import contextlib
import json
import os
import select
import signal
import socket
import stat
import subprocess
import time
from typing import Any

from haloforge.judge.sandbox import kernel, protocol
from haloforge.judge.sandbox.init import measure_processes
from haloforge.judge.sandbox.scratch import list_descendants
from haloforge.judge.verifiers.projects.tree import Tree, write_file

HOME = "{home}"
"""The placeholder in commands and variables for the sandbox's folder, whose path depends on the level."""
# Files in HOME: two pipes to and from the test server, the job of its next fork, and that fork's events.
CONTROL = ".control"
STATUS = ".status"
JOB = ".job"
EVENTS = ".events"
OUTPUT = ".output"
MOST_OUTPUT_BYTES = 8 << 20
MOST_EVENT_BYTES = 256 << 20
LOOK_EVERY_S = 0.02
BUSY_FACTOR = 20
"""A job that waits for a busy CPU is ended after this multiple of its time limit."""
TIMEOUT = "timeout"
MEMORY = "memory"

Files = dict[str, tuple[int, bytes]]
"""Path in the sandbox's folder → mode, and the content or a link's target."""
Reply = dict[str, Any]


class WorkspaceServer:
    def __init__(self, level: str, memory_bytes: int, unwatched: list[str]) -> None:
        self._home = os.getcwd()
        self._level = level
        self._memory_bytes = memory_bytes
        own = [f"{self._home}/{name}" for name in (CONTROL, STATUS, *unwatched)]
        self._tree = Tree([self._home, os.environ["TMPDIR"]], own)
        self._server: set[int] = set()
        """The processes that stay between jobs."""
        self._control = self._status = self._server_pid = -1

    def write(self, files: Files, keep: bool = False) -> Reply:
        """Write files. With `keep`, they become part of the snapshot that `restore` returns to."""
        for name, (mode, content) in files.items():
            path = f"{self._home}/{name}"
            if stat.S_ISLNK(mode):
                os.makedirs(os.path.dirname(path), exist_ok=True)
                os.symlink(content, path)
            else:
                write_file(path, content, stat.S_IMODE(mode))
        if keep:
            self._tree.remember()
        return {"home": self._home}

    def run(self, command: list[str], folder: str, env: dict[str, str], limit_s: float, read: list[str]) -> Reply:
        """Run a command to its end. The files in `read` are returned in the reply, and deleted."""
        process = self._start(command, folder, env)
        handle = kernel.pidfd_open(process.pid)
        began = time.monotonic()
        spent = os.times()
        ending, _ = self._watch(handle, process.pid, limit_s, limit_s)
        os.close(handle)
        process.kill()
        code = process.wait()
        self._end_strays()
        cpu_s = sum(os.times()[2:4]) - sum(spent[2:4])
        texts = [self._take(self._expand(name)) for name in read]
        reply = {"code": code, "ending": ending, "output": self._take(OUTPUT, MOST_OUTPUT_BYTES), "texts": texts}
        return reply | {"cpu_s": cpu_s, "wall_s": time.monotonic() - began}

    def read(self, name: str) -> Reply:
        with open(self._expand(name), "rb") as file:
            return {"content": base64.b64encode(file.read()).decode()}

    def restore(self) -> Reply:
        """Restore the snapshot. If that fails, the job's result stands, and the sandbox must not be used again."""
        try:
            self._tree.restore()
        except OSError:
            return {"spoiled": True}
        return {}

    def serve(self, command: list[str], folder: str, env: dict[str, str], limit_s: float) -> Reply:
        """Start a test server (languages/python/project/inside, node/warm.js); wait until it is ready or has ended."""
        for name in (CONTROL, STATUS):
            os.mkfifo(name)
        self._control = os.open(CONTROL, os.O_RDWR)
        self._status = os.open(STATUS, os.O_RDWR)
        process = self._start(command, folder, env)
        handle = kernel.pidfd_open(process.pid)
        ending, cpu_s = self._watch(self._status, process.pid, limit_s, limit_s, or_end=handle)
        os.close(handle)
        for name in (CONTROL, STATUS):
            os.unlink(name)
        is_ready = bool(self._hear(0))
        if is_ready:
            self._server = self._list_others() | {process.pid}
            self._server_pid = process.pid
        else:
            process.kill()
            process.wait()
            self._end_strays()
        reply = {"ready": is_ready, "code": process.returncode, "ending": ending, "cpu_s": cpu_s}
        reply |= {"output": self._take(OUTPUT, MOST_OUTPUT_BYTES), "events": self._take(EVENTS)}
        self._tree.remember(may_be_open=True) if is_ready else self._tree.restore()
        return reply

    def ask(self, job: bytes, files: Files, limit_s: float, total_s: float, in_server: bool) -> Reply:
        """Have a fork of the server do a job, with these files in place.

        Args: limit_s: from one event to the next. in_server: the server does it itself, and what it changes stays.
        """
        self.write({**files, JOB: (0o644, job)})
        os.write(self._control, b"s" if in_server else b"f")
        pid = int(self._hear(10 * BUSY_FACTOR))
        ending, cpu_s = self._watch(self._status, pid, limit_s, total_s)
        if ending:
            os.kill(pid, signal.SIGKILL)
        status, _, used = self._hear(10).partition(" ")
        reply = {"status": int(status), "ending": ending, "cpu_s": max(cpu_s, float(used))}
        if not in_server:
            self._end_strays()
        reply["events"] = self._take(EVENTS)
        if in_server:
            self._tree.remember(may_be_open=True)
        return reply | ({} if in_server else self.restore())

    def rerun(self, job: str, limit_s: float, read: list[str]) -> Reply:
        """Run a job in a server that cannot fork. Its processes stay if it is `ready` again, and are killed if not."""
        self.write({JOB: (0o644, self._expand(job).encode())})
        pid = self._server_pid
        handle = kernel.pidfd_open(self._server_pid)
        before_s = measure_processes([*self._list_others()], {})[0]
        os.write(self._control, b"s")
        ending, cpu_s = self._watch(self._status, pid, limit_s, limit_s, or_end=handle, cpu_s=before_s)
        os.close(handle)
        if not (is_ready := bool(self._hear(0))):
            self._server = set()
            self._end_strays()
            os.close(self._control)
            os.close(self._status)
        texts = [self._take(self._expand(name)) for name in read]
        return {"ready": is_ready, "ending": ending, "output": "", "texts": texts, "cpu_s": cpu_s - before_s}

    def _expand(self, text: str) -> str:
        return text.replace(HOME, self._home)

    def _start(self, command: list[str], folder: str, env: dict[str, str]) -> subprocess.Popen[bytes]:
        variables = {**os.environ, **{name: self._expand(value) for name, value in env.items()}}
        with open(OUTPUT, "wb") as output:
            # The shell looks for the program, and says in the usual words that there is none.
            return subprocess.Popen(
                ["/bin/sh", "-c", 'exec "$@"', "sh", *map(self._expand, command)],
                cwd=folder,
                env=variables,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )

    def _watch(
        self, done: int, pid: int, limit_s: float, total_s: float, or_end: int = -1, cpu_s: float = 0.0
    ) -> tuple[str, float]:
        """Wait until `done` can be read. Returns why the job must be ended, or "", and its CPU seconds so far.

        Time counts while the job computes or sleeps, not while it waits for a processor. `cpu_s` does not count: its
        processes had used that before.
        """
        seen: dict[int, int] = {}
        watched = [fd for fd in (done, or_end) if fd >= 0]
        counted_s = reported_s = 0.0
        reported = 0
        looked = began = time.monotonic()
        while not select.select(watched, [], [], LOOK_EVERY_S)[0]:
            now_cpu_s, resident, is_busy = measure_processes([*(self._list_others() - self._server | {pid})], seen)
            now = time.monotonic()
            counted_s += max(0.0, now_cpu_s - cpu_s) if is_busy else now - looked
            cpu_s = max(cpu_s, now_cpu_s)
            looked = now
            with contextlib.suppress(OSError):
                if reported < (size := os.stat(EVENTS).st_size):
                    reported = size
                    reported_s = counted_s
            if resident > self._memory_bytes:
                return MEMORY, cpu_s
            if counted_s > min(reported_s + limit_s, total_s) or now - began > BUSY_FACTOR * total_s:
                return TIMEOUT, cpu_s
        return "", cpu_s

    def _hear(self, wait_s: float) -> str:
        """Return the test server's next line, or "" if it sends none."""
        line = b""
        while not line.endswith(b"\n") and select.select([self._status], [], [], wait_s)[0]:
            line += os.read(self._status, 1)
        return line.decode()

    def _list_others(self) -> set[int]:
        if self._level == protocol.NS:
            return {int(name) for name in os.listdir("/proc") if name.isdigit()} - {1, os.getpid()}
        return set(list_descendants(os.getpid()))

    def _end_strays(self) -> None:
        """Kill what a job has left behind; it has become this process's."""
        for _ in range(200):
            if not (strays := self._list_others() - self._server):
                return
            for pid in strays:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            for pid in strays:
                with contextlib.suppress(ChildProcessError):
                    os.waitpid(pid, 0)
        raise OSError("processes of a job do not end")

    def _take(self, name: str, most: int = MOST_EVENT_BYTES) -> str:
        """Delete a file and return its last `most` bytes as text, or "" if it does not exist."""
        try:
            with open(os.open(name, os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW), "rb") as file:
                file.seek(max(0, os.fstat(file.fileno()).st_size - most))
                os.unlink(name)
                return file.read().decode("utf-8", "replace")
        except OSError:
            return ""


def main(argument: bytes) -> None:
    kernel.prctl(kernel.PR_SET_DUMPABLE, 0)
    kernel.prctl(kernel.PR_SET_CHILD_SUBREAPER, 1)
    server = WorkspaceServer(*json.loads(argument))
    channel = socket.socket(fileno=protocol.CHANNEL_FD)
    while request := protocol.read_message(channel)[0]:
        reply = json.dumps(getattr(server, request[0])(*request[1:])).encode()
        channel.sendall(len(reply).to_bytes(8, "big") + reply)
