"""Asks the actors of a run for their status, from another process.

Actors answer `status()` while they work, in a concurrency group of its own.
"""

from __future__ import annotations

from typing import Any

import ray
from ray.exceptions import GetTimeoutError, RayError

from haloforge.core.errors import BadInput

STATUS_TIMEOUT_S = 10.0


def fetch_statuses(address: str, namespace: str) -> dict[str, dict[str, Any]]:
    """Return the status of each named actor. For one that does not answer, "doing" gives the reason.

    Raises:
        BadInput: no Ray answers at the address.
    """
    try:
        ray.init(address=address, namespace=namespace, log_to_driver=False, logging_level="ERROR")
    except (ConnectionError, RuntimeError, RayError) as e:
        raise BadInput(f"no Ray answers at {address}: {e}; leave out --actors to read only the run folder") from e
    try:
        names = sorted(ray.util.list_named_actors())
        calls = {name: ray.get_actor(name).status.options(name="status").remote() for name in names}
        return {name: _get_status(call) for name, call in calls.items()}
    finally:
        ray.shutdown()


def _get_status(call: Any) -> dict[str, Any]:
    try:
        return ray.get(call, timeout=STATUS_TIMEOUT_S)
    except GetTimeoutError:
        return {"doing": f"no answer within {STATUS_TIMEOUT_S:g} s"}
    except RayError as e:
        return {"doing": f"gone: {str(e).partition(chr(10))[0]}"}
