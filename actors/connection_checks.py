"""Checks the address of a Ray cluster, or the port of a new dashboard, before Ray is asked to use it.

`ray.init` waits up to two minutes for a cluster and then does not say what was wrong. So the port, the protocol, the
token and this machine's membership are checked first, which takes milliseconds.
"""

from __future__ import annotations

import os
import socket
from typing import Any

from ray.exceptions import RayError

from haloforge.actors import ray_internals
from haloforge.core.errors import BadInput
from haloforge.progress.terminal import summarise_error

CONNECT_TIMEOUT_S = 10.0
"""A cluster's port must answer within this many seconds."""
HTTP2_HELLO = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes([0, 0, 0, 4, 0, 0, 0, 0, 0])
"""The first bytes of a gRPC client. A server answers with its own SETTINGS frame, before it checks any token."""
HTTP2_SETTINGS = b"\x04"
TOKEN_REMEDY = (
    "copy ~/.ray/auth_token of the head node to the same place here (chmod 600), or set RAY_AUTH_TOKEN_PATH to a copy"
)


def check_reachable(address: str, key: str) -> None:
    """Raise BadInput unless a Ray head listens at host:port. `key` names the setting that the address came from."""
    host, colon, port = address.rpartition(":")
    if address == "auto":
        return
    if not colon or not port.isdigit() or "/" in host:
        raise BadInput(f"{key} is {address!r}, but must be host:port of the head node's Ray, such as 10.0.0.1:6379")

    try:
        with socket.create_connection((host.strip("[]"), int(port)), timeout=CONNECT_TIMEOUT_S) as connection:
            connection.sendall(HTTP2_HELLO)
            answer = connection.recv(9)
    except OSError as e:
        raise BadInput(
            f"no Ray cluster answers at {address} ({key}): {e.strerror or e}; start it there (cluster/head.sh), open "
            f"port {port} in its firewall, or unset {key} to run on this machine alone"
        ) from e

    # The fourth byte of an HTTP/2 frame's 9-byte header is its type.
    if answer[3:4] != HTTP2_SETTINGS and os.environ.get("RAY_USE_TLS") != "1":
        raise BadInput(
            f"what listens at {address} ({key}) is not Ray's own port: use the one that cluster/head.sh prints for "
            "joining (6379 by default), not the dashboard's"
        )


def open_head_client(address: str) -> Any:
    """Return a client of the head's control service (GCS). Raises BadInput if it refuses this machine's token."""
    try:
        return ray_internals.make_head_client(address)
    except (RayError, RuntimeError) as e:
        if "uthentic" in f"{type(e).__name__} {e}":  # "Authentication" or "unauthenticated"
            raise BadInput(f"the cluster at {address} refuses this machine's token; {TOKEN_REMEDY}") from e
        raise BadInput(
            f"Ray at {address} does not answer: {summarise_error(e)}; start it again there (cluster/head.sh)"
        ) from e


def check_joined(address: str) -> None:
    """Raises BadInput if this machine is not a node of the cluster. A driver needs Ray on its own machine."""
    if address == "auto":
        return
    nodes = open_head_client(address).get_all_node_info(timeout=CONNECT_TIMEOUT_S).values()
    addresses = sorted({node.node_manager_address for node in nodes if node.state == 0})  # 0: alive
    if not any(map(_is_local_address, addresses)):
        raise BadInput(
            f"this machine is none of the nodes of the cluster at {address} ({', '.join(addresses)}): join it with "
            "cluster/join.sh, or submit the run with cluster/submit.sh"
        )


def _is_local_address(address: str) -> bool:
    with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET) as probe:
        try:
            probe.bind((address, 0))
        except OSError:
            return False
    return True


def check_port_free(port: int) -> None:
    """Raises BadInput if the dashboard's port is already in use."""
    try:
        socket.create_server(("127.0.0.1", port)).close()
    except OSError as e:
        reason = os.strerror(e.errno or 0)
        raise BadInput(f"cannot use cluster.dashboard_port {port}: {reason}; choose another port, or unset it") from e
