"""System calls that Python has no function for: namespaces, mounts, capabilities, seccomp, Landlock.

`memfd_create`, `pidfd_open`, `close_from` and `spawn` also have equivalents in `os`, but not in every Python: conda's
is built against an old C library that lacks them.

Imported by the zygote, which must stay small: nothing of haloforge, little of the standard library.
Every call raises OSError with the call's name as its file name.
"""

from __future__ import annotations

import ctypes
import os
import struct

NEWNS = 0x00020000
NEWCGROUP = 0x02000000
NEWUTS = 0x04000000
NEWIPC = 0x08000000
NEWUSER = 0x10000000
NEWPID = 0x20000000
NEWNET = 0x40000000

MS_RDONLY = 1
MS_NOSUID = 2
MS_NODEV = 4
MS_NOEXEC = 8
MS_REMOUNT = 32
MS_BIND = 4096
MS_REC = 16384
MS_PRIVATE = 1 << 18
MNT_DETACH = 2

PR_SET_PDEATHSIG = 1
PR_SET_DUMPABLE = 4
PR_SET_SECCOMP = 22
PR_SET_CHILD_SUBREAPER = 36
PR_SET_NO_NEW_PRIVS = 38

_MACHINE = os.uname().machine
_CLONE, _PIVOT_ROOT, _MEMFD_CREATE = {"x86_64": (56, 155, 319), "aarch64": (220, 41, 279)}.get(_MACHINE, (-1, -1, -1))
# The same on every architecture.
_PIDFD_OPEN = 434
_CLOSE_RANGE = 436
_MOUNT_SETATTR = 442
_CREATE_RULESET = 444
_ADD_RULE = 445
_RESTRICT_SELF = 446

_LAST_FD = 0xFFFFFFFF
_AT_FDCWD = -100
_AT_RECURSIVE = 0x8000
_SIGCHLD = 17
_MFD_CLOEXEC = 1
_SPAWN_SETSIGDEF = 0x04
_SPAWN_SETSIGMASK = 0x08
_SPAWN_SETSID = 0x80
_SPAWN_STRUCT_BYTES = 512
"""Larger than the C library's spawn attributes (336 bytes), file actions (80) and signal set (128)."""

# PyDLL holds the GIL during calls. A cloned child could not take it back if the parent had released it.
_libc = ctypes.PyDLL(None, use_errno=True)
_libc.syscall.restype = ctypes.c_long


def _checked(result: int, what: str) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), what)
    return result


def _syscall(number: int, what: str, *arguments: object) -> int:
    return _checked(_libc.syscall(ctypes.c_long(number), *arguments), what)


def unshare(flags: int) -> None:
    _checked(_libc.unshare(ctypes.c_int(flags)), "unshare")


def clone(flags: int) -> int:
    """fork() into new namespaces: 0 in the child. Only for a process with one thread."""
    python = ctypes.pythonapi
    python.PyOS_BeforeFork()
    pid = _libc.syscall(ctypes.c_long(_CLONE), ctypes.c_ulong(flags | _SIGCHLD), None, None, None, None)
    if pid == 0:
        python.PyOS_AfterFork_Child()
    else:
        python.PyOS_AfterFork_Parent()
    return _checked(pid, "clone")


def mount(source: str, target: str, kind: str | None = None, flags: int = 0, options: str = "") -> None:
    filesystem = kind.encode() if kind else None
    result = _libc.mount(source.encode(), target.encode(), filesystem, ctypes.c_ulong(flags), options.encode())
    _checked(result, f"mount {target}")


def unmount(target: str) -> None:
    _checked(_libc.umount2(target.encode(), MNT_DETACH), f"umount {target}")


def close_mount(target: str) -> None:
    """Make a mount and all below it read-only, without set-uid and without devices (Linux 5.12)."""
    attributes = struct.pack("=QQQQ", MS_RDONLY | MS_NOSUID | MS_NODEV, 0, 0, 0)
    _syscall(
        _MOUNT_SETATTR, f"mount_setattr {target}",
        _AT_FDCWD, target.encode(), _AT_RECURSIVE, attributes, ctypes.c_size_t(len(attributes)),
    )  # fmt: skip


def close_from(first: int) -> None:
    """Close this descriptor and all higher ones. Closing them one by one takes 30 ms, ten times a short run."""
    try:
        _syscall(_CLOSE_RANGE, "close_range", ctypes.c_uint(first), ctypes.c_uint(_LAST_FD), 0)
    except OSError:  # before Linux 5.9
        os.closerange(first, 1 << 16)


def pivot_root(new: str, old: str) -> None:
    _syscall(_PIVOT_ROOT, "pivot_root", new.encode(), old.encode())


def prctl(option: int, value: object) -> None:
    _checked(_libc.prctl(ctypes.c_int(option), value, 0, 0, 0), f"prctl {option}")


def drop_capabilities() -> None:
    """Empty permitted, effective and inheritable sets; with no_new_privs no exec brings one back."""
    header = (ctypes.c_uint32 * 2)(0x20080522, 0)  # _LINUX_CAPABILITY_VERSION_3, this process
    _checked(_libc.capset(header, (ctypes.c_uint32 * 6)()), "capset")


def install_filter(program: bytes) -> None:
    """Load a seccomp filter (an array of struct sock_filter); no_new_privs must be set."""
    code = ctypes.create_string_buffer(program, len(program))
    header = struct.pack("@HP", len(program) // 8, ctypes.addressof(code))
    _checked(_libc.prctl(PR_SET_SECCOMP, ctypes.c_ulong(2), header, 0, 0), "seccomp")


def landlock_abi() -> int:
    """Return the Landlock ABI version, or 0 without Landlock."""
    return max(0, _libc.syscall(ctypes.c_long(_CREATE_RULESET), None, ctypes.c_size_t(0), ctypes.c_uint32(1)))


def create_ruleset(files: int, network: int, scopes: int) -> int:
    """Return a descriptor of a Landlock ruleset that denies these accesses (ABI 6)."""
    attributes = struct.pack("=QQQ", files, network, scopes)
    size = ctypes.c_size_t(len(attributes))
    return _syscall(_CREATE_RULESET, "landlock_create_ruleset", attributes, size, ctypes.c_uint32(0))


def allow_below(ruleset: int, path: str, access: int) -> None:
    """Allow `access` to the file `path`, or to everything below it."""
    fd = os.open(path, os.O_PATH | os.O_CLOEXEC)
    try:
        rule = struct.pack("=Qi", access, fd)
        _syscall(_ADD_RULE, f"landlock_add_rule {path}", ruleset, 1, rule, ctypes.c_uint32(0))
    finally:
        os.close(fd)


def restrict_self(ruleset: int) -> None:
    _syscall(_RESTRICT_SELF, "landlock_restrict_self", ruleset, ctypes.c_uint32(0))


def memfd_create(name: str) -> int:
    """Create an anonymous in-memory file, which is closed on exec."""
    return _syscall(_MEMFD_CREATE, "memfd_create", name.encode(), ctypes.c_uint(_MFD_CLOEXEC))


def pidfd_open(pid: int) -> int:
    """Return a close-on-exec descriptor that is readable once the process has ended. Raises ProcessLookupError."""
    return _syscall(_PIDFD_OPEN, "pidfd_open", ctypes.c_int(pid), ctypes.c_uint(0))


def spawn(
    command: list[bytes], environment: dict[str, str], streams: list[int], default_signals: tuple[int, ...]
) -> int:
    """posix_spawn() in a session of its own, with no signal blocked and `default_signals` no longer ignored.

    `streams` become the child's descriptors 0, 1, 2 and so on. Returns the pid.
    """
    if any(b"\0" in word for word in command):
        raise ValueError("embedded null byte")

    attributes, actions, signals, no_signals = (ctypes.create_string_buffer(_SPAWN_STRUCT_BYTES) for _ in range(4))
    _libc.sigemptyset(no_signals)
    _libc.sigemptyset(signals)
    for number in default_signals:
        _libc.sigaddset(signals, number)
    _libc.posix_spawnattr_init(attributes)
    _libc.posix_spawnattr_setflags(attributes, ctypes.c_short(_SPAWN_SETSIGDEF | _SPAWN_SETSIGMASK | _SPAWN_SETSID))
    _libc.posix_spawnattr_setsigdefault(attributes, signals)
    _libc.posix_spawnattr_setsigmask(attributes, no_signals)

    _libc.posix_spawn_file_actions_init(actions)
    pid = ctypes.c_int()
    argv = (ctypes.c_char_p * (len(command) + 1))(*command)
    variables = [f"{name}={value}".encode() for name, value in environment.items()]
    envp = (ctypes.c_char_p * (len(variables) + 1))(*variables)
    error = 0
    for target, fd in enumerate(streams):
        error = error or _libc.posix_spawn_file_actions_adddup2(actions, fd, target)
    if not error:
        error = _libc.posix_spawn(ctypes.byref(pid), command[0], actions, attributes, argv, envp)

    _libc.posix_spawn_file_actions_destroy(actions)
    if error:
        raise OSError(error, os.strerror(error), "posix_spawn")
    return pid.value
