"""Wraps every private Ray API that haloforge uses, and states what each is expected to do.

tests/actors/test_ray_internals.py checks these expectations against the installed release.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any


@contextmanager
def _replace(owner: Any, name: str, value: Any) -> Iterator[None]:
    original = getattr(owner, name)
    setattr(owner, name, value)
    try:
        yield
    finally:
        setattr(owner, name, original)


def wait_for_dashboard(seconds: float) -> None:
    """Set how long `ray.init` waits for the dashboard. Ray reads the variable of this name only on import."""
    from ray._private import ray_constants

    ray_constants.RAY_DASHBOARD_STARTUP_TIMEOUT_S = int(seconds)


AGENT_PORTS = ("dashboard_agent_listen_port", "metrics_agent_port", "metrics_export_port", "runtime_env_agent_port")


def announce_agent_ports(ports: Sequence[int] = ()) -> AbstractContextManager[None]:
    """Tell the raylet of a node that starts in this block its agents' ports, instead of letting it wait for them.

    The raylet aborts after waiting 15 s, too short on a busy machine. Ray is expected to call `Node.start_raylet`.

    Args:
        ports: values for AGENT_PORTS, for which `ray.init` has no arguments. `ray start` has options instead.
    """
    from ray import _raylet
    from ray._private import node

    native: Any = _raylet
    start_raylet = node.Node.start_raylet

    def start_with_ports(self: Any, *arguments: Any, **options: Any) -> None:
        self._ray_params.update(**dict(zip(AGENT_PORTS, ports, strict=False)))
        # The raylet takes the other three ports as options, but always reads this one from a file.
        if port := self._ray_params.dashboard_agent_listen_port:
            native.persist_port(self._session_dir, self._node_id, native.DASHBOARD_AGENT_LISTEN_PORT_NAME, port)
        start_raylet(self, *arguments, **options)

    return _replace(node.Node, "start_raylet", start_with_ports)


DASHBOARD_WITHOUT_REPORTS = """
import asyncio, runpy, sys
from ray.dashboard.modules.usage_stats.usage_stats_head import UsageStatsHead
UsageStatsHead.run = lambda self: asyncio.sleep(0)
runpy.run_path(sys.argv.pop(1), run_name="__main__")
"""


def prevent_usage_reports() -> AbstractContextManager[None]:
    """Keep the dashboard of a head that starts in this block from contacting anybody.

    Even with usage statistics off, its `UsageStatsHead.run` asks three cloud metadata services, and tells Ray's makers
    that the statistics are off. No option prevents that. Ray is expected to call `services.start_ray_process`.
    """
    from ray._private import ray_constants, services

    start_process = services.start_ray_process

    def start_without_reports(command: list[str], process_type: str, *arguments: Any, **options: Any) -> Any:
        if process_type == ray_constants.PROCESS_TYPE_DASHBOARD:
            script_index = next(index for index, word in enumerate(command) if word.endswith("dashboard.py"))
            command = [*command[:script_index], "-P", "-c", DASHBOARD_WITHOUT_REPORTS, *command[script_index:]]
        return start_process(command, process_type, *arguments, **options)

    return _replace(services, "start_ray_process", start_without_reports)


def omit_log_monitor() -> AbstractContextManager[None]:
    """Start no log monitor in this block. It polls the workers' logs ten times a second, even if no driver wants them.

    The dashboard reads the logs itself. `ray.init` has no option for this, and is expected to call
    `Node.start_log_monitor`.
    """
    from ray._private import node

    return _replace(node.Node, "start_log_monitor", lambda _node: None)


def start_dashboard_from(port: int) -> AbstractContextManager[None]:
    """Make `ray.init` in this block give its dashboard the first free port from `port` on, instead of from 8265."""
    from ray._private import ray_constants

    return _replace(ray_constants, "DEFAULT_DASHBOARD_PORT", port)


def read_free_resources() -> Mapping[str, Mapping[str, float]]:
    """Return each node's free resources by node id, such as {"CPU": 3.0}. The public API gives only cluster totals."""
    from ray._private.state import available_resources_per_node

    return available_resources_per_node()


def set_process_title(title: str) -> None:
    """Set the title that `ps` shows. The setproctitle package cannot, because Ray's workers have taken its buffer."""
    from ray._raylet import setproctitle  # type: ignore[attr-defined, unused-ignore]

    setproctitle(title)


def make_head_client(address: str) -> Any:
    """Return a client of the head's control service (GCS). No public API reaches a head before this node joins.

    Its `get_all_node_info(timeout=…)` is expected to give nodes with `node_manager_address`, `state` (0 means alive),
    `is_head_node` and `labels`.
    """
    from ray._raylet import GcsClient  # type: ignore[attr-defined, unused-ignore]

    return GcsClient(address=address)


def read_head_versions(client: Any) -> dict[str, str]:
    """Return the head's versions of Ray and Python."""
    from ray._common.usage.usage_lib import get_cluster_metadata

    metadata = get_cluster_metadata(client)
    return {"ray": metadata["ray_version"], "python": metadata["python_version"]}


def find_last_cluster() -> str | None:
    """Return the address of the cluster that `ray start` last joined on this machine, which may have ended since."""
    from ray._private.services import find_bootstrap_address

    return find_bootstrap_address(None)


def list_packed_files(folder: Path, excludes: Sequence[str] = ()) -> dict[Path, int]:
    """Return the size of each file that Ray would upload, honouring `.gitignore`, `.rayignore` and `excludes`."""
    from ray._private.runtime_env.packaging import _dir_travel, _get_excludes

    rules = [_get_excludes(folder, list(excludes))] if excludes else []
    paths: list[Path] = []
    _dir_travel(folder.absolute(), rules, paths.append, include_gitignore=True)
    return {path: path.stat().st_size for path in paths if path.is_file()}


def read_package_limit() -> int:
    """Return the size in bytes of the largest working directory that Ray uploads."""
    from ray._private.runtime_env import packaging

    return int(packaging.GCS_STORAGE_MAX_SIZE)


if __name__ == "__main__":  # cluster/environment.sh runs `ray start` this way
    sys.path.append(str(Path(__file__).parents[1]))  # a head may run from a checkout that is not installed
    from ray.scripts.scripts import main

    from haloforge.core.usage_reports import turn_off_usage_reports
    from haloforge.hardware.devices import move_amd_visibility

    turn_off_usage_reports()  # the node's workers and jobs inherit this
    move_amd_visibility()
    with announce_agent_ports(), prevent_usage_reports():
        main()
