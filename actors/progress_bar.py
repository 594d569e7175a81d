"""Makes a job's progress bar in Ray's dashboard show the progress of the whole run.

The bar compares finished with submitted tasks, and a run submits each call just in time, so it would always look full.
The run's calls are therefore hidden from the dashboard. Instead, 100 tasks wait, and one ends at each percent.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace

import ray

from haloforge.actors.calls import STATUS_GROUP
from haloforge.actors.cluster import Cluster, pin_to_node
from haloforge.progress.terminal import is_debug_on

PERCENTS = 100


class ProgressActor:
    def __init__(self) -> None:
        self._reached = 0
        self._changed = threading.Condition()

    def wait_for(self, percent: int) -> None:
        with self._changed:
            self._changed.wait_for(lambda: self._reached >= percent)

    @ray.method(concurrency_group=STATUS_GROUP)
    def reach(self, percent: int) -> None:
        with self._changed:
            self._reached = max(self._reached, percent)
            self._changed.notify_all()


@contextmanager
def show_progress_bar(cluster: Cluster, cycles: int | None) -> Iterator[Callable[[float], None]]:
    """Yield a function that takes the share of the run that is done.

    The bar is left as it is with --debug.
    """
    if is_debug_on():
        yield lambda share: None
        return

    cluster.nodes = tuple(replace(node, shows_calls=False) for node in cluster.nodes)
    actor_class = ray.remote(concurrency_groups={STATUS_GROUP: 1})(ProgressActor)
    actor = actor_class.options(**pin_to_node(cluster.here), num_cpus=0).remote()

    percent_tasks = []
    for percent in range(PERCENTS):
        name = f"cycle {1 + percent * cycles // PERCENTS}" if cycles else "until the deadline"
        task = actor.wait_for.options(name=name, enable_task_events=True).remote(percent + 1)
        percent_tasks.append(task)

    # The last task ends only when the block has finished.
    yield lambda share: actor.reach.remote(min(PERCENTS - 1, int(share * PERCENTS)))
    actor.reach.remote(PERCENTS)
    ray.wait(percent_tasks[-1:], timeout=5)
