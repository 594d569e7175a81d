"""The link to the engine server, which keeps Ray and one engine running between the steps of a longer command.

The command offers an engine server, and the first step that needs Ray starts it (actors/engine_server.py).
A step stays connected for as long as it works. If it disconnects without sending DONE, the server shuts down with its
Ray and its engine, so after any failure the next step starts afresh.
"""

from __future__ import annotations

import os
import secrets
import select
import shutil
import signal
import socket
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from multiprocessing.connection import Client, Connection, Listener, answer_challenge, deliver_challenge
from subprocess import DEVNULL, PIPE, Popen
from typing import Any

from haloforge.core.errors import HaloforgeError, ProcessLost
from haloforge.processes import sockets

ADDRESS_VARIABLE = "HALOFORGE_KEEPER"
KEY_VARIABLE = "HALOFORGE_KEEPER_KEY"
SOCKET_NAME = "/socket"
DONE = "done"
ANSWER_TIMEOUT_S = 1800.0
"""The longest call starts Ray, which may take two tries."""
COMMAND = (sys.executable, "-P", "-m", "haloforge.actors.engine_server")


class EngineLink:
    """A step's connection to the engine server."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    def call(self, method: str, *arguments: Any) -> Any:
        """Call a method of the engine server. Raises its HaloforgeError, or ProcessLost if it is dead or hangs."""
        try:
            self._connection.send((method, *arguments))
            _wait_for_server(self._connection)
            reply = self._connection.recv()
        except (EOFError, OSError) as e:
            raise ProcessLost("the process that keeps Ray running between the steps died or hangs") from e
        if isinstance(reply, HaloforgeError):
            raise reply
        return reply


@contextmanager
def offer_engine_server() -> Iterator[None]:
    """Let the commands that this block runs with `run_child` share an engine server. It ends with the block."""
    folder = sockets.make_socket_folder("haloforge-steps-", len(SOCKET_NAME))
    os.environ.update({ADDRESS_VARIABLE: folder + SOCKET_NAME, KEY_VARIABLE: secrets.token_hex(16)})
    try:
        yield
    finally:
        stop_engine_server()
        del os.environ[ADDRESS_VARIABLE], os.environ[KEY_VARIABLE]
        shutil.rmtree(folder, ignore_errors=True)


def is_engine_server_offered() -> bool:
    return ADDRESS_VARIABLE in os.environ


def stop_engine_server() -> None:
    """End the engine server, if one runs, without waiting for it."""
    # Connecting and hanging up at once makes the server end.
    with suppress(OSError), socket.socket(socket.AF_UNIX) as client:
        client.connect(os.environ[ADDRESS_VARIABLE])


def release_engine(only_gpu: bool = False) -> None:
    """Free the memory of the kept engine, if there is one. With `only_gpu`, an engine on a CPU stays."""
    connection = _connect() if is_engine_server_offered() else None
    if connection:
        with suppress(ProcessLost), _hold(connection) as link:
            link.call("release_engine", only_gpu)


@contextmanager
def link_to_engine_server() -> Iterator[EngineLink]:
    """Connect to the offered engine server for the block, and start it first if it is not running."""
    connection = _connect()
    if connection is None:
        # The server inherits the parent command's leash, so it outlives this step but not the command.
        process = Popen(COMMAND, stdin=DEVNULL, stdout=PIPE, start_new_session=True)
        assert process.stdout is not None
        with process.stdout:
            select.select([process.stdout], [], [], ANSWER_TIMEOUT_S)  # it closes its output once it listens
        connection = _connect()
        if connection is None:
            raise ProcessLost("the process that keeps Ray running between the steps did not start")
    with _hold(connection) as link:
        yield link


def listen() -> Listener:
    """Open the engine server's socket, replacing that of an earlier server."""
    address = os.environ[ADDRESS_VARIABLE]
    with suppress(FileNotFoundError):
        os.unlink(address)
    return Listener(address, backlog=socket.SOMAXCONN, authkey=os.environ[KEY_VARIABLE].encode())


def _connect() -> Connection | None:
    key = os.environ[KEY_VARIABLE].encode()
    try:
        # Authenticate by hand: given the key, Client would wait for the server without a timeout.
        connection = Client(os.environ[ADDRESS_VARIABLE])
        _wait_for_server(connection)
        answer_challenge(connection, key)
        deliver_challenge(connection, key)
    except (EOFError, OSError):
        return None
    return connection


def _wait_for_server(connection: Connection) -> None:
    """Wait for a message. If none comes, kill the server, which frees its Ray and GPU, and raise TimeoutError."""
    if not connection.poll(ANSWER_TIMEOUT_S):
        with socket.socket(fileno=os.dup(connection.fileno())) as link:
            server_pid = link.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED)
        os.kill(server_pid, signal.SIGKILL)
        raise TimeoutError


@contextmanager
def _hold(connection: Connection) -> Iterator[EngineLink]:
    with connection:
        yield EngineLink(connection)
        with suppress(OSError):
            connection.send((DONE,))
