"""What every job on Ray needs: the cluster connection, progress reporting, and an end on SIGTERM or a hang."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from typing import TYPE_CHECKING

from haloforge.progress.listeners import closing_progress, make_terminal_listeners, ticking
from haloforge.progress.stages import ListenerGroup, ProgressListener
from haloforge.progress.terminal import cancel_on_sigterm

if TYPE_CHECKING:
    from haloforge.actors.cluster import Cluster
    from haloforge.config.blocks import ClusterBlock
    from haloforge.jobs.restarts import RunWatch


@asynccontextmanager
async def start_job(
    name: str, settings: ClusterBlock, quiet: bool, watch: RunWatch, *listeners: ProgressListener
) -> AsyncIterator[tuple[Cluster, ListenerGroup]]:
    """Start or join Ray for the block. The listeners get the same progress as the terminal, and how the job ended."""
    from haloforge.actors.cluster import connect

    progress = ListenerGroup(watch, *listeners, *make_terminal_listeners(quiet))
    with closing_progress(progress), ExitStack() as stack:
        cluster = stack.enter_context(connect(name, settings))
        stack.enter_context(cancel_on_sigterm())  # after Ray, which sets signal handlers of its own
        async with ticking(progress), watch.end_if_hung():
            if settings.gpus:
                await cluster.wait_for_gpus(settings.gpus, "cluster.gpus")
            yield cluster, progress
