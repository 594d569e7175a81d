"""The owner's side of zygotes: starts them, keeps a pool of idle ones, and shuts them down.

A zygote serves one sandbox at a time, so a process has as many zygotes as its peak number of open sandboxes, at about
11 MB each. They are started by exec rather than fork, since the owner may be large and have threads. They belong to
this process alone, and end with it.
"""

from __future__ import annotations

import atexit
import contextlib
import marshal
import os
import select
import socket
import subprocess
import sys
import tempfile
import threading
from functools import cache
from pathlib import Path
from typing import Any

from haloforge.core.errors import MissingTool, SandboxFault
from haloforge.judge.sandbox import filter as seccomp
from haloforge.judge.sandbox import kernel, roots, scratch, user_ids
from haloforge.judge.sandbox.calls import ONE_THREAD_VARIABLES
from haloforge.judge.sandbox.copies import find_closed_folder, make_readable_copy
from haloforge.judge.sandbox.flavours import Flavour, UserPython
from haloforge.judge.sandbox.limits import Surroundings
from haloforge.judge.sandbox.protocol import ENDED, KILL, NS, UP
from haloforge.judge.sandbox.waiting import wait_for_reply

START_TIMEOUT_S = 60.0
"""A zygote starts in about 50 ms and a sandbox in 3 ms, but a flavour's modules may take seconds to import."""
END_TIMEOUT_S = 10.0
_ENVIRONMENT = {"LANG": "C.UTF-8"}
# Stubs the parent packages, so that the zygote imports only the sandbox's own modules from haloforge.
_BOOT = """
import sys
from types import ModuleType
for name, folder in (("haloforge", ""), ("haloforge.judge", "/judge"), ("haloforge.judge.sandbox", "/judge/sandbox")):
    module = sys.modules[name] = ModuleType(name)
    module.__path__ = [sys.argv[1] + folder]
del sys.argv[1]
from haloforge.judge.sandbox import zygote
zygote.main()
"""


@cache
def find_interpreter(for_all: bool = False) -> tuple[str, str]:
    """Return (path, prefix) of the Python that runs zygotes: this process's, without its virtual environment.

    Args:
        for_all: it must be readable by every user. If necessary, another one of the same version or a copy is used.
    """
    prefix = os.path.realpath(sys.base_prefix)
    name = f"python{sys.version_info[0]}.{sys.version_info[1]}"
    for path in (Path(prefix) / "bin" / name, Path(sys.executable)):
        if path.exists() and not (for_all and find_closed_folder(prefix)):
            return os.path.realpath(path), prefix

    if not for_all:
        raise MissingTool(f"there is no Python interpreter under {prefix}, which the sandbox needs")
    for folder in ("/usr/local/bin", "/usr/bin"):
        other = Path(folder, name).resolve()  # a link may lead to another prefix
        if other.exists() and not find_closed_folder(str(other.parent)):
            return str(other), str(other.parents[1])
    libraries = [f"lib/{library.name}" for library in Path(prefix, "lib").glob("lib*.so*")]
    parts = [f"bin/{name}", f"lib/{name}", *libraries]
    copy = make_readable_copy(prefix, parts, leave_out=("site-packages", "test", "config-*"))
    return f"{copy}/bin/{name}", copy


def _choose_python(user_python: UserPython | None, for_all: bool) -> tuple[list[str], tuple[str, ...]]:
    """Return the command that starts a zygote's Python, and the paths that it needs. Raises MissingTool."""
    if user_python is None:
        python, prefix = find_interpreter(for_all)
        return [python], (prefix,)

    for path in user_python.mounts if for_all else ():
        if closed := find_closed_folder(os.path.dirname(path)):
            raise MissingTool(f"without namespaces, the sandbox's user must be able to read {path}; open {closed}")
    return [user_python.interpreter, "-B"], user_python.mounts  # -B: nothing is written into the environment


def _packages(flavour: Flavour, for_all: bool) -> list[str]:
    """Return paths from which sandboxes can import the flavour's packages. Raises MissingTool."""
    if not for_all:
        return list(flavour.packages)
    names_by_folder: dict[str, list[str]] = {}  # copied together, since packages find their libraries next to them
    for path in flavour.packages:
        names_by_folder.setdefault(os.path.dirname(path), []).append(os.path.basename(path))

    paths = []
    for folder, names in names_by_folder.items():
        readable = make_readable_copy(folder, names) if find_closed_folder(folder) else folder
        paths += [f"{readable}/{name}" for name in names]
    return paths


class Zygote:
    def __init__(
        self,
        level: str,
        mounts: tuple[str, ...] = (),
        flavour: Flavour | None = None,
        surroundings: Surroundings | None = None,
    ) -> None:
        """Start a zygote and wait until it is ready.

        Raises:
            MissingTool: a module of `flavour` cannot be imported.
            SandboxFault: it did not come up; the message names the step that was refused.
        """
        self.key = (level, mounts, flavour, surroundings)
        self.sets_limits = level == NS and seccomp.compile_filter() is not None
        """Whether the zygote sets the limits of runs. If not, each run sets its own, which takes a fork."""
        self._sandbox_has_ended = False
        self.folder = ""
        self.user_id = 0
        """The user id of its sandboxes, if haloforge runs as root; 0: the same user."""
        self._claim: socket.socket | None = None

        # Without namespaces, the sandbox's user imports directly from the host's folders, and needs access to them.
        for_all = flavour is not None and level != NS and os.geteuid() == 0
        user_python = flavour.python if flavour else None
        command, python_mounts = _choose_python(user_python, for_all)
        packages = _packages(flavour, for_all) if flavour else []
        if os.geteuid() == 0:
            self.user_id, self._claim = user_ids.claim_user_id()

        owner_end, zygote_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._socket = owner_end
        self._poller = select.poll()
        self._poller.register(owner_end, select.POLLIN)
        stderr_fd = kernel.memfd_create("zygote-stderr")
        try:
            if level != NS:
                self.folder = tempfile.mkdtemp(prefix="haloforge-box-")
                os.chmod(self.folder, 0o711)
            options = ("-I", "-S", "-X", f"cpu_count={roots.count_cores()}")  # -I ignores PYTHON_CPU_COUNT
            self.process = subprocess.Popen(
                [*command, *options, "-c", _BOOT, str(Path(__file__).parents[2]), str(zygote_end.fileno())],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=stderr_fd,
                cwd="/",
                env=_ENVIRONMENT | ONE_THREAD_VARIABLES if flavour else _ENVIRONMENT,
                pass_fds=[zygote_end.fileno()],
                start_new_session=True,
            )
        except OSError as e:
            self._forget()
            os.close(stderr_fd)
            raise SandboxFault(f"cannot start the sandbox's parent process (zygote): {e}") from e
        finally:
            zygote_end.close()

        try:
            all_mounts = (*python_mounts, *mounts, *packages)
            settings = surroundings or Surroundings()
            hidden = settings.hidden
            preload: tuple[Any, ...] | None = None
            if flavour:
                preload = (flavour.modules, packages)
            if preload and user_python:
                preload += (user_python.sites, user_python.editable)
                hidden += user_python.hidden
            with contextlib.suppress(OSError):  # it has failed; its reply says why
                request = (os.getpid(), level, self.folder, all_mounts, preload, hidden, settings.localhost)
                owner_end.send(marshal.dumps(request))
            answer = self.receive(START_TIMEOUT_S)
            if answer != UP:
                self.end()  # so that its stderr is complete
                reason = answer.decode(errors="replace") or _tail(stderr_fd)
                if reason.startswith("import "):
                    raise MissingTool(f"the sandbox cannot load a Python module: {reason}")
                raise SandboxFault(f"no sandbox of level {level} here: {reason}")
        except BaseException:
            self.end()
            raise
        finally:
            os.close(stderr_fd)

    def request(self, disk_bytes: int, inodes: int, fds: list[int]) -> int:
        """Have the zygote clone a sandbox with these descriptors. Return its process 1's pid. Raises SandboxFault."""
        self._sandbox_has_ended = False
        try:
            socket.send_fds(self._socket, [marshal.dumps((self.user_id, disk_bytes, inodes))], fds)
        except OSError as e:
            raise SandboxFault(f"the sandbox's parent process (zygote) has ended: {e}") from e
        answer = self.receive(START_TIMEOUT_S)
        if not answer.isdigit():
            raise SandboxFault(
                f"cannot start a sandbox: {answer.decode(errors='replace') or 'its parent process (zygote) has ended'}"
            )
        return int(answer)

    def limit(self, rlimits: list[tuple[int, int]]) -> None:
        """Set the limits of the sandbox's next runs. Raises OSError if it has ended, SandboxFault on other failures."""
        self._socket.send(marshal.dumps(rlimits))
        answer = self.receive(START_TIMEOUT_S)
        if answer == ENDED:
            self._sandbox_has_ended = True
            raise ProcessLookupError
        if answer != UP:
            raise SandboxFault(answer.decode(errors="replace") or "the sandbox's parent process (zygote) has ended")

    def sandbox_ended(self, kill: bool = False) -> bool:
        """Wait for the sandbox to end, killing it if `kill`. Return False if the zygote is gone or does not answer."""
        with contextlib.suppress(OSError, SandboxFault):
            if self._sandbox_has_ended:
                return True
            if kill:
                self._socket.send(KILL)
            return self.receive(END_TIMEOUT_S) == ENDED
        return False

    def answered(self) -> bool:
        """Return whether the zygote's socket is readable, which means that it or its sandbox has ended."""
        return bool(self._poller.poll(0))

    def receive(self, limit_s: float) -> bytes:
        """Return the zygote's next message, or b"" if it has ended. Raises SandboxFault if it takes too long."""
        if not wait_for_reply([self._socket.fileno()], self.process.pid, limit_s):
            raise SandboxFault(f"the sandbox's parent process (zygote) did not answer within {limit_s:g} s")

        try:
            return self._socket.recv(4096)
        except OSError:
            return b""

    def end(self) -> None:
        """End the zygote and its sandbox, if any, and remove the scratch folder. Safe to repeat."""
        self._socket.close()
        try:
            self.process.wait(1.0)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
        self._forget()

    def leave_to_parent(self) -> None:
        """Release the zygote in a forked child, which must neither use nor end it."""
        self._socket.close()
        if self._claim:
            self._claim.close()
        self.process.returncode = 0  # not ours to wait for

    def _forget(self) -> None:
        self._socket.close()
        if self.folder:
            with contextlib.suppress(OSError):  # usually the zygote has removed it already
                scratch.clear_folder(self.folder)
                os.rmdir(self.folder)
        if self._claim:
            self._claim.close()


_idle: list[Zygote] = []
_lock = threading.RLock()
"""A reentrant lock: while it is held, the garbage collector may close the sandboxes of a discarded verifier."""


def borrow_zygote(
    level: str, mounts: tuple[str, ...] = (), flavour: Flavour | None = None, surroundings: Surroundings | None = None
) -> Zygote:
    """Return an idle zygote of that kind, or a new one. Raises SandboxFault, MissingTool."""
    with _lock:
        for zygote in _idle:
            if zygote.key == (level, mounts, flavour, surroundings):
                _idle.remove(zygote)
                if zygote.answered():  # it was killed while idle
                    zygote.end()
                    break
                return zygote
    return Zygote(level, mounts, flavour, surroundings)


def return_zygote(zygote: Zygote) -> None:
    with _lock:
        _idle.append(zygote)


def end_idle() -> None:
    """End every zygote of this process that has no sandbox at the moment."""
    idle_zygotes = []
    with _lock:
        while _idle:
            idle_zygotes.append(_idle.pop())
    for zygote in idle_zygotes:
        zygote.end()


def _after_fork() -> None:
    global _lock
    _lock = threading.RLock()
    while _idle:
        _idle.pop().leave_to_parent()


atexit.register(end_idle)
os.register_at_fork(after_in_child=_after_fork)


def _tail(fd: int) -> str:
    lines = os.pread(fd, 1 << 16, 0).decode("utf-8", "replace").strip().splitlines()
    return lines[-1] if lines else "it ended at once"
