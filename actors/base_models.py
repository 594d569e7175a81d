"""Makes the base model available on the node that loads it.

A node that cannot see the driver's folder receives a copy once, and caches it in HALOFORGE_HOME/cache/models/<digest>.
Adapters still record the driver's path of the base, so that they load on the machine that has the run folder.
"""

from __future__ import annotations

import asyncio
import logging
import os
import shutil
from pathlib import Path

import ray

from haloforge.actors.calls import await_result
from haloforge.actors.cluster import Cluster, Node, pin_to_node
from haloforge.actors.folders import FileChunk, IncomingFolder, read_folder
from haloforge.core import leash, paths
from haloforge.core.files import rename_if_absent
from haloforge.core.fingerprints import fingerprint, has_fingerprint
from haloforge.model.checkpoint import find_cached_copy

log = logging.getLogger("haloforge")


class ModelStore:
    """A short-lived actor that finds a model on its node, or receives it."""

    def __init__(self, digest: str) -> None:
        self._digest = digest
        self._cached = paths.locate_cached_model(digest)
        self._partial = self._cached.with_name(f".{digest}.{os.getpid()}")

    def find(self, folder: str) -> str | None:
        """Return the model's path on this node (the driver's path or the cache), or None if it must be sent."""
        path = folder if has_fingerprint(folder, self._digest) else find_cached_copy(self._digest)
        return str(path) if path else None

    def expect(self) -> None:
        """Prepare to receive the model's files."""
        partial_folders = (str(self._partial), f"{self._partial}.part")
        leash.kill_at_exit(leash.make_token(), folders=partial_folders)  # an interrupted transfer leaves no files
        self._incoming = IncomingFolder(self._partial)

    def receive(self, chunk: FileChunk) -> None:
        self._incoming.add(chunk)

    def finish(self) -> str:
        """Move the received model into the cache. Raises OSError if it is not the one that was sent."""
        received = self._incoming.finish()
        if fingerprint(received) != self._digest:
            shutil.rmtree(received)
            raise OSError(f"model {self._digest} arrived incomplete at {received}; run the same command again")
        rename_if_absent(received, self._cached)
        return str(self._cached)


async def ensure_base_model(cluster: Cluster, node: Node, folder: str) -> str:
    """Return the path of the driver's model on `node`, after sending it there if necessary."""
    if node.id == cluster.here.id:
        return folder

    name = f"models@{node.ip}"
    options = {**pin_to_node(node), "num_cpus": 0}
    store = ray.remote(ModelStore).options(**options).remote(await asyncio.to_thread(fingerprint, folder))

    try:
        node_path = await await_result(store.find.options(name="find model").remote(folder), name)
        if node_path is None:
            sizes = {file.name: file.stat().st_size for file in Path(folder).iterdir() if file.is_file()}
            log.info("sending model %s (%.1f MiB) to %s", folder, sum(sizes.values()) / 2**20, node)
            await await_result(store.expect.remote(), name)
            for chunk in read_folder(Path(folder), sorted(sizes)):
                await await_result(store.receive.options(name="send model").remote(chunk), name)
            node_path = await await_result(store.finish.remote(), name)
        log.info("model %s is %s on %s", folder, node_path, node)
    finally:
        ray.kill(store)
    return str(node_path)
