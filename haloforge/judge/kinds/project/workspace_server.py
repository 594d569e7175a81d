"""The server inside a workspace: it runs jobs for the `Workspace` client under limits, and rolls back their writes.

It lives in one sandbox for many verdicts. The tests run under its user id, but cannot read its memory, which holds the
project's original source. If they stop or kill the server, the client notices and starts another sandbox.

A request is a method's name and its arguments. Replies are JSON rather than pickles, because untrusted code runs in the
same sandbox.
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

from haloforge.judge.kinds.project.tree import Tree, write_file
from haloforge.judge.sandbox import kernel, protocol
from haloforge.judge.sandbox.scratch import list_descendants
from haloforge.judge.sandbox.stopwatch import Stopwatch, measure_processes

HOME = "{home}"
"""A placeholder in commands and variables for the sandbox's folder, whose path depends on the isolation level."""
# Files in HOME: two pipes to and from the test server, the job of its next fork, and that fork's events.
CONTROL = ".control"
STATUS = ".status"
JOB = ".job"
EVENTS = ".events"
OUTPUT = ".output"
MAX_OUTPUT_BYTES = 8 << 20
MAX_EVENT_BYTES = 256 << 20
POLL_INTERVAL_S = 0.02
_TEST_SERVER_REPLY_S = 200.0
"""Wall-clock seconds for the test server to fork, or to reap a fork. Either takes milliseconds of CPU time."""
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
        excluded = [f"{self._home}/{name}" for name in (CONTROL, STATUS, *unwatched)]
        self._tree = Tree([self._home, os.environ["TMPDIR"]], excluded)
        self._server: set[int] = set()
        """The pids of the test server, which stay alive between jobs."""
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
        pidfd = kernel.pidfd_open(process.pid)
        start_time = time.monotonic()
        times_before = os.times()
        ending, _ = self._watch(pidfd, process.pid, limit_s, limit_s)

        os.close(pidfd)
        process.kill()
        code = process.wait()
        self._kill_orphans()

        # Items 2 and 3 of os.times() are the user and system time of finished children.
        cpu_s = sum(os.times()[2:4]) - sum(times_before[2:4])
        texts = [self._take(self._expand(name)) for name in read]
        reply = {"code": code, "ending": ending, "output": self._take(OUTPUT, MAX_OUTPUT_BYTES), "texts": texts}
        return reply | {"cpu_s": cpu_s, "wall_s": time.monotonic() - start_time}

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
        pidfd = kernel.pidfd_open(process.pid)
        ending, cpu_s = self._watch(self._status, process.pid, limit_s, limit_s, or_end=pidfd)
        os.close(pidfd)
        for name in (CONTROL, STATUS):
            os.unlink(name)

        is_ready = bool(self._hear(0))
        if is_ready:
            self._server = self._list_other_pids() | {process.pid}
            self._server_pid = process.pid
        else:
            process.kill()
            process.wait()
            self._kill_orphans()

        reply = {"ready": is_ready, "code": process.returncode, "ending": ending, "cpu_s": cpu_s}
        reply |= {"output": self._take(OUTPUT, MAX_OUTPUT_BYTES), "events": self._take(EVENTS)}
        self._tree.remember(may_be_open=True) if is_ready else self._tree.restore()
        return reply

    def ask(self, job: bytes, files: Files, limit_s: float, total_s: float, in_server: bool) -> Reply:
        """Have a fork of the test server do a job, with these files in place.

        Args:
            limit_s: the time limit from one event to the next.
            total_s: the time limit of the whole job.
            in_server: the server does the job itself instead of forking, and its changes are kept.
        """
        self.write({**files, JOB: (0o644, job)})
        os.write(self._control, b"s" if in_server else b"f")  # s: in the server, f: in a fork
        pid = int(self._hear(_TEST_SERVER_REPLY_S))

        ending, cpu_s = self._watch(self._status, pid, limit_s, total_s)
        if ending:
            os.kill(pid, signal.SIGKILL)
        status, _, reported_cpu_s = self._hear(_TEST_SERVER_REPLY_S).partition(" ")
        reply = {"status": int(status), "ending": ending, "cpu_s": max(cpu_s, float(reported_cpu_s))}

        if not in_server:
            self._kill_orphans()
        reply["events"] = self._take(EVENTS)
        if in_server:
            self._tree.remember(may_be_open=True)
        return reply | ({} if in_server else self.restore())

    def rerun(self, job: str, limit_s: float, read: list[str]) -> Reply:
        """Run a job in a server that cannot fork. Its processes stay if it is `ready` again, and are killed if not."""
        self.write({JOB: (0o644, self._expand(job).encode())})
        pid = self._server_pid
        pidfd = kernel.pidfd_open(self._server_pid)
        before_s = measure_processes([*self._list_other_pids()], {})[0]

        os.write(self._control, b"s")
        ending, cpu_s = self._watch(self._status, pid, limit_s, limit_s, or_end=pidfd, cpu_before_s=before_s)
        os.close(pidfd)

        if not (is_ready := bool(self._hear(0))):
            self._server = set()
            self._kill_orphans()
            os.close(self._control)
            os.close(self._status)

        texts = [self._take(self._expand(name)) for name in read]
        return {"ready": is_ready, "ending": ending, "output": "", "texts": texts, "cpu_s": cpu_s}

    def _expand(self, text: str) -> str:
        return text.replace(HOME, self._home)

    def _start(self, command: list[str], folder: str, env: dict[str, str]) -> subprocess.Popen[bytes]:
        variables = {**os.environ, **{name: self._expand(value) for name, value in env.items()}}
        with open(OUTPUT, "wb") as output:
            # Through the shell, a missing program gives the usual "not found" message instead of an exception.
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
        self, done: int, pid: int, limit_s: float, total_s: float, or_end: int = -1, cpu_before_s: float = 0.0
    ) -> tuple[str, float]:
        """Wait until the job ends or exceeds a limit. Return TIMEOUT, MEMORY or "", and its CPU seconds.

        Time is charged while the job computes or sleeps, but not while it waits for a CPU.

        Args:
            done, or_end: file descriptors. The job has ended when either is readable.
            limit_s: the time limit since the last event was written.
            total_s: the time limit of the whole job.
            cpu_before_s: CPU time that the processes used before the job, which is not charged.
        """
        stopwatch = Stopwatch(POLL_INTERVAL_S, cpu_before_s)
        end_fds = [fd for fd in (done, or_end) if fd >= 0]
        last_event_s = 0.0
        events_size = 0

        while not select.select(end_fds, [], [], POLL_INTERVAL_S)[0]:
            stopwatch.look([*(self._list_other_pids() - self._server | {pid})])

            # A new event restarts `limit_s`.
            with contextlib.suppress(OSError):
                if events_size < (size := os.stat(EVENTS).st_size):
                    events_size = size
                    last_event_s = stopwatch.used_s

            if stopwatch.resident_bytes > self._memory_bytes:
                return MEMORY, stopwatch.cpu_s
            if stopwatch.used_s > min(last_event_s + limit_s, total_s):
                return TIMEOUT, stopwatch.cpu_s
        return "", stopwatch.cpu_s

    def _hear(self, wait_s: float) -> str:
        """Return the test server's next line, or "" if it sends none."""
        line = b""
        while not line.endswith(b"\n") and select.select([self._status], [], [], wait_s)[0]:
            line += os.read(self._status, 1)
        return line.decode()

    def _list_other_pids(self) -> set[int]:
        if self._level == protocol.NS:
            pids = {int(name) for name in os.listdir("/proc") if name.isdigit()}
            return pids - {1, os.getpid()}
        return set(list_descendants(os.getpid()))

    def _kill_orphans(self) -> None:
        """Kill the processes that a job left behind. They are reparented to this process, the subreaper."""
        for _ in range(200):
            if not (orphans := self._list_other_pids() - self._server):
                return
            for pid in orphans:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            for pid in orphans:
                with contextlib.suppress(ChildProcessError):
                    os.waitpid(pid, 0)
        raise OSError("processes of a job do not end")

    def _take(self, name: str, max_bytes: int = MAX_EVENT_BYTES) -> str:
        """Delete a file and return its last `max_bytes` as text, or "" if it does not exist."""
        try:
            with open(os.open(name, os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW), "rb") as file:
                file.seek(max(0, os.fstat(file.fileno()).st_size - max_bytes))
                os.unlink(name)
                return file.read().decode("utf-8", "replace")
        except OSError:
            return ""


def main(argument: bytes) -> None:
    kernel.prctl(kernel.PR_SET_DUMPABLE, 0)  # the tests must not read this process's memory
    kernel.prctl(kernel.PR_SET_CHILD_SUBREAPER, 1)  # orphans of jobs become our children

    server = WorkspaceServer(*json.loads(argument))
    channel = socket.socket(fileno=protocol.CHANNEL_FD)
    while request := protocol.read_message(channel)[0]:
        reply = json.dumps(getattr(server, request[0])(*request[1:])).encode()
        channel.sendall(len(reply).to_bytes(8, "big") + reply)
