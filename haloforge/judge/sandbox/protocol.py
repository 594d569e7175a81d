"""The messages between a sandbox's owner (the process that opened it), its zygote and its process 1.

Requests are length-prefixed marshalled tuples. Replies are fixed-size records, so untrusted code cannot inject objects.
"""

from __future__ import annotations

import _socket
import marshal
import os
from struct import Struct

TYPE_CHECKING = False  # importing typing would make every clone larger
if TYPE_CHECKING:
    from typing import Any

# The levels, strongest first.
NS = "ns"
LANDLOCK = "landlock"
RLIMITS = "rlimits"

REPORT_FORMAT = Struct("<iidqdi?")
"""Exit code, signal, cpu_s, peak bytes, wall_s, index into ENDINGS, and whether files remain in the sandbox."""
ENDINGS = (None, "cpu_limit", "wall_limit", "memory_limit", "output_limit", "violation")
BY_CPU = 1
BY_WALL = 2
BY_MEMORY = 3
BY_OUTPUT = 4
BY_VIOLATION = 5
BY_US = 6
"""Not in ENDINGS: the sandbox itself failed, for example because it could not fork. The reason is in stderr."""

# Messages between a zygote and its owner.
UP = b"up"  # the zygote is ready
ENDED = b"ended"  # its sandbox is gone with all its processes
KILL = b"kill"  # end the sandbox now

MAX_REQUEST_BYTES = 1 << 16
"""The size limit of a zygote's first message, which has its settings."""

CHANNEL_FD = 3
"""Where a call finds its channel."""

_LENGTH = Struct("<Q")


def pack_message(message: tuple[Any, ...]) -> bytes:
    blob = marshal.dumps(message)
    return _LENGTH.pack(len(blob)) + blob


def read_message(sock: _socket.socket) -> tuple[tuple[Any, ...] | None, int]:
    """Return the next message (None at end of file) and the descriptor that came with it (or -1)."""
    head, ancillary, _, _ = sock.recvmsg(_LENGTH.size, _socket.CMSG_SPACE(4), _socket.MSG_CMSG_CLOEXEC)
    received_fds = [fd for _, _, raw in ancillary for fd in memoryview(raw).cast("i")]
    rest = _read(sock.fileno(), _LENGTH.size - len(head)) if head else None
    blob = None if rest is None else _read(sock.fileno(), _LENGTH.unpack(head + rest)[0])
    return marshal.loads(blob) if blob else None, received_fds[0] if received_fds else -1


def _read(fd: int, count: int) -> bytes | None:
    parts = []
    while count:
        part = os.read(fd, min(count, 1 << 20))
        if not part:
            return None
        parts.append(part)
        count -= len(part)
    return b"".join(parts)


def read_whole_file(fd: int, most: int = 1 << 62) -> bytes:
    size = min(os.fstat(fd).st_size, most)
    os.lseek(fd, 0, os.SEEK_SET)
    return _read(fd, size) or b""


def send_message(fd: int, data: bytes | memoryview) -> None:
    while data:
        data = data[os.write(fd, data) :]
