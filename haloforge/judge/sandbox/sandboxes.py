"""The owner's side of a sandbox: it holds one sample, and can do several runs.

Level "ns" provides: separate pid, mount and ipc namespaces, an isolated network, read-only toolchain folders, /work and
/tmp of capped size, no home directory, none of the host's environment variables, seccomp, and the `Limits`. As root,
the sample gets a user id that nothing else on the machine uses (user_ids.py); otherwise it gets a user namespace. There
is no defence against kernel exploits. docs/concepts/sandbox.md lists what the weaker levels lack.
"""

from __future__ import annotations

import contextlib
import os
import socket
import time
from collections.abc import Mapping, Sequence
from weakref import WeakSet

from haloforge.core.errors import SandboxFault
from haloforge.judge.sandbox import kernel, protocol, zygotes
from haloforge.judge.sandbox.calls import SCRIPT
from haloforge.judge.sandbox.flavours import Flavour
from haloforge.judge.sandbox.limits import VIOLATION, WALL_LIMIT, Limits, Outcome, Surroundings, list_rlimits
from haloforge.judge.sandbox.protocol import BY_US, ENDINGS, NS, REPORT_FORMAT, UP, pack_message
from haloforge.judge.sandbox.stopwatch import UNMETERED_FACTOR
from haloforge.judge.sandbox.waiting import MAX_SLOWDOWN, raise_if_crowded, wait_for_reply, wait_unless_idle

GRACE_S = 30.0
"""Extra seconds to wait for process 1, which needs a CPU too."""
BYTES_PER_INODE = 8192
MIN_INODES = 4096
_STREAMS = (("stdin", os.O_RDONLY), ("stdout", os.O_WRONLY), ("stderr", os.O_WRONLY))


class Sandbox:
    """One sample's sandbox; a context manager."""

    def __init__(
        self,
        files: Mapping[str, str | bytes],
        limits: Limits,
        level: str,
        mounts: Sequence[str] = (),
        talks: bool = False,
        flavour: Flavour | None = None,
        surroundings: Surroundings | None = None,
    ) -> None:
        """Nothing starts before `with`.

        Args:
            talks: the sandbox is for `start` and `ask` instead of `run`.

        Raises:
            ValueError: a file name leaves the sandbox's folder, or a mount would cover one of its own folders.
        """
        self._files: list[tuple[bytes, bytes]] = []
        for name, text in files.items():
            leaves_folder = name.startswith("/") or ".." in name.split("/")
            if not name or leaves_folder or "\0" in name:
                raise ValueError(f"{name!r} is not a path inside the sandbox")
            content = text.encode("utf-8", "surrogatepass") if isinstance(text, str) else text
            self._files.append((os.fsencode(name), content))

        for path in mounts:
            is_reserved = path in ("/", "/work", "/tmp") or path.startswith(("/proc", "/dev"))
            if is_reserved or not path.startswith("/") or os.path.normpath(path) != path:
                raise ValueError(
                    f"{path!r} cannot be shown in a sandbox: give an absolute path, not the sandbox's own folders"
                )

        self._limits = limits
        self.level = level
        self._mounts = tuple(mounts)
        self._zygote: zygotes.Zygote | None = None
        self._control: socket.socket | None = None
        self._talks = talks
        self._flavour = flavour
        self._surroundings = surroundings
        self._channel: socket.socket | None = None
        self._fds: list[int] = []
        self._argument = -1
        self._current_run: tuple[float, Limits] | None = None
        """(start time, limits) of the current run; None if nothing runs."""
        self.empty = False
        """Whether the last run ended by itself and left no file in the sandbox."""
        self._pid = 0
        self._current_rlimits: list[tuple[int, int]] = []
        """The limits that are currently set on the sandbox's process 1."""

    def __enter__(self) -> Sandbox:
        _open.add(self)
        try:
            self._start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def run(self, argv: Sequence[str], stdin: bytes = b"", limits: Limits | None = None) -> Outcome:
        """Run `argv` and wait for it to end. `argv[0]` is a path, absolute or relative to the sandbox's folder.

        Processes that it leaves behind are killed; its files stay for the next run. If a run kills its sandbox, it and
        all later runs end with `violation`. If `argv[0]` cannot be started, the exit code is 127, and stderr says why.

        Raises:
            SandboxFault: the machine failed: it is out of disk, memory, processes or CPUs, or the zygote was killed.
        """
        self._begin([os.fsencode(word) for word in argv], stdin, b"", limits, None)
        return self.finish()

    def call(
        self,
        entry: str,
        argument: bytes = b"",
        limits: Limits | None = None,
        *,
        stdin: bytes = b"",
        channel: socket.socket | None = None,
    ) -> Outcome:
        """Like `run`, but call `entry`, a "module:function" in one of the flavour's modules, with `argument`.

        The function runs in its own process, in the sandbox's folder, as if in a freshly started Python. An exception
        gives a traceback on stderr and exit code 1.

        Args:
            channel: one end of a connected socket pair, which becomes the call's descriptor 3. It is closed in this
                process, so the other end sees EOF when the call has ended.

        Raises:
            ValueError: the sandbox's flavour does not hold that module.
            SandboxFault: our side failed.
        """
        self.begin(entry, argument, limits, stdin=stdin, channel=channel)
        return self.finish()

    def begin(
        self,
        entry: str,
        argument: bytes = b"",
        limits: Limits | None = None,
        *,
        stdin: bytes = b"",
        channel: socket.socket | None = None,
    ) -> None:
        """Start a call without waiting, so that another sandbox can be called before `finish`."""
        module, _, function = entry.partition(":")
        if self._flavour is None or module not in (SCRIPT, *self._flavour.modules) or not function:
            preloaded = ", ".join((SCRIPT, *self._flavour.modules)) if self._flavour else "none, without flavour="
            raise ValueError(
                f"{entry!r} cannot be called: expected module:function of what this sandbox holds ({preloaded})"
            )
        with channel or contextlib.nullcontext():
            self._begin(entry, stdin, argument, limits, channel)

    def _begin(
        self,
        command: list[bytes] | str,
        stdin: bytes,
        argument: bytes,
        limits: Limits | None,
        channel: socket.socket | None,
    ) -> None:
        assert self._zygote is not None, "a run outside of `with`"
        assert self._current_run is None, "a run before the last one was finished"
        limits = limits or self._limits
        start = time.monotonic()
        if self._control is not None:
            try:
                for fd in self._fds[1:]:
                    os.ftruncate(fd, 0)
                _overwrite(self._fds[0], stdin)
                if self._argument >= 0:
                    _overwrite(self._argument, argument)
            except OSError as e:
                raise SandboxFault(f"cannot pass {len(stdin) + len(argument)} bytes of input to a sandbox: {e}") from e
            with contextlib.suppress(OSError):  # the sandbox has died, which `finish` will report
                self._send(command, limits, channel)
        self._current_run = (start, limits)

    def finish(self) -> Outcome:
        """Wait for the end of what `begin` started."""
        assert self._current_run is not None, "finish() without begin()"
        assert self._zygote is not None, "finish() outside of `with`"
        start, limits = self._current_run
        self._current_run = None
        self.empty = False
        if self._control is None:
            return self._lost(VIOLATION, 0.0)

        try:
            self._control.settimeout(_compute_longest_wait_s(limits))
            report = _receive(self._control, REPORT_FORMAT.size)
        except TimeoutError:
            outcome = self._lost(WALL_LIMIT, time.monotonic() - start)
            raise_if_crowded(outcome.wall_s)
            return outcome
        except OSError:
            report = b""
        if len(report) < REPORT_FORMAT.size:
            return self._lost(VIOLATION, time.monotonic() - start)

        code, signal, cpu_s, peak_bytes, wall_s, ending, has_files = REPORT_FORMAT.unpack(report)
        self.empty = not has_files and not ending
        stdout, stderr = (protocol.read_whole_file(fd, limits.output_bytes) for fd in self._fds[1:])
        if ending == BY_US:
            raise SandboxFault(f"a run could not be started: {stderr[-200:].decode(errors='replace').strip()}")
        return Outcome(
            exit_code=None if signal else code,
            signal=signal or None,
            stdout=stdout,
            stderr=stderr,
            cpu_s=cpu_s,
            wall_s=wall_s,
            peak_bytes=peak_bytes,
            ended_by=ENDINGS[ending],
            level=self.level,
        )

    def finish_with(self, partner: Sandbox, idle_s: float, longest_s: float) -> tuple[Outcome, Outcome]:
        """Wait for the runs of two sandboxes that take turns, and return this one's outcome and the partner's.

        Each sleeps while the other works or waits for a CPU, so only the time in which both sleep counts towards
        `idle_s`. `longest_s` is the longest wait on a crowded machine; the runs' own `wall_s` must be longer still.
        """
        outcomes = []
        is_idle = False
        for box in (self, partner):
            assert box._current_run is not None, "finish_with() without begin()"
            start, _ = box._current_run
            if box._control is not None and not is_idle:
                is_idle = not wait_unless_idle(box._control.fileno(), (self._pid, partner._pid), idle_s, longest_s)

            if is_idle:
                box._current_run = None
                box.empty = False
                outcomes.append(box._lost(WALL_LIMIT, time.monotonic() - start))
            else:
                outcomes.append(box.finish())
        return outcomes[0], outcomes[1]

    def start(self, argv: Sequence[str], limits: Limits) -> None:
        """Start a command that answers `ask` until the sandbox is closed. Its stdin and stdout are one socket."""
        assert self._control is not None, "start() outside of `with`"
        try:
            self._send([os.fsencode(word) for word in argv], limits)
        except OSError as e:
            raise SandboxFault(f"a command could not be started: {e}") from e

    def ask(self, message: bytes, wall_s: float, most: int) -> bytes:
        """Send a message to the started command and return its reply. Both have a four-byte big-endian length prefix.

        Raises:
            SandboxFault: no answer of at most `most` bytes within `wall_s` seconds (see `wait_for_reply`), or the
                command has ended.
        """
        assert self._channel is not None, "ask() without start()"
        assert self._control is not None
        try:
            self._channel.settimeout(wall_s + GRACE_S)
            self._channel.sendall(len(message).to_bytes(4, "big") + message)
            ready = self.wait_for_reply([self._channel.fileno(), self._control.fileno()], wall_s)
            if self._channel.fileno() not in ready:
                raise SandboxFault(
                    "a command in the sandbox has ended" if ready else f"a command did not answer within {wall_s:g} s"
                )
            length = int.from_bytes(_receive(self._channel, 4), "big")
            answer = _receive(self._channel, length) if length <= most else b""
        except OSError as e:
            raise SandboxFault(f"a command did not answer: {e}") from e
        if not length or len(answer) < length:
            raise SandboxFault("a command in the sandbox ended in the middle of an answer, or answered too much")
        return answer

    def wait_for_reply(self, fds: Sequence[int], limit_s: float) -> list[int]:
        """Return the readable ones of `fds`, or none once this sandbox has computed or slept for `limit_s`.

        Raises:
            SandboxFault: the machine is too crowded for that.
        """
        return wait_for_reply(fds, self._pid, limit_s)

    @property
    def lives(self) -> bool:
        """Whether the sandbox can still be used. It may have been killed between two runs."""
        return self._control is not None and self._zygote is not None and not self._zygote.answered()

    def close(self) -> None:
        """End everything in the sandbox and wait until it is gone. Safe to call twice."""
        zygote = self._zygote
        self._zygote = None

        if zygote is not None:
            if self._control is not None:
                self._hang_up()
                ended = zygote.sandbox_ended() if self._pid else False
            else:
                ended = self._pid > 0  # `_lost` has waited for it
            if ended:
                zygotes.return_zygote(zygote)
            else:
                zygote.end()

        self._hang_up()
        if self._channel is not None:
            self._channel.close()
            self._channel = None
        for fd in (*self._fds, self._argument):
            if fd >= 0:
                os.close(fd)
        self._fds = []
        self._argument = -1

    def leave_to_parent(self) -> None:
        """In a forked child, close the inherited descriptors, which would keep the parent's sandbox alive."""
        if self._zygote is not None:
            self._zygote.leave_to_parent()
            self._zygote = None
        self.close()

    def _start(self) -> None:
        zygote = self._zygote = zygotes.borrow_zygote(self.level, self._mounts, self._flavour, self._surroundings)
        inodes = max(MIN_INODES, self._limits.disk_bytes // BYTES_PER_INODE)
        # Create the descriptors for process 1, and have the zygote clone it.
        child_fds: list[int] = []
        try:
            self._control, child_end = socket.socketpair()
            child_fds.append(child_end.detach())
            if self._talks:
                self._channel, child_end = socket.socketpair()
                child_fds += [os.dup(child_end.fileno()), child_end.detach()]
            for name, flags in _STREAMS[2 if self._talks else 0 :]:
                self._fds.append(kernel.memfd_create(name))
                # Reopened, so that the sample has its own offset, and can only read stdin and only write its outputs.
                child_fds.append(os.open(f"/proc/self/fd/{self._fds[-1]}", flags | os.O_APPEND | os.O_CLOEXEC))
            if self._flavour:
                self._argument = kernel.memfd_create("argument")
                child_fds.append(os.open(f"/proc/self/fd/{self._argument}", os.O_RDONLY | os.O_CLOEXEC))
            pid = zygote.request(self._limits.disk_bytes, inodes, child_fds)
        except OSError as e:
            raise SandboxFault(f"cannot start a sandbox: {e}") from e
        finally:
            for fd in child_fds:
                os.close(fd)
        self._pid = pid

        # Send the files, and wait until the sandbox is set up.
        try:
            self._control.settimeout(zygotes.START_TIMEOUT_S)
            file_list = pack_message(tuple((name, len(content)) for name, content in self._files))
            with contextlib.suppress(BrokenPipeError, ConnectionResetError):  # it has failed; its reply says why
                self._control.sendall(file_list + b"".join(content for _, content in self._files))
            answer = self._control.recv(4096)
        except OSError as e:
            answer = str(e).encode()
        if answer != UP:
            reason = answer.decode(errors="replace") or "it ended at once"
            raise SandboxFault(f"a sandbox of level {self.level} did not start: {reason}")

    def _send(self, command: list[bytes] | str, limits: Limits, channel: socket.socket | None = None) -> None:
        assert self._control is not None
        rlimits = self._limit(limits)
        watched_limits = (limits.cpu_s, limits.wall_s, limits.memory_bytes, limits.output_bytes)
        self._control.settimeout(_compute_longest_wait_s(limits))
        message = pack_message((command, watched_limits, rlimits))
        if channel is not None:
            message = message[socket.send_fds(self._control, [message], [channel.fileno()]) :]
        self._control.sendall(message)

    def _limit(self, limits: Limits) -> list[tuple[int, int]]:
        """Return the rlimits of the next run, and apply them now if the zygote is the one to set them."""
        assert self._zygote is not None
        is_root = os.geteuid() == 0
        helpers = 2  # process 1 and the zygote
        if self.level != NS:
            helpers = 1 if is_root else _count_user_tasks()
        rlimits = list_rlimits(limits, helpers)
        if self._zygote.sets_limits and rlimits != self._current_rlimits:
            self._zygote.limit(rlimits)
            self._current_rlimits = rlimits
        return rlimits

    def _lost(self, ended_by: str, wall_s: float) -> Outcome:
        """Return the outcome of a run whose sandbox died or hangs. Raises SandboxFault if the zygote died too."""
        assert self._zygote is not None
        if self._control is not None:
            self._hang_up()
            if not self._zygote.sandbox_ended(kill=True):
                self._pid = 0
                raise SandboxFault("the sandbox's parent process (zygote) died while a sandbox was in use")
        elif not self._pid:
            raise SandboxFault("the sandbox's parent process (zygote) died while this sandbox was in use")
        return Outcome(None, None, b"", b"", 0.0, wall_s, 0, ended_by, self.level)

    def _hang_up(self) -> None:
        if self._control is not None:
            self._control.close()
            self._control = None


_open: WeakSet[Sandbox] = WeakSet()


def _after_fork() -> None:
    for sandbox in [*_open]:
        sandbox.leave_to_parent()
    _open.clear()


os.register_at_fork(after_in_child=_after_fork)


def _compute_longest_wait_s(limits: Limits) -> float:
    """Return how long to wait for a run's report. Process 1 ends every run sooner that gets its share of a CPU."""
    return MAX_SLOWDOWN * limits.cpu_s + UNMETERED_FACTOR * limits.wall_s + GRACE_S


def _count_user_tasks() -> int:
    """Count the processes and threads that count against this user's RLIMIT_NPROC."""
    own_uid = os.geteuid()
    count = 0
    for name in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError, IndexError):
            if os.stat(f"/proc/{name}").st_uid == own_uid:
                with open(f"/proc/{name}/stat", "rb") as f:
                    count += int(f.read().rpartition(b") ")[2].split()[17])  # its number of threads
    return count


def _receive(sock: socket.socket, count: int) -> bytes:
    """Read `count` bytes, or fewer at end of file."""
    data = b""
    while len(data) < count:
        part = sock.recv(count - len(data))
        if not part:
            break
        data += part
    return data


def _overwrite(fd: int, data: bytes) -> None:
    os.ftruncate(fd, 0)
    os.lseek(fd, 0, os.SEEK_SET)
    protocol.send_message(fd, memoryview(data))
