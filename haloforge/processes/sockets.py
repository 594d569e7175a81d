"""Finds free TCP ports, and temporary folders whose paths are short enough for Unix sockets."""

from __future__ import annotations

import random
import socket
import tempfile
from itertools import islice

from haloforge.core.errors import BadInput

MAX_SOCKET_PATH_BYTES = 107
RANDOM_SUFFIX_LENGTH = 8
"""Characters that mkdtemp adds."""
RAY_SOCKET_FOLDER = "haloforge-ray-", len("/session_2026-12-31_23-59-59_123456_1234567/sockets/dash_TaskEventsHead")
"""The name prefix of Ray's folder, and the length of the longest socket path inside it."""
LOCAL_DASHBOARD_PORT = 8266
"""The first port that the dashboard of a command's own Ray tries. Ray's default, 8265, is left to a cluster's head."""
PRIVATE_PORTS = range(20_000, 32_768)
"""Ports above those of Ray's workers, and below those that the kernel gives to outgoing connections."""
_claims: list[socket.socket] = []


def find_free_ports(count: int) -> list[int]:
    """Return ports on which nothing listens. While this process lives, no other haloforge command gets them."""
    ports = random.SystemRandom().sample(PRIVATE_PORTS, 100 * count)
    return list(islice(filter(_claim, ports), count))


def _claim(port: int) -> bool:
    """Reserve a port by binding an abstract socket named after it, because Ray takes seconds to bind the port."""
    claim = socket.socket(socket.AF_UNIX)
    with socket.socket() as probe:
        try:
            probe.bind(("", port))
            claim.bind(f"\0haloforge-port-{port}")
        except OSError:
            claim.close()
            return False
    _claims.append(claim)
    return True


def count_free_characters(prefix: str, inside: int) -> int:
    """Return how long the parent folder's path may be. The arguments are those of `make_socket_folder`."""
    return MAX_SOCKET_PATH_BYTES - 1 - len(prefix) - RANDOM_SUFFIX_LENGTH - inside


def make_socket_folder(prefix: str, inside: int) -> str:
    """Make a folder in the system's temporary folder, or in /tmp if socket paths there would be too long.

    Args:
        inside: the length of the longest socket path within the folder, including its leading slash.

    Raises:
        BadInput: neither folder is usable.
    """
    temp_dir = tempfile.gettempdir()
    for parent in (temp_dir, "/tmp"):
        if len(parent.encode()) <= count_free_characters(prefix, inside):
            try:
                return tempfile.mkdtemp(prefix=prefix, dir=parent)
            except OSError:  # no such folder, or nothing can be written there
                continue
    raise BadInput(
        f"the temporary folder {temp_dir} has {len(temp_dir.encode())} characters, but sockets leave room for "
        f"{count_free_characters(prefix, inside)}, and /tmp cannot be written: export TMPDIR=<a shorter path>"
    )
