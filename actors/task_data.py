"""Sends the projects, databases and images of tasks to the nodes that need them. Each node caches what it receives."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

import ray

from haloforge.actors.cluster import Cluster, Node, run_on_node
from haloforge.actors.folders import CHUNK_BYTES, read_folder
from haloforge.core.records import ImageFile, Task
from haloforge.judge.api.tasks import find_missing, get_kind, read_image, store_images

log = logging.getLogger("haloforge")


class _NodeLink:
    """A node as the kinds of task see it (`Node` in judge/kinds/record.py)."""

    read_pieces = staticmethod(read_folder)

    def __init__(self, node: Node) -> None:
        self._node = node

    def __str__(self) -> str:
        return str(self._node)

    @property
    def is_here(self) -> bool:
        return bool(self._node.ip == ray.util.get_node_ip_address())

    async def run(self, what: str, function: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
        return await run_on_node(self._node, what, function, *arguments, **options)


async def send_data(node: Node, task: Task) -> str:
    """Send the files that the task's kind needs. Return why the node cannot verify the task, or "" if it can."""
    return await get_kind(task).send_data(task, _NodeLink(node))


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
