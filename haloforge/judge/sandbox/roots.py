"""The root file system of all sandboxes of one zygote: the toolchains, read-only, in a few mounts.

Each sandbox gets a copy, whose cost grows with the number of mounts, so the root is small and built only once.

Visible: the host's /usr, /bin and /lib, some files in /etc that compilers need, this Python's own folder, and the
caller's mounts. Hidden: home directories, the rest of /etc, /var, /run and most devices. /sys has only generated files.
"""

from __future__ import annotations

import _socket
import os
from struct import pack

from haloforge.judge.sandbox import kernel

HOST_FOLDERS = ("/usr", "/bin", "/sbin", "/lib", "/lib32", "/lib64", "/libx32")
HOST_FILES = ("/etc/alternatives", "/etc/ld.so.cache", "/etc/ld.so.conf", "/etc/ld.so.conf.d", "/etc/mono")
DEVICES = ("/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom")
_LINKS = (
    ("/proc/self/fd", "/dev/fd"),
    ("fd/0", "/dev/stdin"),
    ("fd/1", "/dev/stdout"),
    ("fd/2", "/dev/stderr"),
    ("../tmp", "/dev/shm"),  # libc keeps named semaphores there, such as the locks of Python's multiprocessing
)
MAX_CORES = 4
"""The most cores to report, so that programs with a thread per core stay within the sandbox's limits."""
_SIOCSIFFLAGS = 0x8914
_IFF_UP = 1
_HOSTS = {"/etc/hosts": "127.0.0.1 localhost box\n::1 localhost\n"}
_STAGING_FOLDER = "/tmp"
"""Any existing folder will do: a tmpfs is mounted over it, in a private mount namespace."""


def list_visible_paths(more: tuple[str, ...]) -> list[str]:
    """List the paths to bind read-only: the host's toolchain folders and `more`, without nested ones.

    Raises:
        FileNotFoundError: one of `more` is absent.
    """
    for path in more:
        os.stat(path)
    paths = {path for path in (*HOST_FOLDERS, *HOST_FILES) if os.path.exists(path) and not os.path.islink(path)}
    paths.update(more)
    folder_prefixes = tuple(f"{path}/" for path in paths)
    return sorted(path for path in paths if not path.startswith(folder_prefixes))


def enter_namespaces(root: bool) -> None:
    """Leave the host's namespaces, except the pid namespace: each sandbox gets a new one when it is cloned.

    Without root, that requires a user namespace, in which the user keeps its uid.
    """
    flags = kernel.NEWNS | kernel.NEWNET | kernel.NEWIPC | kernel.NEWUTS
    if root:
        kernel.unshare(flags)
    else:
        uid = os.geteuid()
        gid = os.getegid()
        kernel.unshare(flags | kernel.NEWUSER)
        for name, line in (("setgroups", "deny"), ("uid_map", f"{uid} {uid} 1"), ("gid_map", f"{gid} {gid} 1")):
            with open(f"/proc/self/{name}", "w") as f:
                f.write(line)

    try:  # noqa: SIM105
        kernel.unshare(kernel.NEWCGROUP)
    except OSError:
        pass  # a kernel without cgroups has none to hide
    _socket.sethostname("box")


def start_loopback() -> None:
    """Bring up the only interface of this process's own network."""
    import fcntl

    sock = _socket.socket(_socket.AF_INET, _socket.SOCK_DGRAM)
    fcntl.ioctl(sock.fileno(), _SIOCSIFFLAGS, pack("16sH22x", b"lo", _IFF_UP))
    sock.close()


def build_root(more: tuple[str, ...], root: bool, localhost: bool) -> None:
    """Make the root and move into it. Nothing of the old one can be reached afterwards."""
    bind_mounts = [(path, os.path.realpath(path)) for path in list_visible_paths(more)]
    links = [(os.readlink(path), path) for path in HOST_FOLDERS if os.path.islink(path)]

    # Pivot into a staging tmpfs, with the host's root at /old, and assemble the sandbox's root at /new.
    kernel.mount("none", "/", None, kernel.MS_REC | kernel.MS_PRIVATE)
    kernel.mount("tmpfs", _STAGING_FOLDER, "tmpfs", kernel.MS_NOSUID | kernel.MS_NODEV, "size=1m,nr_inodes=1k,mode=755")
    os.chdir(_STAGING_FOLDER)
    os.mkdir("old")
    os.mkdir("new")
    kernel.pivot_root(".", "old")
    os.chdir("/")

    kernel.mount("new", "/new", None, kernel.MS_BIND)
    for folder in ("proc", "dev", "work", "tmp"):
        os.mkdir(f"/new/{folder}", 0o755)
    for path, source in bind_mounts:
        _bind(f"/old{source}", f"/new{path}")
        kernel.close_mount(f"/new{path}")
    for device in DEVICES:
        _bind(f"/old{device}", f"/new{device}")
    for target, path in (*links, *_LINKS):
        os.symlink(target, f"/new{path}")
    for path, text in (_core_files() | (_HOSTS if localhost else {})).items():
        os.makedirs(os.path.dirname(f"/new{path}"), 0o755, exist_ok=True)
        with open(f"/new{path}", "w") as file:
            file.write(text)
    if not root:
        # In a user namespace, the kernel only allows mounting a new /proc if a complete one is already visible.
        kernel.mount("/old/proc", "/new/proc", None, kernel.MS_BIND | kernel.MS_REC)

    # Switch to the new root, detach the old one, and make the root read-only.
    os.chdir("/new")
    kernel.pivot_root(".", ".")  # this stacks the old root on top of the new one
    kernel.unmount(".")
    os.chdir("/")
    flags = kernel.MS_REMOUNT | kernel.MS_BIND | kernel.MS_RDONLY | kernel.MS_NOSUID | kernel.MS_NODEV
    kernel.mount("none", "/", None, flags)


def count_cores() -> int:
    """Return the number of cores that is reported to programs."""
    return min(MAX_CORES, len(os.sched_getaffinity(0)))


def _core_files() -> dict[str, str]:
    """Return path → content of the files that report the core count.

    libc (and so C++ and Python) reads the files in /sys/devices. Rust reads those of both cgroup versions.
    """
    cores = count_cores()
    core_range = f"0-{cores - 1}\n"
    return {
        "/sys/devices/system/cpu/online": core_range,
        "/sys/devices/system/cpu/possible": core_range,
        "/sys/fs/cgroup/cgroup.controllers": "cpu\n",
        "/sys/fs/cgroup/cpu.max": f"{cores * 100_000} 100000\n",
        "/sys/fs/cgroup/cpu/cpu.cfs_quota_us": f"{cores * 100_000}\n",
        "/sys/fs/cgroup/cpu/cpu.cfs_period_us": "100000\n",
    }


def make_mount_point(path: str, folder: bool) -> None:
    os.makedirs(path if folder else os.path.dirname(path), 0o755, exist_ok=True)
    if not folder:
        os.close(os.open(path, os.O_WRONLY | os.O_CREAT, 0o644))


def _bind(source: str, target: str) -> None:
    make_mount_point(target, os.path.isdir(source))
    kernel.mount(source, target, None, kernel.MS_BIND | kernel.MS_REC)
