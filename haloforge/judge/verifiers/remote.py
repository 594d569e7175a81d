"""Uploads files to a Windows machine over ssh, and runs commands there.

It uses the system's OpenSSH client, which knows the user's ssh config, agents, jump hosts and host keys, and shares one
connection among all samples (ControlMaster). A sample is sent as a file over SFTP, and never appears in a remote
command line. Commands are written so that they mean the same in cmd and in PowerShell.

A remote folder's name encodes the machine, process id and start time of its creator, so that a later connection can
recognise and delete abandoned folders.
"""

from __future__ import annotations

import contextlib
import hashlib
import itertools
import os
import random
import re
import shutil
import socket
import subprocess
import tempfile
import threading
import time
import weakref
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from haloforge.core.errors import SandboxFault
from haloforge.judge.verifiers.base import make_printable

CONNECT_S = 10
"""The wall-clock limit for connecting."""
TRANSFER_S = 30
"""The wall-clock limit for uploading a file or removing a folder."""
IDLE_TIMEOUT_S = 60
"""An idle connection closes itself after this time, even if haloforge was killed."""
MAX_OUTPUT_BYTES = 1 << 20
"""The default output limit of a command."""
STALE_AFTER_S = 24 * 3600
"""A folder created by another machine counts as abandoned at this age."""
_FOLDER_NAME = re.compile(r"haloforge-(?P<machine>[0-9a-f]{8})-(?P<pid>\d+)-(?P<started>\d+)-(?P<made>\d+)-\d+")
_numbers = itertools.count()


class SshFault(SandboxFault):
    """The connection or the other machine failed, not the sample."""


@dataclass
class CommandResult:
    code: int
    stdout: bytes
    stderr: bytes
    timed_out: bool = False
    output_exceeded: bool = False

    @property
    def message(self) -> str:
        return make_printable(self.stderr) or make_printable(self.stdout)


class WindowsMachine:
    """One connection, made when it is first needed; threads may share it."""

    def __init__(self, host: str, user: str, port: int, ssh_key: str | None, known_hosts: str | None) -> None:
        """Where `user`, `ssh_key` or `known_hosts` is empty, ssh's own config decides."""
        self.host = host
        self.user = user
        self.port = port
        self.ssh_key = ssh_key
        self.known_hosts = known_hosts
        self.scratch: Path | None = None
        """The local folder that holds the connection's control socket."""
        self._connecting = threading.Lock()
        self._socket: Path | None = None
        self._left: set[str] = set()
        """Remote folders that could not be removed yet."""

    def put(self, file_name: str, text: str) -> str:
        """Create a remote folder with one file, and return the folder's name."""
        self._ensure_connected()
        assert self.scratch is not None
        for name in tuple(self._left):
            self.remove(name)

        folder = (
            f"haloforge-{_name_machine()}-{os.getpid()}-{_read_start_time('self')}-{int(time.time())}-{next(_numbers)}"
        )
        with tempfile.TemporaryDirectory(dir=self.scratch) as local_folder:
            Path(local_folder, file_name).write_bytes(text.encode("utf-8", "replace"))
            try:
                self._sftp(f"mkdir {folder}\nput {file_name} {folder}/{file_name}\n", local_folder)
            except SshFault:
                self._left.add(folder)
                raise
        return folder

    def remove(self, folder: str) -> None:
        """Remove a remote folder, or remember to do so later. Never raises."""
        self._left.add(folder)
        with contextlib.suppress(SshFault):
            result = self.run(f"cmd /c rmdir /s /q {folder}", TRANSFER_S)
            if not result.code and not result.stderr.strip():
                self._left.discard(folder)

    def run(self, command: str, limit_s: float, stdin: bytes = b"", most: int = MAX_OUTPUT_BYTES) -> CommandResult:
        """Run a command on the other machine. Raises SshFault where the connection fails."""
        result = _run_captured(["ssh", *self._options(), "-T", self.host, command], stdin, limit_s, most)
        # 255 is ssh's own exit code for a fault, but a program may end with it too.
        if result.code == 255 and not result.output_exceeded and not self._is_connection_alive():
            self._lost()
            raise SshFault(f"the connection to {self.host} broke: {result.message or 'ssh gave no message'}")
        return result

    def close(self) -> None:
        """End the connection; the next command makes a new one."""
        if self._socket:
            for name in tuple(self._left):
                self.remove(name)
        if self.scratch is not None:
            self._finalizer()
            self.scratch = self._socket = None

    def _sftp(self, batch: str, local_folder: str | Path) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host
        result = _run_captured(
            ["sftp", "-q", *self._options(), "-b", "-", host], batch.encode(), TRANSFER_S, cwd=local_folder
        )
        if result.code or result.timed_out:
            self._lost()
            raise SshFault(f"sftp to {self.host}: {result.message or 'no answer'}")
        return result.stdout.decode("utf-8", "replace")

    def _options(self, master: bool = False) -> list[str]:
        settings = {
            "BatchMode": "yes",
            "StrictHostKeyChecking": "yes",
            "ConnectTimeout": CONNECT_S,
            "ServerAliveInterval": 5,
            "ServerAliveCountMax": 3,
            "ForwardAgent": "no",
            "ForwardX11": "no",
            "ClearAllForwardings": "yes",
            "PermitLocalCommand": "no",
            "LogLevel": "ERROR",
            "Port": self.port,
            "ControlMaster": "yes" if master else "no",
            "ControlPath": self._socket,
            "ControlPersist": IDLE_TIMEOUT_S,
        }
        if self.user:
            settings["User"] = self.user
        if self.known_hosts:
            settings["UserKnownHostsFile"] = f'"{self.known_hosts}"'

        options = ["-i", self.ssh_key, "-o", "IdentitiesOnly=yes"] if self.ssh_key else []
        for name, value in settings.items():
            options += ["-o", f"{name}={value}"]
        return options

    def _ensure_connected(self) -> None:
        """Connect if needed, and then remove the remote folders that were abandoned earlier. Raises SshFault."""
        with self._connecting:
            if self._socket is not None and self._socket.exists():
                return

            if self.scratch is None:
                base = tempfile.gettempdir()
                base = base if len(base) < 50 else "/tmp"  # a socket's path is limited to 107 bytes, and ssh adds 17
                self.scratch = Path(tempfile.mkdtemp(prefix="haloforge-ssh-", dir=base))
                self._finalizer = weakref.finalize(self, _end, self.scratch, self.host)

            for retries_left in (2, 1, 0):
                self._socket = self.scratch / f"c{next(_numbers)}"
                # Output goes to a file: the master stays in the background, and would keep a pipe open.
                with tempfile.TemporaryFile(dir=self.scratch) as output_file:
                    master = ["ssh", *self._options(master=True), "-N", self.host]
                    result = _run_with_deadline(master, output_file, 2 * CONNECT_S)
                if result.code == 0:
                    break

                self._socket = None
                message = result.message or f"no answer within {2 * CONNECT_S} s"
                is_permanent = re.search(r"Permission denied|[Hh]ost key|Bad configuration|Could not resolve", message)
                if is_permanent or not retries_left:
                    as_user = f"{self.user}@{self.host}" if self.user else self.host
                    raise SshFault(f"ssh to {as_user}, port {self.port}: {message}; {self._remedy(message)}")
                time.sleep(random.uniform(0.2, 1.0))  # sshd refuses some connections if many verifiers start at once

        names = self._sftp("ls -1\n", self.scratch).split()
        for name in names:
            match = _FOLDER_NAME.fullmatch(name.rpartition("/")[2])
            if match and _is_stale(match):
                self.remove(match[0])

    def _remedy(self, text: str) -> str:
        if "Permission denied" in text:
            return f"give a key that the machine accepts (ssh_key is {self.ssh_key}), and the right user"
        if re.search(r"[Hh]ost key", text):
            file = self.known_hosts or "~/.ssh/known_hosts"
            return (
                f"compare its key with what `ssh-keyscan -p {self.port} {self.host}` says, and add that to {file} on "
                "every node that verifies"
            )
        return "check that the machine is running, and that host and port are right"

    def _is_connection_alive(self) -> bool:
        if self._socket is None or not self._socket.exists():
            return False
        checks = (
            ["ssh", "-O", "check", "-o", f"ControlPath={self._socket}", self.host],
            ["ssh", *self._options(), "-T", self.host, "cmd /c ver"],
        )
        return not any(_run_captured(argv, b"", CONNECT_S).code for argv in checks)

    def _lost(self) -> None:
        """Drop the connection, so that the next sample makes a new one."""
        if self._socket is not None:
            _exit(self._socket, self.host)
            self._socket.unlink(missing_ok=True)
            self._socket = None


def _end(scratch: Path, host: str) -> None:
    for path in scratch.glob("c*"):
        _exit(path, host)
    shutil.rmtree(scratch, ignore_errors=True)


def _exit(control: Path, host: str) -> None:
    with contextlib.suppress(OSError, subprocess.TimeoutExpired):
        subprocess.run(["ssh", "-O", "exit", "-o", f"ControlPath={control}", host], capture_output=True, timeout=5)


def _run_with_deadline(argv: Sequence[str], output_file: IO[bytes], limit_s: float) -> CommandResult:
    try:
        process = subprocess.run(
            argv, stdin=subprocess.DEVNULL, stdout=output_file, stderr=output_file, timeout=limit_s, check=False
        )
    except subprocess.TimeoutExpired:
        return CommandResult(-1, b"", b"", timed_out=True)
    except OSError as e:
        raise SshFault(f"cannot start {argv[0]}: {e}") from e
    output_file.seek(0)
    return CommandResult(process.returncode, b"", output_file.read(MAX_OUTPUT_BYTES))


def _run_captured(
    argv: Sequence[str], stdin: bytes, limit_s: float, max_bytes: int = MAX_OUTPUT_BYTES, cwd: str | Path = "/"
) -> CommandResult:
    """Run a local command with output and time limits. Raises SshFault where it cannot be started."""
    result = CommandResult(0, b"", b"")
    with tempfile.TemporaryFile() as stdin_file:
        stdin_file.write(stdin)
        stdin_file.seek(0)
        try:
            process = subprocess.Popen(argv, stdin=stdin_file, stdout=subprocess.PIPE, stderr=subprocess.PIPE, cwd=cwd)
        except OSError as e:
            raise SshFault(f"cannot start {argv[0]}: {e}") from e

    def read(name: str, pipe: IO[bytes]) -> None:
        with pipe:
            setattr(result, name, pipe.read(max_bytes))
            if pipe.read(1):
                result.output_exceeded = True
                process.kill()

    streams = (("stdout", process.stdout), ("stderr", process.stderr))
    readers = [threading.Thread(target=read, args=stream, daemon=True) for stream in streams]
    for reader in readers:
        reader.start()

    try:
        result.code = process.wait(limit_s)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()
        result.timed_out = True
        result.code = -1
    for reader in readers:
        reader.join(5)
    return result


def _name_machine() -> str:
    """Return an id of this machine and PID namespace, since process ids are only unique within a namespace."""
    identity = f"{socket.gethostname()} {os.readlink('/proc/self/ns/pid')}"
    return hashlib.sha256(identity.encode()).hexdigest()[:8]


def _read_start_time(pid: str) -> str:
    """Return a process's start time by the kernel's clock, or "" if it does not exist."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[19]
    except OSError:
        return ""


def _is_stale(match: re.Match[str]) -> bool:
    """Return whether a remote folder is no longer in use."""
    if match["machine"] == _name_machine():
        return _read_start_time(match["pid"]) != match["started"]
    return time.time() - int(match["made"]) > STALE_AFTER_S
