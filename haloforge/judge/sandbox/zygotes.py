"""The owner's side of zygotes: start one, borrow an idle one, find out whose fault an end was, end them all.

A zygote makes one sandbox at a time, so a process has as many as it ever held sandboxes at once, about 11 MB each. They
are started with a plain exec (the owner may be a large process with threads), belong to this process alone, and end
with it.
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

from haloforge.core.errors import MissingTool, SandboxFault
from haloforge.judge.sandbox import filter as seccomp
from haloforge.judge.sandbox import kernel, scratch, user_ids
from haloforge.judge.sandbox.calls import ONE_THREAD_VARIABLES
from haloforge.judge.sandbox.copies import find_closed_folder, make_readable_copy
from haloforge.judge.sandbox.flavours import Flavour
from haloforge.judge.sandbox.limits import Surroundings
from haloforge.judge.sandbox.protocol import ENDED, KILL, NS, UP

START_TIMEOUT_S = 60.0
"""A zygote starts in about 50 ms and a sandbox in 3; more than this is a machine in trouble."""
END_TIMEOUT_S = 10.0
_ENVIRONMENT = {"LANG": "C.UTF-8"}
# Stand-ins for the packages: the zygote imports the sandbox's own files and nothing else of haloforge.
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
    """Return (path, prefix) of the Python that runs zygotes: the one that runs us, without its virtual environment.

    `for_all`: one that every user may read, if need be another one of the same version, or a copy.
    """
    prefix = os.path.realpath(sys.base_prefix)
    name = f"python{sys.version_info[0]}.{sys.version_info[1]}"
    for path in (Path(prefix) / "bin" / name, Path(sys.executable)):
        if path.exists() and not (for_all and find_closed_folder(prefix)):
            return os.path.realpath(path), prefix
    if not for_all:
        raise MissingTool(f"there is no Python interpreter under {prefix}, which the sandbox needs")
    for other in ("/usr/local", "/usr"):
        if os.path.exists(f"{other}/bin/{name}"):
            return f"{other}/bin/{name}", other
    parts = [f"bin/{name}", f"lib/{name}", *(f"lib/{each.name}" for each in Path(prefix, "lib").glob("lib*.so*"))]
    copy = make_readable_copy(prefix, parts, leave_out=("site-packages", "test", "config-*"))
    return f"{copy}/bin/{name}", copy


def _packages(flavour: Flavour, for_all: bool) -> list[str]:
    """Return paths from which sandboxes can import the flavour's packages. Raises MissingTool."""
    if not for_all:
        return list(flavour.packages)
    beside: dict[str, list[str]] = {}  # packages find their libraries there
    for path in flavour.packages:
        beside.setdefault(os.path.dirname(path), []).append(os.path.basename(path))
    found = {
        folder: make_readable_copy(folder, names) if find_closed_folder(folder) else folder
        for folder, names in beside.items()
    }
    return [f"{found[folder]}/{name}" for folder, names in beside.items() for name in names]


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
        self._over = False
        self.folder = ""
        self.user_id = 0
        """The user id of its sandboxes, if haloforge runs as root; 0: the same user."""
        self._claim: socket.socket | None = None

        # Without namespaces the sandbox's user sees the host's folders as they are, and imports from them.
        for_all = flavour is not None and level != NS and os.geteuid() == 0
        python, prefix = find_interpreter(for_all)
        packages = _packages(flavour, for_all) if flavour else []
        if os.geteuid() == 0:
            self.user_id, self._claim = user_ids.claim_user_id()

        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._socket = ours
        self._poller = select.poll()
        self._poller.register(ours, select.POLLIN)
        stderr_fd = kernel.memfd_create("zygote-stderr")
        try:
            if level != NS:
                self.folder = tempfile.mkdtemp(prefix="haloforge-box-")
                os.chmod(self.folder, 0o711)
            self.process = subprocess.Popen(
                [python, "-I", "-S", "-c", _BOOT, str(Path(__file__).parents[2]), str(theirs.fileno())],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=stderr_fd,
                cwd="/",
                env=_ENVIRONMENT | ONE_THREAD_VARIABLES if flavour else _ENVIRONMENT,
                pass_fds=[theirs.fileno()],
                start_new_session=True,
            )
        except OSError as e:
            self._forget()
            os.close(stderr_fd)
            raise SandboxFault(f"cannot start the sandbox's parent process (zygote): {e}") from e
        finally:
            theirs.close()

        try:
            ours.settimeout(START_TIMEOUT_S)
            shown = (prefix, *mounts)
            held = None
            if flavour:
                shown = (*shown, *packages)
                held = (list(flavour.modules), packages)
            around = surroundings or Surroundings()
            with contextlib.suppress(OSError):  # it has ended, and sent the reason
                ours.send(
                    marshal.dumps((os.getpid(), level, self.folder, shown, held, around.hidden, around.localhost))
                )
            answer = self.receive()
            if answer != UP:
                self.end()
                words = answer.decode(errors="replace") or _tail(stderr_fd)
                if words.startswith("import "):
                    raise MissingTool(f"the sandbox cannot load a Python module: {words}")
                raise SandboxFault(f"no sandbox of level {level} here: {words}")
        finally:
            os.close(stderr_fd)

    def request(self, disk_bytes: int, inodes: int, fds: list[int]) -> int:
        """Have a sandbox cloned that is served by `fds`; returns the pid of its process 1. Raises SandboxFault."""
        self._over = False
        try:
            socket.send_fds(self._socket, [marshal.dumps((self.user_id, disk_bytes, inodes))], fds)
        except OSError as e:
            raise SandboxFault(f"the sandbox's parent process (zygote) has ended: {e}") from e
        answer = self.receive()
        if not answer.isdigit():
            raise SandboxFault(
                f"cannot start a sandbox: {answer.decode(errors='replace') or 'its parent process (zygote) has ended'}"
            )
        return int(answer)

    def limit(self, rlimits: list[tuple[int, int]]) -> None:
        """Set the limits of the sandbox's next runs. Raises OSError if it has ended, SandboxFault on other failures."""
        self._socket.send(marshal.dumps(rlimits))
        answer = self.receive()
        if answer == ENDED:
            self._over = True
            raise ProcessLookupError
        if answer != UP:
            raise SandboxFault(answer.decode(errors="replace") or "the sandbox's parent process (zygote) has ended")

    def sandbox_ended(self, kill: bool = False) -> bool:
        """Wait for the sandbox to end, killing it if `kill`. Return False if the zygote is gone or does not answer."""
        with contextlib.suppress(OSError):
            if self._over:
                return True
            if kill:
                self._socket.send(KILL)
            self._socket.settimeout(END_TIMEOUT_S)
            return self.receive() == ENDED
        return False

    def answered(self) -> bool:
        """Return whether the zygote's socket is readable, which means that it or its sandbox has ended."""
        return bool(self._poller.poll(0))

    def receive(self) -> bytes:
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
            with contextlib.suppress(OSError):  # mostly the zygote has done it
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
                if zygote.answered():  # killed meanwhile
                    zygote.end()
                    break
                return zygote
    return Zygote(level, mounts, flavour, surroundings)


def return_zygote(zygote: Zygote) -> None:
    with _lock:
        _idle.append(zygote)


def end_idle() -> None:
    """End every zygote of this process that has no sandbox at the moment."""
    ended = []
    with _lock:
        while _idle:
            ended.append(_idle.pop())
    for zygote in ended:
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
