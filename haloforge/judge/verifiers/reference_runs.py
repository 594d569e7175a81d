"""A disk cache of reference solutions' runs, so that each is run only once per machine.

Each run has one file and a lock, because a task's samples reach several verifiers at the same time.
If a file is incomplete or unusable, the reference simply runs again.
"""

from __future__ import annotations

import hashlib
import json
import platform
from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import Any
from weakref import WeakKeyDictionary

from haloforge.core import paths
from haloforge.core.records import Task
from haloforge.judge.verifiers.base import Verifier
from haloforge.judge.verifiers.cache_keys import describe_circumstances, serialise_deciding_fields
from haloforge.judge.verifiers.installed import describe_machine

MAX_RECORD_BYTES = 256 * 1024
MAX_WAIT_S = 60.0
"""The wait for another process is limited, because that one may be suspended."""
POLL_S = 0.01
_fingerprints: WeakKeyDictionary[Verifier, dict[str, Any] | None] = WeakKeyDictionary()


def run_reference_once(verifier: Verifier, key: tuple[object, ...], run: Callable[[], tuple[Any, bool]]) -> Any:
    """Return the record of a reference's run: from disk if an equal verifier on this machine made it, else from `run`.

    Args:
        key: the task, or whatever else decides the run besides the verifier.
        run: returns a record that JSON can hold, and whether the reference worked. A failure is not kept.
    """
    if verifier not in _fingerprints:
        _fingerprints[verifier] = describe_machine(verifier)
    if (machine := _fingerprints[verifier]) is None:
        return run()[0]

    positional, named = verifier.created_with
    circumstances = describe_circumstances(verifier.name, named | {"turns": None}, machine)
    parts = [serialise_deciding_fields(part) if isinstance(part, Task) else part for part in key]
    # The host name is in the key because records hold CPU times, and machines may share a home directory.
    name = hashlib.sha256(ascii((platform.node(), circumstances, positional, parts)).encode()).hexdigest()
    folder = paths.home() / "cache" / "references"

    from filelock import FileLock, Timeout

    with ExitStack() as stack:
        file = None
        with suppress(OSError, ValueError):
            folder.mkdir(0o700, parents=True, exist_ok=True)
            file = stack.enter_context((folder / name).open("a+b", buffering=0))
            with suppress(Timeout):
                stack.enter_context(FileLock(folder / f"{name}.lock").acquire(MAX_WAIT_S, POLL_S))
            file.seek(0)
            return json.load(file)["record"]

        # There is no usable record. Other processes wait for the lock while the reference runs.
        record, worked = run()
        if not file or not worked:
            return record

        text = json.dumps({"record": record})
        if len(text) <= MAX_RECORD_BYTES:
            with suppress(OSError):
                file.truncate(0)
                file.write(text.encode())
        return record
