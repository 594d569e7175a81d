"""Checks that this machine has the same Ray, Python and haloforge as a cluster's head, before it joins."""

from __future__ import annotations

import platform
import sys

from haloforge import __version__
from haloforge.core.errors import BadInput
from haloforge.progress.terminal import exit_on_error


def fetch_head_versions(address: str) -> dict[str, str]:
    """Return the head's versions of Ray and Python, and of haloforge if cluster/head.sh started it.

    Raises:
        BadInput: the token is wrong, or no Ray head listens at the address.
    """
    from haloforge.actors import ray_internals
    from haloforge.actors.connection_checks import check_reachable, open_head_client

    check_reachable(address, "ADDRESS")
    client = open_head_client(address)
    nodes = client.get_all_node_info(timeout=10).values()
    labels = next((dict(node.labels) for node in nodes if node.is_head_node), {})
    versions = ray_internals.read_head_versions(client)
    if labels.get("haloforge"):
        return versions | {"haloforge": labels["haloforge"]}
    return versions


def check_versions(address: str) -> str:
    """Describe the versions that this machine shares with the head. Raises BadInput if one differs."""
    import ray

    head_versions = fetch_head_versions(address)
    local_versions = {"ray": ray.__version__, "python": platform.python_version(), "haloforge": __version__}
    diffs = [
        f"{name} {local_versions[name]} here, {version} there"
        for name, version in head_versions.items()
        if local_versions[name] != version
    ]
    if diffs:
        raise BadInput(
            f"this machine ({sys.executable}) and the head at {address} differ: {'; '.join(diffs)}; install the head's "
            'versions here (same Python, same checkout, `make setup` or `pip install ".[cluster]"`), then join again'
        )
    return ", ".join(f"{name} {version}" for name, version in head_versions.items())


if __name__ == "__main__":
    with exit_on_error(quiet=True):
        if sys.argv[1] == "--ray":  # join.sh asks which Ray version to install
            print(fetch_head_versions(sys.argv[2])["ray"])
        else:
            print(f"same as the head: {check_versions(sys.argv[1])}")
