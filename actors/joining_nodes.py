"""Adds verifiers on nodes that join the cluster while a command runs, once they have passed a self-test."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import asynccontextmanager

from haloforge.actors.calls import run_in_background
from haloforge.actors.cluster import Cluster, Node, list_nodes
from haloforge.actors.pool import VerifierPool
from haloforge.actors.survey import survey_node, warn_of_other_tools
from haloforge.actors.task_data import send_images
from haloforge.core.errors import HaloforgeError
from haloforge.core.records import Task

log = logging.getLogger("haloforge")

POLL_INTERVAL_S = 2.0


@asynccontextmanager
async def admit_joining_nodes(
    cluster: Cluster,
    pool: VerifierPool,
    languages: Sequence[str],
    max_verifiers: int | None,
    tasks: Collection[Task] = (),
) -> AsyncIterator[None]:
    """Watch for joining nodes while the block runs. An unusable node causes a warning, never an error.

    Args:
        max_verifiers: the limit for the whole pool; None means one verifier per free CPU.
        prompts: their images are sent to each joining node.
    """

    async def admit(node: Node) -> None:
        try:
            surveyed = await survey_node(node, pool.kind, pool.arguments, languages, pool.code, self_test=True)
            if surveyed.lacks:
                return
            await send_images(cluster, [node], tasks)
        except HaloforgeError as e:
            log.warning("no verifier on %s: %s", node, e)
            return

        warn_of_other_tools(surveyed, next(iter(pool.fingerprints.values()), None), languages)
        pool.fingerprints[node.ip] = surveyed.fingerprint

        count = node.free_cpus if max_verifiers is None else min(node.free_cpus, max_verifiers - pool.size)
        log.info("node %s has joined and passed its test; verifiers there: %d", node, count)
        for _ in range(count):
            pool.add(node)

    async def watch() -> None:
        known_nodes = {node.id: node for node in cluster.nodes}
        while True:
            await asyncio.sleep(POLL_INTERVAL_S)
            living_nodes = {node.id: node for node in await asyncio.to_thread(list_nodes)}
            for node_id in known_nodes.keys() - living_nodes.keys():
                log.warning("node %s is gone; the others go on", known_nodes.pop(node_id))
            for node in living_nodes.values():
                if node.id not in known_nodes and node.free_cpus:
                    known_nodes[node.id] = node
                    start(admit(cluster.adopt(node)))

    async with run_in_background() as start:
        start(watch())
        yield
