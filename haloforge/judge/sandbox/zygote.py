"""The zygote: a small process that creates sandboxes by cloning itself.

It serves one owner and one sandbox at a time, over a socket. The owner sends a sandbox's descriptors, and gets its pid
or an error message. It may then send limits for the next runs. The zygote sends ENDED once all of the sandbox's
processes are gone. It exits when its owner does, even after a crash.

Starting an interpreter and building a root file system are the expensive steps, so the zygote does them only once.
Running it under bubblewrap would save forty lines of mounts. But it mounts and clones for every sandbox, which needs
CAP_SYS_ADMIN in its own namespace, and set-uid builds of bubblewrap cannot keep that capability.

It serves one sandbox at a time because the kernel counts an ordinary user's processes per user namespace, so two
sandboxes would share the limit. It watches the owner through a pidfd, because a parent-death signal would fire as soon
as the thread that started it ends. The network and UTS namespaces belong to the zygote, and the others to the sandbox:
a network namespace per sandbox would cost 0.4 ms of CPU time, while the others together cost 0.14 ms.
"""

from __future__ import annotations

import _socket
import gc
import marshal
import os
import resource
import select
import sys
from _signal import SIG_IGN, SIG_SETMASK, SIGINT, SIGKILL, pthread_sigmask, signal

from haloforge.judge.sandbox import calls, confine, init, kernel, roots, scratch
from haloforge.judge.sandbox.protocol import ENDED, KILL, MAX_REQUEST_BYTES, NS, UP

TYPE_CHECKING = False  # importing typing would make every clone larger
if TYPE_CHECKING:
    from typing import NoReturn

_MAX_FDS = 5
_SANDBOX_NAMESPACES = kernel.NEWPID | kernel.NEWNS | kernel.NEWIPC


def main() -> NoReturn:
    """Serve the socket whose descriptor is argv[1].

    Its first message has the owner's pid, the level, the scratch folder, the paths to mount, the modules and packages
    to preload (or None), the paths to hide, and the localhost flag.
    """
    sock = _socket.socket(fileno=int(sys.argv[1]))
    os.set_inheritable(sock.fileno(), False)
    owner_pid, level, folder, mounts, preload, hidden, localhost = marshal.loads(sock.recv(MAX_REQUEST_BYTES))
    os.umask(0o022)
    pthread_sigmask(SIG_SETMASK, ())
    signal(SIGINT, SIG_IGN)
    is_root = os.geteuid() == 0

    try:
        owner_pidfd = kernel.pidfd_open(owner_pid)
        if os.getppid() != owner_pid:  # the owner has died already
            os._exit(0)

        if preload:
            calls.preload_modules(*preload)
        if level == NS:
            roots.enter_namespaces(is_root)
            if localhost:
                roots.start_loopback()
            roots.build_root(mounts, is_root, localhost)
        else:
            confine.require_kernel_support(level)
            kernel.prctl(kernel.PR_SET_CHILD_SUBREAPER, 1)

        template = init.Template(level, folder, mounts, kernel.pidfd_open(os.getpid()), hidden)
        if preload:
            os.environ.clear()
            os.environ.update(template.env, **calls.ONE_THREAD_VARIABLES)
        gc.disable()
        gc.freeze()  # a garbage collection in a child would touch, and so copy, every page

        sock.send(UP)
        while request := _request(sock, owner_pidfd):
            _serve(sock, owner_pidfd, template, *request)
    except OSError as e:
        try:  # noqa: SIM105
            sock.send(f"{e.filename or 'start'}: {e.strerror}".encode())
        except OSError:
            pass  # the owner is gone

    if folder:
        scratch.clear_folder(folder)
        os.rmdir(folder)
    os._exit(0)


def _request(sock: _socket.socket, owner_pidfd: int) -> tuple[tuple[int, int, int], list[int]] | None:
    """Return (uid, disk bytes, inodes) and the descriptors of the next sandbox, or None if the owner is gone."""
    while True:
        ready = _wait(sock.fileno(), owner_pidfd)
        if owner_pidfd in ready:
            return None
        data, ancillary, _, _ = sock.recvmsg(1 << 12, _socket.CMSG_SPACE(_MAX_FDS * 4), _socket.MSG_CMSG_CLOEXEC)
        if not data:
            return None
        fds = [fd for _, _, raw in ancillary for fd in memoryview(raw).cast("i")]
        if fds:  # a message without descriptors was meant for a sandbox that has already ended
            return marshal.loads(data), fds


def _serve(
    sock: _socket.socket, owner_pidfd: int, template: init.Template, request: tuple[int, int, int], fds: list[int]
) -> None:
    """Clone one sandbox and serve it until it ends. `request` is (uid, disk bytes, inodes)."""
    if template.spawn and template.root:
        # Take the sandbox's real user id, and keep the effective one. That permits setting the sandbox's limits.
        os.setresgid(request[0], -1, -1)
        os.setresuid(request[0], -1, -1)

    try:
        pid = kernel.clone(_SANDBOX_NAMESPACES if template.level == NS else 0)
    except OSError as e:
        for fd in fds:
            os.close(fd)
        sock.send(f"cannot clone a sandbox: {e.strerror}".encode())
        return
    if pid == 0:
        sock.close()
        os.close(owner_pidfd)
        init.main(template, request, fds)
    for fd in fds:
        os.close(fd)
    sock.send(b"%d" % pid)

    # Until the sandbox ends, the owner may send new limits, or KILL.
    child_pidfd = kernel.pidfd_open(pid)
    while child_pidfd not in (ready := _wait(child_pidfd, sock.fileno(), owner_pidfd)):
        message = b"" if owner_pidfd in ready else sock.recv(1 << 12)
        if message in (KILL, b""):
            os.kill(pid, SIGKILL)
            _wait(child_pidfd)
        elif answer := _limit(pid, marshal.loads(message)):
            sock.send(answer)

    os.close(child_pidfd)
    os.waitpid(pid, 0)
    if template.level != NS:
        scratch.end_children()
        scratch.clear_folder(template.folder)
    sock.send(ENDED)


def _limit(pid: int, rlimits: list[tuple[int, int]]) -> bytes:
    """Set soft limits on the sandbox's process 1. Runs inherit them, and the seccomp filter prevents raising them."""
    try:
        for kind, cap in rlimits:
            ceiling = resource.prlimit(pid, kind)[1]
            resource.prlimit(pid, kind, (cap if ceiling < 0 else min(cap, ceiling), ceiling))
    except ProcessLookupError:
        return b""  # the sandbox has just ended; the owner will get ENDED instead
    except OSError as e:
        return f"cannot set a limit: {e.strerror}".encode()
    return UP


def _wait(*fds: int) -> list[int]:
    poller = select.poll()
    for fd in fds:
        poller.register(fd, select.POLLIN)
    return [fd for fd, _ in poller.poll()]
