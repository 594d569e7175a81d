"""Sends a project to a node of a cluster, and checks that its tests work there."""

from __future__ import annotations

import asyncio
import logging
import os
from contextlib import closing
from pathlib import Path

from haloforge.judge import sandbox
from haloforge.judge.kinds.project.rechecking import Rechecker
from haloforge.judge.kinds.project.stored import locate_project, locate_sent_project, read_project
from haloforge.judge.kinds.project.suites import SuitePool
from haloforge.judge.kinds.record import Node

log = logging.getLogger("haloforge")


async def send_project(node: Node, path: str) -> str:
    """Prepare a node for the project's tasks, and return why it cannot verify them, or "" if it can.

    A node that lacks the project's environment is not sent the project. Any node but the driver's must also pass every
    test of the project that passes on the driver's node.
    """
    project = read_project(path)
    missing, has_project = await node.run("find project", _check_node, path, project.list_needs())
    if missing:
        return f"it has not got {missing} of the environment of {project.name}"

    if not has_project:
        content = (locate_project(path) or Path(path)).read_bytes()
        log.info("sending the project %s (%.1f MiB) to %s", project.name, len(content) / 2**20, node)
        await node.run("send project", _store, path, content)

    # Run the project's tests on the node, and rerun here those that fail there.
    if node.is_here:
        return ""
    failing = await node.run("test project", _find_failing, path)
    failing_here = await asyncio.to_thread(_find_failing, path, failing)
    for part_index, test_indices in enumerate(failing):
        for test_index in test_indices:
            if test_index not in failing_here[part_index]:
                test = project.parts[part_index].tests[test_index]
                return f"{test} of {project.name} fails there on the project's own code"
    return ""


def _find_failing(path: str, test_indices: list[list[int]] | None = None) -> list[list[int]]:
    """Return the indices of the recorded tests that fail on this machine, for each part of the project.

    If `test_indices` is given, only those tests are run.
    """
    parts = read_project(path).parts
    indices_to_run = test_indices or [list(range(len(part.tests))) for part in parts]
    with closing(SuitePool(0)) as suites:
        rechecker = Rechecker(suites)
        return [
            rechecker.find_failing(path, part, numbers, sandbox.level(), always=True) if numbers else []
            for part, numbers in zip(parts, indices_to_run, strict=True)
        ]


def _check_node(path: str, needs: list[str]) -> tuple[str, bool]:
    """Return the first path of `needs` that this node lacks (or ""), and whether it has the project."""
    missing = next((required_path for required_path in needs if not os.path.exists(required_path)), "")
    return missing, locate_project(path) is not None


def _store(path: str, content: bytes) -> None:
    cached = locate_sent_project(path)
    cached.parent.mkdir(parents=True, exist_ok=True)
    partial = cached.with_suffix(f".{os.getpid()}.part")
    partial.write_bytes(content)
    partial.replace(cached)
