"""The parts of Ray that Ray calls private, and what is expected of each; all else of Ray is used as its docs say.

tests/actors/test_ray_internals.py holds these functions against the installed release. Import this module late, because
Ray takes a while to load.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any


def wait_for_dashboard(seconds: float) -> None:
    """How long `ray.init` waits for the dashboard. Expected: its code reads this constant; the variable of that name
    counts only when Ray is imported."""
    from ray._private import ray_constants

    ray_constants.RAY_DASHBOARD_STARTUP_TIMEOUT_S = int(seconds)


def read_free_resources() -> Mapping[str, Mapping[str, float]]:
    """Node's id → what nothing holds there, such as {"CPU": 3.0}. The public call gives sums over all nodes only."""
    from ray._private.state import available_resources_per_node

    return available_resources_per_node()


def set_process_title(title: str) -> None:
    """What `ps` shows. Ray has taken the room for it in its workers, so the package setproctitle finds none there."""
    from ray._raylet import setproctitle  # type: ignore[attr-defined, unused-ignore]

    setproctitle(title)


def use_token() -> None:
    """Speak to clusters with this user's token where there is one. `ray.init` itself looks for it too late."""
    from ray._private.authentication.authentication_token_setup import maybe_enable_token_auth_if_token_available

    logging.getLogger("ray._private.authentication.authentication_token_setup").setLevel(logging.ERROR)
    maybe_enable_token_auth_if_token_available(warn_if_disabled=False)


def make_head_client(address: str) -> Any:
    """A client of the head's own service at host:port. No public call speaks to a head before this machine has joined.

    Expected: `get_all_node_info(timeout=…)` gives nodes with `node_manager_address`, `state` (0: alive), `is_head_node`
    and `labels`.
    """
    from ray._raylet import GcsClient  # type: ignore[attr-defined, unused-ignore]

    return GcsClient(address=address)


def read_head_versions(client: Any) -> dict[str, str]:
    """ray and python of the head that this client speaks to."""
    from ray._common.usage.usage_lib import get_cluster_metadata

    metadata = get_cluster_metadata(client)
    return {"ray": metadata["ray_version"], "python": metadata["python_version"]}


def find_last_cluster() -> str | None:
    """host:port of the cluster that `ray start` last joined on this machine, whether or not it still runs."""
    from ray._private.services import find_bootstrap_address

    return find_bootstrap_address(None)


def walk_packed_files(folder: Path, excludes: Sequence[str], visit: Callable[[Path], None]) -> None:
    """Call `visit` with all that Ray packs from `folder` for a job. It is the very walk that makes the package."""
    from ray._private.runtime_env.packaging import _dir_travel, _get_excludes

    rules = [_get_excludes(folder, list(excludes))] if excludes else []
    _dir_travel(folder.absolute(), rules, visit, include_gitignore=True)


def read_package_limit() -> int:
    """Bytes of the largest package that Ray sends with a job."""
    from ray._private.runtime_env import packaging

    return int(packaging.GCS_STORAGE_MAX_SIZE)
