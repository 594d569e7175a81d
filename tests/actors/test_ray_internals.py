"""Ray's private parts, held against the installed release: what breaks here breaks with a new Ray, and not in a run."""

from __future__ import annotations

import psutil
import pytest

from haloforge.actors import ray_internals
from haloforge.actors.cluster import connect
from haloforge.config import ClusterBlock
from haloforge.processes import sockets

ray = pytest.importorskip("ray")
pytestmark = [pytest.mark.xdist_group("actors"), pytest.mark.internals("ray")]


@pytest.fixture(scope="module")
def cluster():
    with pytest.MonkeyPatch.context() as environment:
        environment.delenv("RAY_ADDRESS", raising=False)
        with connect("test-internals", ClusterBlock()) as made:
            yield made


def test_a_head_says_its_nodes_their_free_resources_and_its_versions(cluster):
    (node,) = ray.nodes()
    assert ray_internals.read_free_resources()[node["NodeID"]]["CPU"] == node["Resources"]["CPU"]
    client = ray_internals.make_head_client(cluster.address)
    assert ray_internals.read_head_versions(client)["ray"] == ray.__version__
    (seen,) = client.get_all_node_info(timeout=10).values()
    assert (seen.node_manager_address, seen.state, seen.is_head_node) == (node["NodeManagerAddress"], 0, True)
    assert isinstance(dict(seen.labels), dict)


def test_a_local_ray_leaves_the_default_ports_of_agent_and_dashboard_to_a_head(cluster):
    (node,) = ray_internals.make_head_client(cluster.address).get_all_node_info(timeout=10).values()
    assert [getattr(node, name) in sockets.PRIVATE_PORTS for name in ray_internals.AGENT_PORTS] == [True] * 4
    assert int(cluster.dashboard.rpartition(":")[2]) > 8265


def test_a_local_ray_whose_logs_nobody_follows_has_no_log_monitor(cluster):
    commands = [" ".join(child.cmdline()) for child in psutil.Process().children()]
    assert any("raylet" in command for command in commands)
    assert not any("log_monitor.py" in command for command in commands)


def test_what_is_packed_follows_the_ignore_files_and_has_a_limit(tmp_path):
    for name in ("kept.py", "left.log", "model.bin", "cache.pyc"):
        (tmp_path / name).write_text("x")
    (tmp_path / ".gitignore").write_text("*.log\n")
    (tmp_path / ".rayignore").write_text("*.bin\n")
    found = ray_internals.list_packed_files(tmp_path, ["*.pyc"])
    assert {path.name for path in found} == {"kept.py", ".gitignore", ".rayignore"}
    assert ray_internals.read_package_limit() > 2**20


def test_the_wait_for_the_dashboard_is_what_rays_own_code_reads(monkeypatch):
    from ray._private import ray_constants

    monkeypatch.setattr(ray_constants, "RAY_DASHBOARD_STARTUP_TIMEOUT_S", 1)
    ray_internals.wait_for_dashboard(77)
    assert ray_constants.RAY_DASHBOARD_STARTUP_TIMEOUT_S == 77
