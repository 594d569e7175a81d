"""Process 1 of a sandbox: drops its privileges, writes the files, runs one command at a time and reports each outcome.

It is a clone of the zygote. The sample has the same user id, but none of this process's descriptors, and cannot trace,
read or write it, because it is non-dumpable. A call's memory is a copy of this process's, so inputs and arguments never
pass through here, and the buffer for the files' contents is zeroed after use.

With namespaces, this process dies with its zygote, which kills the whole sandbox. Without them, Landlock shields it
from the sample's signals, and it kills the sample's processes before it exits.

Runs are started by posix_spawn, because forking Python costs 0.45 ms more. posix_spawn cannot set limits in the child.
So the zygote, whose real user id is the sandbox's, sets soft limits on this process from outside, and the runs inherit
them. seccomp refuses setrlimit and prlimit in the sandbox, so a program that lowers its own limits gets EPERM.
"""

from __future__ import annotations

import _socket
import errno
import os
import resource
import select
import time
from _signal import SIG_DFL, SIG_IGN, SIGINT, SIGKILL, SIGPIPE, SIGXCPU, SIGXFSZ, signal

from haloforge.judge.sandbox import calls, confine, kernel, roots, scratch
from haloforge.judge.sandbox import protocol as p
from haloforge.judge.sandbox.stopwatch import UNMETERED_FACTOR, Stopwatch, read_page

TYPE_CHECKING = False  # importing typing would make every clone larger
if TYPE_CHECKING:
    from typing import NoReturn

    Command = list[bytes] | str
    """A command line, or the "module:function" of a call."""

SIGSYS = 31
_IGNORED_SIGNALS = (SIGINT, SIGPIPE, SIGXCPU, SIGXFSZ)
_BUFFER_BYTES = 1 << 18
_MAX_PAUSE_S = 0.02
_O_CREATE = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW


class Template:
    """The settings that all sandboxes of a zygote share, computed once."""

    def __init__(self, level: str, folder: str, shown: tuple[str, ...], zygote: int, hidden: tuple[str, ...]) -> None:
        self.level = level
        self.folder = folder
        self.shown = roots.list_visible_paths(shown)
        self.hidden = hidden
        self.zygote = zygote
        """pidfd, readable when the zygote has ended."""
        self.root = os.geteuid() == 0
        self.filter = confine.choose_filter(level, self.root)
        self.spawn = level == p.NS and self.filter is not None
        """Whether to start runs with posix_spawn. It costs half as much as fork, but the zygote must set the limits."""
        self.work = f"{folder}/{scratch.WORK}"
        self.tmp = f"{folder}/{scratch.TMP}"
        self.env = {"PATH": "/usr/local/bin:/usr/bin:/bin", "HOME": self.work, "TMPDIR": self.tmp, "LANG": "C.UTF-8"}
        self.env["USER"] = "tester"  # there is no /etc/passwd, so without it `getpass.getuser` raises
        self.env["OMP_NUM_THREADS"] = str(roots.count_cores())  # for OpenMP and numpy, which ask the kernel
        self.env["PYTHON_CPU_COUNT"] = self.env["OMP_NUM_THREADS"]  # as do the pools of Python 3.13 and newer


class Init:
    """One sandbox, seen from its process 1."""

    def __init__(self, template: Template, wanted: tuple[int, int, int], fds: list[int]) -> None:
        self.template = template
        self.uid, self.disk_bytes, self.disk_inodes = wanted
        self.control, *self.fds = fds[:4]
        self.argument = fds[4] if len(fds) > 4 else -1
        self.channel = -1
        """The channel descriptor of the next call, or -1."""
        self.ruleset = -1

    def seal(self) -> None:
        """Set up the sandbox's file system, switch to its user id, and drop every privilege that is not needed."""
        template = self.template
        if template.level == p.NS:
            confine.mount_sandbox(self.uid, self.disk_bytes, self.disk_inodes, template.shown)
            confine.cover_paths(template.hidden)
        else:
            scratch.make_scratch(template.folder, self.uid)
            if template.level == p.LANDLOCK:
                self.ruleset = confine.create_file_ruleset(template.work, template.tmp, template.shown, template.hidden)
        os.chdir(template.work)

        with open("/proc/self/oom_score_adj", "w") as f:
            f.write("1000")  # if the machine runs out of memory, the sample is killed first
        if self.uid and template.root:
            os.setgroups([])
            os.setresgid(self.uid, self.uid, self.uid)
            os.setresuid(self.uid, self.uid, self.uid)
        kernel.drop_capabilities()
        for kind, cap in ((resource.RLIMIT_CORE, 0), (resource.RLIMIT_MSGQUEUE, 0), (resource.RLIMIT_MEMLOCK, 65536)):
            confine.lower_limit(kind, cap)

        if template.level == p.NS:
            kernel.prctl(kernel.PR_SET_PDEATHSIG, SIGKILL)
        else:
            kernel.prctl(kernel.PR_SET_CHILD_SUBREAPER, 1)
        kernel.prctl(kernel.PR_SET_DUMPABLE, 0)
        # The sample could send process 1 any signal that has a handler, so ignore these.
        for number in _IGNORED_SIGNALS:
            signal(number, SIG_IGN)
        kernel.prctl(kernel.PR_SET_NO_NEW_PRIVS, 1)
        if template.level == p.LANDLOCK:
            confine.scope_signals()
        if template.spawn and template.filter:
            kernel.install_filter(template.filter)

    def start(self, command: Command, limits: list[tuple[int, int]]) -> int:
        """Start the program or the call; returns its pid. Raises OSError where it cannot be started."""
        if self.template.spawn and not isinstance(command, str):
            return kernel.spawn(command, self.template.env, self.fds, _IGNORED_SIGNALS)
        try:
            pid = os.fork()
            if pid == 0:
                self.become(command, limits)
        finally:
            if self.channel >= 0:
                os.close(self.channel)  # so that the other end sees EOF when the call ends, or if it never started
                self.channel = -1
        return pid

    def become(self, command: Command, limits: list[tuple[int, int]]) -> NoReturn:
        """In the forked child, set up descriptors, limits, Landlock and seccomp, then exec or call."""
        try:
            os.setsid()
            for target, fd in enumerate(self.fds):
                os.dup2(fd, target, True)

            if self.template.level != p.NS and not isinstance(command, str):
                confine.make_executable(command[0])  # must come before the filter, which blocks chmod
            if not self.template.spawn:
                for kind, cap in limits:
                    confine.lower_limit(kind, cap)
                if self.ruleset >= 0:
                    confine.show_own_proc(self.ruleset)
                    kernel.restrict_self(self.ruleset)
                if self.template.filter:
                    kernel.install_filter(self.template.filter)

            if isinstance(command, str):
                self.call(command)
            for number in _IGNORED_SIGNALS:
                signal(number, SIG_DFL)
            os.execve(command[0], command, self.template.env)
        except BaseException as e:
            self.cannot_run(command, e)
        finally:
            os._exit(127)

    def call(self, entry: str) -> NoReturn:
        """Run a call in this process, after dropping the state that an exec would have dropped."""
        function = calls.find_function(entry)
        argument = p.read_whole_file(self.argument)
        if self.channel >= 0 and self.channel != p.CHANNEL_FD:
            os.dup2(self.channel, p.CHANNEL_FD, False)
        kernel.close_from(p.CHANNEL_FD + (self.channel >= 0))
        kernel.prctl(kernel.PR_SET_DUMPABLE, 1)
        calls.run_call(function, argument, self.template.work)

    def cannot_run(self, command: Command, error: BaseException) -> None:
        name = command.encode() if isinstance(command, str) else command[0]
        reason = error.strerror if isinstance(error, OSError) else str(error)
        os.write(self.fds[2], b"box: cannot run %s: %s\n" % (name, str(reason).encode()))

    def list_sample_pids(self) -> list[int]:
        """Return the pids of the sample's processes."""
        own_pid = os.getpid()
        if self.template.level != p.NS:
            return scratch.list_descendants(own_pid)
        return [int(name) for name in os.listdir("/proc") if name.isdigit() and int(name) != own_pid]

    def end_all(self) -> None:
        """Kill whatever the run left behind and reap it."""
        if self.template.level == p.RLIMITS:
            scratch.end_children()
            return
        while True:
            try:  # noqa: SIM105
                # kill(-1) reaches only this sandbox: the pid namespace or Landlock's scope shields all else.
                os.kill(-1, SIGKILL)
            except ProcessLookupError:
                pass
            try:
                while True:
                    os.waitpid(-1, 0)
            except ChildProcessError:
                return

    def report(self, command: Command, limits: tuple[float, float, int, int], rlimits: list[tuple[int, int]]) -> bytes:
        """Return the report of `run`, or one marked BY_US if it raises an exception."""
        try:
            return self.run(command, limits, rlimits)
        except Exception as e:
            self.end_all()
            self.cannot_run(command, e)
            return p.REPORT_FORMAT.pack(127, 0, 0.0, 0, 0.0, p.BY_US, True)

    def run(self, command: Command, limits: tuple[float, float, int, int], rlimits: list[tuple[int, int]]) -> bytes:
        """Run one command or call to its end, and return a report in REPORT_FORMAT.

        Args:
            limits: CPU seconds, wall seconds, memory bytes and output bytes.
        """
        cpu_limit, _, memory_limit, output_limit = limits
        try:  # noqa: SIM105
            os.lseek(self.fds[0], 0, os.SEEK_SET)
        except OSError:
            pass  # with `talks`, stdin is a socket

        cpu_before = count_reaped_cpu_s()
        start = time.monotonic()
        try:
            pid = self.start(command, rlimits)
        except OSError as e:
            if e.errno in (errno.EAGAIN, errno.ENOMEM):  # out of processes or memory: not the command's fault
                raise
            self.cannot_run(command, e)
            return p.REPORT_FORMAT.pack(127, 0, 0.0, 0, time.monotonic() - start, 0, True)

        ending, peak_bytes, watched_cpu_s = self.watch(pid, cpu_before, limits)
        if ending:
            try:  # noqa: SIM105 (contextlib costs a millisecond)
                os.kill(pid, SIGKILL)
            except ProcessLookupError:
                pass
        _, status, usage = os.wait4(pid, 0)
        self.end_all()

        wall_s = time.monotonic() - start
        cpu_s = max(count_reaped_cpu_s() - cpu_before, watched_cpu_s)
        peak_bytes = max(peak_bytes, usage.ru_maxrss << 10)
        signal_number = os.WTERMSIG(status) if os.WIFSIGNALED(status) else 0
        code = -1 if signal_number else os.WEXITSTATUS(status)

        # A run that ended by itself may still have exceeded a limit.
        if not ending:
            if signal_number == SIGSYS:
                ending = p.BY_VIOLATION
            elif signal_number == SIGXFSZ or self.measure_output() >= output_limit:
                ending = p.BY_OUTPUT
            elif signal_number == SIGXCPU or cpu_s > cpu_limit:
                ending = p.BY_CPU
            elif peak_bytes > memory_limit:
                ending = p.BY_MEMORY
        return p.REPORT_FORMAT.pack(code, signal_number, cpu_s, peak_bytes, wall_s, ending, self.holds_files())

    def measure_output(self) -> int:
        """Return the size in bytes of stdout or stderr, whichever is larger."""
        return max(os.fstat(fd).st_size for fd in self.fds[1:])

    def holds_files(self) -> bool:
        try:
            return bool(os.listdir(self.template.work) or os.listdir(self.template.tmp))
        except OSError:  # the run has made its folder unreadable
            return True

    def watch(self, pid: int, cpu_before: float, limits: tuple[float, float, int, int]) -> tuple[int, int, float]:
        """Wait until `pid` ends or its process tree exceeds a limit.

        Returns:
            The BY_* reason to kill it (0 if it ended by itself), the peak bytes, and the CPU seconds at the last poll.
        """
        cpu_limit, wall_limit, memory_limit, _ = limits
        pidfd = kernel.pidfd_open(pid)
        poller = select.poll()
        poller.register(pidfd, select.POLLIN)
        poller.register(self.control, 0)  # hang-up of the owner only
        poller.register(self.template.zygote, select.POLLIN)

        cores = os.sysconf("SC_NPROCESSORS_ONLN")  # os.cpu_count() gives the capped number that programs are told
        ending = peak = 0
        stopwatch = Stopwatch(_MAX_PAUSE_S)
        pause_s = 0.01

        while not ending:
            for fd, _ in poller.poll(max(1, int(pause_s * 1000))):
                if fd != pidfd:
                    self.leave()
                ending = -1  # it ended by itself
            if ending:
                break

            pids = self.list_sample_pids()
            stopwatch.look(pids, count_reaped_cpu_s() - cpu_before)
            rss = stopwatch.resident_bytes
            # The sum counts pages that processes share several times, so measure exactly before killing.
            if rss > memory_limit and len(pids) > 1:
                rss = count_proportional_bytes(pids) or rss
            peak = max(peak, rss)

            if stopwatch.cpu_s >= cpu_limit:
                ending = p.BY_CPU
            elif stopwatch.idle_s >= wall_limit or stopwatch.unmetered_s >= UNMETERED_FACTOR * wall_limit:
                ending = p.BY_WALL
            elif rss > memory_limit:
                ending = p.BY_MEMORY
            elif self.template.level != p.NS and self.over_disk(pids):
                ending = p.BY_VIOLATION

            # Poll before the tree can use up its remaining time, and at least every 20 ms to check memory.
            left_s = min((cpu_limit - stopwatch.cpu_s) / cores, wall_limit - stopwatch.idle_s)
            pause_s = min(_MAX_PAUSE_S, max(0.002, left_s))
        os.close(pidfd)
        return max(0, ending), peak, stopwatch.cpu_s

    def over_disk(self, pids: list[int]) -> bool:
        for folder in (self.template.work, self.template.tmp):
            used = scratch.count_used_bytes(folder, pids)
            if used is None or used > self.disk_bytes:
                return True
        return False

    def leave(self) -> NoReturn:
        """Clean up and exit, because the owner or the zygote is gone."""
        if self.template.level != p.NS:
            self.end_all()
        os._exit(0)


def main(template: Template, wanted: tuple[int, int, int], fds: list[int]) -> NoReturn:
    """Receive the files' names and sizes, then their contents, then one run per message until the owner hangs up."""
    try:
        init = Init(template, wanted, fds)
        control = _socket.socket(fileno=init.control)
        files, _ = p.read_message(control)
        if files is not None:
            try:
                init.seal()
                buffer = bytearray(min(_BUFFER_BYTES, max((size for _, size in files), default=0)))
                for name, size in files:
                    write_file(name, size, init.control, buffer)
                buffer[:] = bytes(len(buffer))  # calls inherit this memory
            except OSError as e:
                p.send_message(init.control, f"{e.filename or 'set-up'}: {e.strerror}".encode()[:4000])
                os._exit(1)

            p.send_message(init.control, p.UP)
            while True:
                message, init.channel = p.read_message(control)
                if not message:
                    break
                p.send_message(init.control, init.report(*message))
    finally:
        os._exit(1)


def write_file(name: bytes, size: int, source: int, buffer: bytearray) -> None:
    """Write a new file of this sandbox with the next `size` bytes that `source` gives."""
    parent = b""
    for part in name.split(b"/")[:-1]:
        parent += part + b"/"
        try:  # noqa: SIM105
            os.mkdir(parent, 0o755)
        except FileExistsError:
            pass
    fd = os.open(name, _O_CREATE, 0o644)
    try:
        while size:
            received = os.readv(source, [memoryview(buffer)[:size]])
            if not received:
                os._exit(0)  # the owner is gone
            p.send_message(fd, memoryview(buffer)[:received])
            size -= received
    finally:
        os.close(fd)


def count_proportional_bytes(pids: list[int]) -> int:
    """Return the resident bytes with shared pages counted once; unreadable processes count as 0."""
    total = 0
    for pid in pids:
        try:
            text = read_page(f"/proc/{pid}/smaps_rollup")
        except OSError:
            continue
        for line in text.splitlines():
            if line.startswith(b"Pss:"):
                total += int(line.split()[1]) << 10
    return total


def count_reaped_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime
