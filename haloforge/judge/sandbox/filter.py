"""Builds the sandbox's seccomp filter, a BPF program. For x86-64 only.

The filter denies what namespaces leave open: memory that no limit counts (memfd, System V), new namespaces, other
address families, ptrace, changes of limits, and rarely used kernel interfaces. If the host's processes and files are
visible, it also denies sockets and the operations that Landlock does not govern. A denied call returns an error; a call
for another architecture kills the process. On other machines `compile_filter()` is None, and the level's notes say so.
"""

from __future__ import annotations

import os
import struct

# Instructions of classic BPF.
_LOAD = 0x20
_JEQ = 0x15
_JGE = 0x35
_JSET = 0x45
_RET = 0x06

# What a filter returns.
_ALLOW = 0x7FFF0000
_KILL = 0x80000000
_ERRNO = 0x00050000

_EPERM = 1
_ENOSYS = 38
_EAFNOSUPPORT = 97

# Offsets in struct seccomp_data.
_NR = 0
_ARCH = 4
_ARG0 = 16
_ARG1 = 24
_ARG2 = 32
_HIGH = 4  # the upper half of an argument follows the lower half

_X86_64 = 0xC000003E
_X32_BIT = 0x40000000

_NEW_NAMESPACES = 0x7E020080  # CLONE_NEW{TIME,NS,CGROUP,UTS,IPC,USER,PID,NET}

# Numbers of system calls.
_CLONE = 56
_CLONE3 = 435
_SOCKET = 41
_SOCKETPAIR = 53
_PRLIMIT = 302

_SOCK_DGRAM = 2  # a bit that stream and sequential-packet sockets do not have
SOCKET_FAMILIES = (1, 2, 10)
"""AF_UNIX, AF_INET, AF_INET6: all end inside the sandbox's own network."""

DENIED_CALLS = {
    # memory that neither RLIMIT_AS nor a tmpfs size counts
    "memfd_create": 319, "memfd_secret": 447, "shmget": 29, "msgget": 68, "semget": 64,
    "shmat": 30, "shmctl": 31, "msgsnd": 69, "msgrcv": 70, "msgctl": 71, "semop": 65, "semctl": 66, "semtimedop": 220,
    # resource limits must not be changed
    "setrlimit": 160,
    # other processes
    "ptrace": 101, "process_vm_readv": 310, "process_vm_writev": 311, "kcmp": 312,
    "pidfd_getfd": 438, "process_madvise": 440, "process_mrelease": 448,
    # namespaces, mounts, roots
    "unshare": 272, "setns": 308, "mount": 165, "umount2": 166, "pivot_root": 155, "chroot": 161,
    "open_tree": 428, "move_mount": 429, "fsopen": 430, "fsconfig": 431, "fsmount": 432, "fspick": 433,
    "mount_setattr": 442, "name_to_handle_at": 303, "open_by_handle_at": 304, "fanotify_init": 300,
    # the kernel itself
    "bpf": 321, "perf_event_open": 298, "userfaultfd": 323, "io_uring_setup": 425, "io_uring_enter": 426,
    "io_uring_register": 427, "init_module": 175, "finit_module": 313, "delete_module": 176,
    "kexec_load": 246, "kexec_file_load": 320, "reboot": 169, "swapon": 167, "swapoff": 168, "acct": 163,
    "quotactl": 179, "quotactl_fd": 443, "syslog": 103, "add_key": 248, "request_key": 249, "keyctl": 250,
    "modify_ldt": 154, "uselib": 134, "lookup_dcookie": 212, "vhangup": 153, "personality": 135,
}  # fmt: skip
"""Calls that return EPERM, with their x86-64 numbers."""

SHARED_HOST_CALLS = {
    "mq_open": 240, "mq_unlink": 241, "connect": 42, "bind": 49, "ioprio_set": 251,
    "inotify_init": 253, "inotify_init1": 294,
}  # fmt: skip
"""Calls that are also denied if the host's network, message queues, processes and files are visible."""
OWN_PROCESS_CALLS = {
    "sched_setaffinity": 203, "sched_setparam": 142, "sched_setattr": 314,
}  # fmt: skip
"""Calls that may only target the calling process (pid 0) if the host's processes are visible."""
_SETSCHEDULER = 144
SHARED_UID_CALLS = {
    "chmod": 90, "fchmodat": 268, "fchmodat2": 452,
    "chown": 92, "fchown": 93, "lchown": 94, "fchownat": 260, "file_setattr": 469,
    "setxattr": 188, "lsetxattr": 189, "fsetxattr": 190, "setxattrat": 463,
    "removexattr": 197, "lremovexattr": 198, "fremovexattr": 199, "removexattrat": 466,
    "utime": 132, "utimes": 235, "futimesat": 261, "utimensat": 280,
}  # fmt: skip
"""Calls denied if files of the same owner are visible: Landlock does not govern modes, times and attributes."""
_FCHMOD = 91
_SETPRIORITY = 141

_Instruction = tuple[int, int, int, int]
_REFUSE = (_RET, 0, 0, _ERRNO | _EPERM)


def compile_filter(
    families: tuple[int, ...] = SOCKET_FAMILIES, *, shared_host: bool = False, shared_uid: bool = False
) -> bytes | None:
    """Return the filter as an array of struct sock_filter, or None where this architecture has none.

    Args:
        families: the address families that socket() may ask for.
        shared_host: no namespaces separate the sample from the host.
        shared_uid: the sample also shares its user id with other processes and files.
    """
    if os.uname().machine != "x86_64":
        return None

    denied = dict(DENIED_CALLS)
    if shared_host:
        denied |= SHARED_HOST_CALLS
    if shared_uid:
        denied |= SHARED_UID_CALLS

    # Each instruction is (opcode, jump if true, jump if false, operand). First, kill calls of other architectures.
    code: list[_Instruction] = [
        (_LOAD, 0, 0, _ARCH),
        (_JEQ, 1, 0, _X86_64),
        (_RET, 0, 0, _KILL),
        (_LOAD, 0, 0, _NR),
        (_JGE, 0, 1, _X32_BIT),
        (_RET, 0, 0, _KILL),
    ]

    for number in sorted(denied.values()):
        code += [(_JEQ, 0, 1, number), _REFUSE]
    if shared_uid:
        # mold calls fchmod on its output and aborts if that fails. So the call is skipped, and reports success.
        code += [(_JEQ, 0, 1, _FCHMOD), (_RET, 0, 0, _ERRNO)]

    # A filter cannot see clone3's flags, which are in memory. After ENOSYS, glibc falls back to clone.
    code += [(_JEQ, 0, 1, _CLONE3), (_RET, 0, 0, _ERRNO | _ENOSYS)]
    code += _when_call(_CLONE, [(_LOAD, 0, 0, _ARG0), (_JSET, 0, 1, _NEW_NAMESPACES), _REFUSE])
    # A process may only read its own limits. The zygote sets soft limits from outside, and the sample inherits them.
    code += _when_call(_PRLIMIT, _match_zero(_ARG0, _ARG2, _ARG2 + _HIGH))

    code += _when_call(_SOCKET, _match_any(_ARG0, families))
    # A stream socket pair cannot be redirected to another address, but a datagram pair can.
    no_datagrams = [(_LOAD, 0, 0, _ARG1), (_JSET, 0, 1, _SOCK_DGRAM), _REFUSE] if shared_host else []
    code += _when_call(_SOCKETPAIR, [*_match_any(_ARG0, SOCKET_FAMILIES), *no_datagrams])

    if shared_host:
        code += _when_call(_SETPRIORITY, _match_zero(_ARG0, _ARG1))
        for number in OWN_PROCESS_CALLS.values():
            code += _when_call(number, _match_zero(_ARG0))
        # mono sets SCHED_OTHER on its threads by their ids, and complains on stdout if that fails. So for this policy
        # the call is skipped, and reports success.
        skip_call = [(_LOAD, 0, 0, _ARG1), (_JEQ, 0, 1, 0), (_RET, 0, 0, _ERRNO), _REFUSE]
        code += _when_call(_SETSCHEDULER, [(_LOAD, 0, 0, _ARG0), (_JEQ, len(skip_call), 0, 0), *skip_call])

    code.append((_RET, 0, 0, _ALLOW))
    return b"".join(struct.pack("=HBBI", *instruction) for instruction in code)


def _when_call(call: int, body: list[_Instruction]) -> list[_Instruction]:
    """Run `body` for `call`; where the body falls through, the call is allowed."""
    return [(_JEQ, 0, len(body) + 1, call), *body, (_RET, 0, 0, _ALLOW)]


def _match_zero(*words: int) -> list[_Instruction]:
    """Deny the call unless all these 32-bit words of its arguments are 0."""
    return [step for word in words for step in ((_LOAD, 0, 0, word), (_JEQ, 1, 0, 0), _REFUSE)]


def _match_any(word: int, values: tuple[int, ...]) -> list[_Instruction]:
    """Deny the call with EAFNOSUPPORT unless this word of its arguments has one of the values."""
    tests = [(_JEQ, len(values) - i, 0, value) for i, value in enumerate(values)]
    return [(_LOAD, 0, 0, word), *tests, (_RET, 0, 0, _ERRNO | _EAFNOSUPPORT)]
