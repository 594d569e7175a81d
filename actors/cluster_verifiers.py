"""Runs `haloforge verify` and `haloforge verifiers list` on an existing Ray cluster."""

from __future__ import annotations

import asyncio
import logging
import os
import secrets
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Any

from haloforge.actors import ray_internals
from haloforge.actors.cluster import connect
from haloforge.actors.connection_checks import check_reachable
from haloforge.actors.cpu_plan import spread_verifiers
from haloforge.actors.joining_nodes import admit_joining_nodes
from haloforge.actors.pool import VerifierPool
from haloforge.actors.survey import ask_node, survey_cluster
from haloforge.config import ClusterBlock
from haloforge.core.errors import BadInput, MissingTool
from haloforge.judge.api.machine import SelfTestResult, run_self_test

log = logging.getLogger("haloforge")

SELF_TEST_TIMEOUT_S = 600.0
"""The self-test of all verifiers takes minutes on a slow or busy node."""


def resolve_address(address: str) -> str:
    """Return the cluster's host:port, or raise BadInput if it does not answer.

    `auto` means RAY_ADDRESS, or else the cluster that this machine last joined. Ray itself would retry for minutes if
    that cluster is gone.
    """
    if address == "auto":
        address = os.environ.get("RAY_ADDRESS") or ray_internals.find_last_cluster() or ""
        if not address:
            raise BadInput(
                "--cluster: no Ray runs on this machine; start one with cluster/head.sh, or use --cluster HOST:PORT"
            )
    check_reachable(address, "--cluster")
    return address


@asynccontextmanager
async def start_verifiers(
    address: str, kind: str, settings: Mapping[str, Any], languages: Sequence[str]
) -> AsyncIterator[VerifierPool]:
    """Start one verifier per free CPU on the nodes that have the tools, at most `max_workers`.

    Raises BadInput if no cluster answers or no CPU is free, MissingTool if no node can verify.
    """
    arguments = {name: value for name, value in settings.items() if name != "max_workers"}
    with connect(f"verify-{secrets.token_hex(4)}", ClusterBlock(address=resolve_address(address))) as cluster:
        surveyed = await survey_cluster(cluster, kind, arguments, languages)
        if all(survey.lacks for survey in surveyed):
            reasons = "; ".join(f"{survey.node}: {survey.lacks}" for survey in surveyed)
            raise MissingTool(f"no node can verify: {reasons}")

        free_cpus = [0 if survey.lacks else survey.node.free_cpus for survey in surveyed]
        count = min(settings.get("max_workers", sum(free_cpus)), sum(free_cpus))
        if count < 1:
            raise BadInput("no node that can verify has a free CPU; wait until one has, or leave --cluster out")

        node_indices = spread_verifiers(count, free_cpus)
        pool = VerifierPool([cluster.nodes[i] for i in node_indices], kind, arguments)
        await pool.start()
        for i, node in enumerate(cluster.nodes):
            log.info("verifiers on %s: %d", node, node_indices.count(i))
        pool.fingerprints |= {cluster.nodes[i].ip: surveyed[i].fingerprint for i in sorted(node_indices)}

        async with admit_joining_nodes(cluster, pool, languages, settings.get("max_workers")):
            yield pool


async def run_self_tests(address: str) -> list[tuple[str, str, list[SelfTestResult]]]:
    """Run the verifiers' self-test on each node, and return its name, sandbox level (or error) and results."""
    with connect(f"verifiers-{secrets.token_hex(4)}", ClusterBlock(address=resolve_address(address))) as cluster:
        calls = (ask_node(node, run_self_test, timeout_s=SELF_TEST_TIMEOUT_S) for node in cluster.nodes)
        answers = await asyncio.gather(*calls)

        outcomes = []
        for node, answer in zip(cluster.nodes, answers, strict=True):
            level, results = answer if isinstance(answer, tuple) else (answer, [])
            outcomes.append((str(node), level, results))
        return outcomes
