"""Kills processes that must not outlive this one: vLLM's engine processes, a Ray that we started, sandboxes.

These processes inherit an environment variable, the leash. A watcher process in its own session waits for the owner to
end, even by SIGKILL. It then kills every process that has the variable, or has a file open in one of the owner's
folders. That covers what was started with exec after the variable was set, but not a process that clears its
environment and has nothing open there.

Python's shared memory and semaphores outlive their processes, and the process that would remove them is killed too. So
the watcher notes which of them the processes have mapped before killing them, and removes those. It spares any that are
older than the watch, belong to another user, or are still mapped by a living process.
"""

from __future__ import annotations

import os
import secrets
import sys
from functools import cache
from subprocess import DEVNULL, PIPE, Popen

VARIABLE_PREFIX = "HALOFORGE_LEASH_"

# The watcher's source. `_watch` runs it with `python -c`.
_WATCH = r"""
import ctypes, os, select, shutil, signal, sys, time
owner, name, grace, folders = int(sys.argv[1]), sys.argv[2].encode(), float(sys.argv[3]), sys.argv[5:]
at_once = sys.argv[4] == "at once"
began, shared = time.time(), set()
if os.fork():  # no child of the owner: Ray's workers kill their children when they end
    os._exit(0)
os.setsid()
fd = ctypes.CDLL(None).syscall(434, owner, 0)  # pidfd_open, which conda's Python lacks; below 0: it has ended
if fd >= 0 and not at_once:
    sys.stdout.write("held\n"); sys.stdout.flush()
def ours(pid):
    with open(f"/proc/{pid}/stat") as f:
        if f.read().rsplit(")", 1)[1].split()[0] == "Z":
            return False
    with open(f"/proc/{pid}/environ", "rb") as f:
        environment = f.read()
    if name in environment:
        return True
    # A process that rewrites its title writes over its environment too: then what it has open tells.
    links = [os.readlink(f"/proc/{pid}/fd/{fd}") for fd in os.listdir(f"/proc/{pid}/fd")]
    return any(link.startswith(folder + "/") for link in links for folder in folders)
def held():
    found = []
    for pid in os.listdir("/proc"):
        if pid.isdigit() and int(pid) not in (owner, os.getpid()):
            try:
                if ours(pid):
                    found.append(int(pid))
            except (OSError, IndexError):  # it ended while we looked; its stat may then read as empty
                pass
    return found
def mapped(pids):
    found = set()  # inodes: a semaphore's file is mapped under a name that is gone by then
    for pid in pids:
        try:
            with open(f"/proc/{pid}/maps") as f:
                found.update(int(line.split()[4]) for line in f if " /dev/shm/" in line)
        except OSError:
            pass
    return found
if fd >= 0 and not at_once:
    select.select([fd], [], [])
shared |= mapped(held())
time.sleep(grace)
clean, deadline = 0, time.monotonic() + 30
while clean < 2 and time.monotonic() < deadline:
    pids = held()
    clean = 0 if pids else clean + 1
    for pid in pids:
        try:
            os.kill(pid, signal.SIGKILL)
        except OSError:
            pass
    time.sleep(0.2)
shared -= mapped(filter(str.isdigit, os.listdir("/proc")))
for entry in os.scandir("/dev/shm") if shared else ():
    try:
        now = entry.stat(follow_symlinks=False)
        python_s = entry.name.startswith(("psm_", "sem.mp-"))
        if python_s and now.st_ino in shared and now.st_uid == os.getuid() and now.st_ctime >= began:
            os.unlink(entry.path)
    except OSError:  # gone already
        pass
for folder in folders:
    shutil.rmtree(folder, ignore_errors=True)
"""


def make_token() -> str:
    """Return a fresh name for the environment variable that marks one owner's processes."""
    return VARIABLE_PREFIX + secrets.token_hex(6)


def kill_at_exit(name: str, *, grace_s: float = 0.5, folders: tuple[str, ...] = ()) -> None:
    """Start a watcher that, when this process ends, kills every process with `name` in its environment.

    `name` comes from `make_token()` and must be in the environment that the processes are started with
    (`os.environ[name] = "1"`, or Ray's `runtime_env`). `grace_s` lets an orderly end finish first;
    `folders` are removed afterwards.
    """
    _watch(name, grace_s, "at its end", folders)


@cache
def hold_children() -> str:
    """Return the variable that ends a child and all its descendants with this process, even those that detach."""
    token = make_token()
    kill_at_exit(token)
    return token


def make_free_environment() -> dict[str, str]:
    """Return this process's environment without any leash, for a child that is meant to outlive it."""
    return {name: value for name, value in os.environ.items() if not name.startswith(VARIABLE_PREFIX)}


def kill_now(name: str, *, folders: tuple[str, ...] = ()) -> None:
    """Kill every other process with `name` in its environment and remove the folders. Returns when that is done."""
    _watch(name, 0, "at once", folders)


def _watch(name: str, grace_s: float, when: str, folders: tuple[str, ...]) -> None:
    command = [sys.executable, "-I", "-S", "-c", _WATCH, str(os.getpid()), name, str(grace_s), when, *folders]
    with Popen(command, stdin=DEVNULL, stdout=PIPE, stderr=DEVNULL, env=make_free_environment()) as watcher:
        assert watcher.stdout is not None
        watcher.stdout.readline()  # wait until the watcher is watching, or for "at once" until it has finished
