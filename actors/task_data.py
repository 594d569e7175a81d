"""Sends the projects, databases and images of tasks to the nodes that need them. Each node caches what it receives."""

from __future__ import annotations

import asyncio
import logging
import os
import uuid
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing
from pathlib import Path

import ray

from haloforge.actors.cluster import Cluster, Node, run_on_node
from haloforge.actors.folders import CHUNK_BYTES, read_folder
from haloforge.core.records import Database, ImageFile, Task
from haloforge.judge import sandbox
from haloforge.judge.images import find_missing, read_image, store_images
from haloforge.judge.kinds.project.rechecking import Rechecker
from haloforge.judge.kinds.project.stored import locate_project, locate_sent_project, read_project
from haloforge.judge.kinds.project.suites import SuitePool
from haloforge.judge.kinds.sql import databases

log = logging.getLogger("haloforge")


async def send_project(node: Node, path: str) -> str:
    """Prepare a node for the project's tasks, and return why it cannot verify them, or "" if it can.

    A node that lacks the project's environment is not sent the project. Any node but the driver's must also pass every
    test of the project that passes on the driver's node.
    """
    project = read_project(path)
    missing, has_project = await run_on_node(node, "find project", _check_node, path, project.list_needs())
    if missing:
        return f"it has not got {missing} of the environment of {project.name}"

    if not has_project:
        content = (locate_project(path) or Path(path)).read_bytes()
        log.info("sending the project %s (%.1f MiB) to %s", project.name, len(content) / 2**20, node)
        await run_on_node(node, "send project", _store, path, content)

    # Run the project's tests on the node, and rerun here those that fail there.
    if node.ip == ray.util.get_node_ip_address():
        return ""
    failing = await run_on_node(node, "test project", _find_failing, path)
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


async def send_database(node: Node, database: Database) -> None:
    """Send the database's snapshot, unless the node has it."""
    snapshot = databases.find_snapshot(database.path, database.digest)
    if await run_on_node(node, "find database", databases.has_snapshot, database.digest):
        return

    log.info("sending the database %s (%.1f MiB) to %s", database.path, snapshot.stat().st_size / 2**20, node)
    transfer = uuid.uuid4().hex
    for file, piece in read_folder(snapshot.parent, databases.STORED_FILES):
        await run_on_node(node, "send database", databases.receive_piece, transfer, file, piece, max_retries=0)
    await run_on_node(node, "keep database", databases.finish_transfer, transfer, database.digest)


async def send_images(cluster: Cluster, nodes: Iterable[Node], tasks: Iterable[Task]) -> None:
    """Send each node those images of the prompts that it does not have yet."""
    images = list({image.digest: image for task in tasks for image in task.images}.values())
    if not images:
        return

    remote_nodes = {node.id: node for node in nodes if node.id != cluster.here.id}
    for node in remote_nodes.values():
        missing_indices = await run_on_node(node, "find images", find_missing, images)
        missing = [images[index] for index in missing_indices]
        if missing:
            log.info("sending %d images to %s", len(missing), node)
        for files in _read_in_chunks(missing):
            await run_on_node(node, "send images", store_images, files)


def _read_in_chunks(missing: Sequence[ImageFile]) -> Iterator[list[bytes]]:
    """Yield the contents of the image files in lists of about CHUNK_BYTES."""
    files: list[bytes] = []
    for image in missing:
        files.append(read_image(image))
        if sum(map(len, files)) >= CHUNK_BYTES:
            yield files
            files = []
    if files:
        yield files
