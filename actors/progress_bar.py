"""Gives the bar of a job in Ray's dashboard a true total.

The bar counts the tasks that were submitted, and a run submits each call just before it is done. So the run's calls
are hidden from the dashboard, and a hundred tasks wait instead, of which one ends with each percent of the run.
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

    The bar goes on counting calls with --debug, and in a step of a longer command, whose engine is not ours to hide.
    """
    if is_debug_on() or cluster.engine_server:
        yield lambda share: None
        return
    cluster.nodes = tuple(replace(node, shows_calls=False) for node in cluster.nodes)
    actor_class = ray.remote(concurrency_groups={STATUS_GROUP: 1})(ProgressActor)
    actor = actor_class.options(**pin_to_node(cluster.here), num_cpus=0).remote()
    names = [f"cycle {1 + n * cycles // PERCENTS}" if cycles else "until the deadline" for n in range(PERCENTS)]
    waiting = [actor.wait_for.options(name=name, enable_task_events=True).remote(n) for n, name in enumerate(names, 1)]
    yield lambda share: actor.reach.remote(min(PERCENTS - 1, int(share * PERCENTS)))
    actor.reach.remote(PERCENTS)
    ray.wait(waiting[-1:], timeout=5)
