"""Allocates user ids for sandboxes when haloforge runs as root. No two open sandboxes on a machine share one.

The kernel limits processes per user id, and without namespaces a sample can reach everything that its user owns. Each
zygote has its own id, which its sandboxes use one after another.

A process claims an id by binding an abstract socket named after it. Only one process can do that, and the claim is
released when the process ends, even by a crash. Containers do not see each other's sockets, so each process starts its
search at a random id.
"""

from __future__ import annotations

import errno
import itertools
import random
import socket
from functools import cache

from haloforge.core.errors import SandboxFault

_UNASSIGNED_IDS = range(0x70000000, 0x80000000)
"""User ids that systemd, containers and directory services do not assign."""
_SMALL_CONTAINER_IDS = range(60001, 65534)
"""User ids for the root of a container that has only the usual 65536 ids."""
_SEARCH_START = random.SystemRandom().randrange(len(_UNASSIGNED_IDS))
"""The offset at which this process starts its search."""
attempts = itertools.count()


def claim_user_id() -> tuple[int, socket.socket]:
    """Claim a free user id. Return it and the socket that holds the claim until it is closed.

    Raises:
        SandboxFault: there is none.
    """
    for attempt in itertools.islice(attempts, len(_SMALL_CONTAINER_IDS)):
        claim = socket.socket(socket.AF_UNIX)
        try:
            claim.bind(f"\0haloforge-box-{choose_candidate_id(attempt)}")
            return choose_candidate_id(attempt), claim
        except OSError as e:
            claim.close()
            if e.errno != errno.EADDRINUSE:
                raise SandboxFault(f"cannot claim a user id for a sandbox: {e}") from e
    raise SandboxFault(
        f"all user ids from {_ids().start} to {_ids().stop - 1} are taken by sandboxes of other processes; end some"
    )


def choose_candidate_id(attempt: int) -> int:
    """Return the id that this process tries to claim at its attempt of that number."""
    return _ids()[(_SEARCH_START + attempt) % len(_ids())]


@cache
def _ids() -> range:
    """Return the ids that sandboxes may have here."""
    with open("/proc/self/uid_map") as f:
        rows = [[int(word) for word in line.split()] for line in f]
    for first, _, count in rows:
        if first <= _UNASSIGNED_IDS.start and _UNASSIGNED_IDS.stop <= first + count:
            return _UNASSIGNED_IDS
    return _SMALL_CONTAINER_IDS
