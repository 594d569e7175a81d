"""The engine server: a Ray driver that holds Ray and one generator for the steps of `improve` and `benchmark full`.

The server owns the generator actor, so on any cluster the engine ends when the server does. An engine that the server
keeps running from one step to the next is called "kept". The steps' side is in haloforge/processes/engine_link.py.
"""

from __future__ import annotations

import asyncio
import os
import time
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, NamedTuple

import ray

from haloforge.actors.cluster import Cluster, Node, connect, get_node_gpus, list_settled_nodes, pin_to_node
from haloforge.actors.generator import RayGenerator
from haloforge.config import ClusterBlock
from haloforge.core.errors import HaloforgeError
from haloforge.engine.settings import EngineSettings, can_reuse_engine
from haloforge.processes import engine_link
from haloforge.progress.terminal import ERROR_FILE_VARIABLE, exit_on_error

ENGINE_ANSWER_TIMEOUT_S = 60.0


@dataclass(frozen=True)
class EngineOrder:
    """The engine that a step needs, and the resources that Ray is to reserve for it."""

    settings: EngineSettings
    node: Node
    cpus: float
    gpus: float
    env: dict[str, str]
    weights: str = ""
    """The model's fingerprint. It is set only for an engine that the engine server keeps."""

    def create_generator(self, number: int = 0, is_kept: bool = False) -> RayGenerator:
        place = {**pin_to_node(self.node), "num_cpus": self.cpus, "num_gpus": self.gpus}
        return RayGenerator(self.settings, place, self.env, number, is_kept)

    def serves(self, other: EngineOrder) -> bool:
        """Whether an engine that was started for this order can be reused for `other`."""
        ours = (self.node.id, self.cpus, self.gpus, self.env, self.weights)
        theirs = (other.node.id, other.cpus, other.gpus, other.env, other.weights)
        return ours == theirs and can_reuse_engine(self.settings, other.settings)


class _KeptEngine(NamedTuple):
    order: EngineOrder
    generator: RayGenerator

    def is_healthy(self) -> bool:
        return bool(_await(self.generator.status()).get("healthy"))


class EngineServer:
    """Holds Ray and the engine. Steps call its public methods through an `EngineLink`, one step at a time."""

    def __init__(self, until_end: ExitStack) -> None:
        self._until_end = until_end
        self._cluster: Cluster | None = None
        self._engine: _KeptEngine | None = None

    def describe_cluster(self, settings: ClusterBlock, debug: bool) -> Cluster:
        """Start or join Ray at the first call. Return the cluster as it would be without the kept engine."""
        if self._cluster is None:
            self._until_end.enter_context(exit_on_error(debug, quiet=True))
            address = os.environ.pop(engine_link.ADDRESS_VARIABLE)  # Ray's leash spares processes that have it
            name = Path(address).parent.name.removeprefix("haloforge-")
            self._cluster = self._until_end.enter_context(connect(name, settings))
            return self._cluster

        engine_node = self._engine.order.node if self._engine else None
        return replace(self._cluster, nodes=list_settled_nodes(engine_node))

    def provide_engine(self, needed: EngineOrder, settings: EngineSettings) -> bool:
        """Reuse the running engine if it is healthy and fits `needed`; otherwise create one with `settings`.

        These may allow longer sequences than `needed`, so that later steps can reuse the engine too. Returns whether
        the engine was reused. The step finds the actor by its name.
        """
        if self._engine and self._engine.order.serves(needed) and self._engine.is_healthy():
            return True

        self.release_engine()
        node = replace(needed.node, gpu_readings=get_node_gpus(needed.node)) if needed.gpus else needed.node
        order = replace(needed, settings=settings, node=node)
        self._engine = _KeptEngine(order, order.create_generator())
        return False

    def release_engine(self, only_gpu: bool = False) -> None:
        if self._engine is None or (only_gpu and not self._engine.order.gpus):
            return

        generator = self._engine.generator
        self._engine = None
        _await(generator.close())
        generator.kill()

        # The next engine takes the same name, so wait until Ray has freed it.
        deadline = time.monotonic() + ENGINE_ANSWER_TIMEOUT_S
        while generator.name in ray.util.list_named_actors() and time.monotonic() < deadline:
            time.sleep(0.1)

    def serve_step(self, step: Connection) -> None:
        """Answer a step's calls until it is done. Raises EOFError or OSError if the step disconnects early."""
        while True:
            method, *arguments = step.recv()
            if method == engine_link.DONE:
                return
            try:
                reply = getattr(self, method)(*arguments)
            except HaloforgeError as e:
                reply = e
            step.send(reply)


def _await(call: Any) -> dict[str, Any]:
    """Return the reply of a call to the engine, which is empty if the engine is dead or hangs."""
    with suppress(HaloforgeError, TimeoutError):
        return asyncio.run(asyncio.wait_for(call, ENGINE_ANSWER_TIMEOUT_S)) or {}
    return {}


def main() -> None:
    os.environ.pop(ERROR_FILE_VARIABLE, None)  # it belongs to the step that started this process
    listener = engine_link.listen()
    os.dup2(2, 1)  # send stdout to stderr

    with ExitStack() as until_end:
        server = EngineServer(until_end)
        with suppress(EOFError, OSError):
            while True:
                with listener.accept() as step:
                    server.serve_step(step)
        os._exit(0)  # the leash kills a local Ray, and a cluster removes a dead driver's actors


if __name__ == "__main__":
    main()
