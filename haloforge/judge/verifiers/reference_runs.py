"""Keeps what a reference solution did on disk, so that one process of a machine runs it for all, now and later.

Each run has a file, which is also its lock: a prompt's samples reach several verifiers at the same moment. A file that
is torn or cannot be used only means that the reference runs again.
"""

from __future__ import annotations

import fcntl
import hashlib
import json
import platform
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import IO, Any
from weakref import WeakKeyDictionary

from haloforge.core import paths
from haloforge.core.records import Task
from haloforge.judge.verifiers.base import Verifier
from haloforge.judge.verifiers.cache_keys import describe_circumstances, serialise_deciding_fields

MAX_RECORD_BYTES = 256 * 1024
MAX_WAIT_S = 60.0
"""The wait for another process is limited, because that one may be suspended."""
POLL_S = 0.01
_fingerprints: WeakKeyDictionary[Verifier, dict[str, Any] | None] = WeakKeyDictionary()


def run_reference_once(verifier: Verifier, key: tuple[object, ...], run: Callable[[], tuple[Any, bool]]) -> Any:
    """Return the record of a reference's run, from disk if such a verifier of this machine has made it before.

    Args:
        key: the task, or whatever else decides the run besides the verifier.
        run: returns a record that JSON can hold, and whether the reference worked. A failure is not kept.
    """
    if verifier not in _fingerprints:
        _fingerprints[verifier] = verifier.fingerprint()
    if (machine := _fingerprints[verifier]) is None:
        return run()[0]
    positional, named = verifier.created_with
    circumstances = describe_circumstances(verifier.name, named | {"turns": None}, machine)
    parts = [serialise_deciding_fields(part) if isinstance(part, Task) else part for part in key]
    # The host counts because records hold CPU times, and machines may share a home.
    name = hashlib.sha256(ascii((platform.node(), circumstances, positional, parts)).encode()).hexdigest()
    folder = paths.home() / "cache" / "references"
    with ExitStack() as stack:
        file = None
        with suppress(OSError, ValueError):
            folder.mkdir(0o700, parents=True, exist_ok=True)
            file = stack.enter_context((folder / name).open("a+b", buffering=0))
            _wait_for_lock(file)
            stack.callback(fcntl.flock, file, fcntl.LOCK_UN)  # closing is not enough after a fork
            file.seek(0)
            return json.load(file)["record"]
        record, worked = run()
        if file and worked and len(text := json.dumps({"record": record})) <= MAX_RECORD_BYTES:
            with suppress(OSError):
                file.truncate(0)
                file.write(text.encode())
        return record


def _wait_for_lock(file: IO[bytes]) -> None:
    for _ in range(int(MAX_WAIT_S / POLL_S)):
        with suppress(BlockingIOError):
            return fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        time.sleep(POLL_S)
