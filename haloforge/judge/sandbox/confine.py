"""Confine a sample with the mounts, Landlock rules and seccomp filter of its sandbox level."""

from __future__ import annotations

import os
import resource
import stat

from haloforge.judge.sandbox import filter as seccomp
from haloforge.judge.sandbox import kernel, roots
from haloforge.judge.sandbox.protocol import LANDLOCK, NS

LANDLOCK_ABI = 6
"""The first ABI version that keeps signals inside (Linux 6.12)."""

# Landlock's access rights.
_EXECUTE = 1
_READ_FILE = 4
_READ_DIR = 8
_REFER = 1 << 13
_ALL_FILES = (1 << 16) - 1
_SINGLE_FILE_RIGHTS = 1 | 2 | 4 | 1 << 14 | 1 << 15
"""The rights that apply to a file rather than a folder: execute, write, read, truncate and ioctl."""
_ALL_NETWORK = 3
_ALL_SCOPES = 3
"""Abstract sockets, signals."""


def require_kernel_support(level: str) -> None:
    """Raise OSError if the kernel lacks the features that `level` needs."""
    if level != LANDLOCK:
        return
    abi = kernel.landlock_abi()
    if abi < LANDLOCK_ABI:
        raise OSError(0, f"this kernel has ABI {abi}; ABI {LANDLOCK_ABI} (Linux 6.12) is needed", "Landlock")


def choose_filter(level: str, root: bool) -> bytes | None:
    """Return a level's seccomp filter, which denies more if the host's files and processes are visible."""
    if level == NS:
        return seccomp.compile_filter()
    return seccomp.compile_filter(families=(), shared_host=True, shared_uid=not root)


def mount_sandbox(uid: int, disk_bytes: int, inodes: int, shown: list[str]) -> None:
    """Give this mount namespace its own /proc, /work and /tmp; `shown` folders below them stay visible."""
    # The new file systems will cover these paths, so open them now, and bind them again afterwards.
    nested_paths = [path for path in shown if path.startswith(("/tmp/", "/work/"))]
    nested_fds = [os.open(path, os.O_PATH | os.O_CLOEXEC) for path in nested_paths]

    safe_flags = kernel.MS_NOSUID | kernel.MS_NODEV
    kernel.mount("proc", "/proc", "proc", safe_flags | kernel.MS_NOEXEC)
    options = f"size={disk_bytes},nr_inodes={inodes},mode=1777"
    owner = f",uid={uid},gid={uid}" if uid else ""
    kernel.mount("tmpfs", "/work", "tmpfs", safe_flags, options + owner)
    kernel.mount("tmpfs", "/tmp", "tmpfs", safe_flags, options)

    for path, fd in zip(nested_paths, nested_fds, strict=True):
        roots.make_mount_point(path, stat.S_ISDIR(os.fstat(fd).st_mode))
        kernel.mount(f"/proc/self/fd/{fd}", path, None, kernel.MS_BIND | kernel.MS_REC)
        os.close(fd)


def cover_paths(hidden: tuple[str, ...]) -> None:
    """Make these folders and files of this mount namespace look empty."""
    for path in hidden:
        if os.path.isdir(path):
            kernel.mount("tmpfs", path, "tmpfs", kernel.MS_RDONLY, "size=4k,mode=555")
        elif os.path.exists(path):
            kernel.mount("/dev/null", path, None, kernel.MS_BIND)


def create_file_ruleset(work: str, tmp: str, shown: list[str], hidden: tuple[str, ...]) -> int:
    """Create a ruleset: read and run toolchains, write own folders and a few devices, no TCP, own signals only."""
    ruleset = kernel.create_ruleset(_ALL_FILES, _ALL_NETWORK, _ALL_SCOPES)
    for path in shown:
        _allow_reading(ruleset, os.path.realpath(path), hidden)
    for path in roots.DEVICES:
        kernel.allow_below(ruleset, path, _SINGLE_FILE_RIGHTS)
    for path in (work, tmp):
        kernel.allow_below(ruleset, path, _ALL_FILES)
    return ruleset


def _allow_reading(ruleset: int, path: str, hidden: tuple[str, ...]) -> None:
    """Allow reading `path`. Landlock has no deny rule, so a folder with hidden paths is allowed entry by entry."""
    read_rights = _EXECUTE | _READ_FILE | _READ_DIR
    if any(hidden_path.startswith(path + "/") for hidden_path in hidden):
        kernel.allow_below(ruleset, path, _READ_DIR)
        for entry in os.scandir(path):
            if not entry.is_symlink():
                _allow_reading(ruleset, entry.path, hidden)
    elif path not in hidden:
        kernel.allow_below(ruleset, path, read_rights if os.path.isdir(path) else read_rights & _SINGLE_FILE_RIGHTS)


def show_own_proc(ruleset: int) -> None:
    """Let this process read its own entry in /proc, also after exec. mono looks up its stack's bounds there."""
    kernel.allow_below(ruleset, "/proc/self", _READ_FILE | _READ_DIR)


def scope_signals() -> None:
    """Keep process 1 from signalling anything outside the sandbox, so that it can safely call kill(-1)."""
    # Moving a file to another folder is refused by any ruleset that does not allow it.
    ruleset = kernel.create_ruleset(_REFER, 0, _ALL_SCOPES)
    kernel.allow_below(ruleset, "/", _REFER)
    kernel.restrict_self(ruleset)
    os.close(ruleset)

    try:
        os.kill(os.getppid(), 0)
    except PermissionError:
        return
    raise OSError(0, "it does not stop signals", "Landlock")  # kill(-1) would hit all of the user's processes


def make_executable(program: bytes) -> None:
    """Make a program executable before it runs, which the linker cannot do where chmod is denied."""
    if b"/" not in program or program.startswith(b"/"):
        return
    try:
        fd = os.open(program, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    except OSError:
        return
    status = os.fstat(fd)
    if stat.S_ISREG(status.st_mode) and status.st_uid == os.geteuid():
        os.fchmod(fd, status.st_mode | 0o100)
    os.close(fd)


def lower_limit(what: int, most: int) -> None:
    """Set both the soft and the hard limit of a resource, never above the current hard limit."""
    ceiling = resource.getrlimit(what)[1]
    if ceiling != resource.RLIM_INFINITY:
        most = min(most, ceiling)
    resource.setrlimit(what, (most, most))
