"""Trains a demo's base model on first use, and caches it under HALOFORGE_HOME."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator

import ray

from haloforge.actors.calls import await_result
from haloforge.actors.cluster import Cluster, pin_to_node
from haloforge.actors.sft import TrainingPlacement, train_in_actor
from haloforge.core.files import make_folder, stop_on_write_error
from haloforge.core.usage_reports import OPT_OUTS
from haloforge.demo.build import LanguageDemo
from haloforge.demo.folder import DemoStart
from haloforge.demo.vision.build import VisionDemo
from haloforge.hardware.devices import NO_GPU_ENVIRONMENT
from haloforge.model.checkpoint import StartPoint
from haloforge.processes.tuning import THREAD_WAITING, pause_collector
from haloforge.progress.stages import ProgressListener, Stage
from haloforge.trainer.model_trainer import LogRow

log = logging.getLogger("haloforge")


async def ensure_trained(
    start: StartPoint, cluster: Cluster, place: TrainingPlacement, progress: ProgressListener
) -> StartPoint:
    """Return a loadable starting model, after training it if it is a demo's base that is not cached yet.

    Args:
        place: where a text-only base is trained.
    """
    if not isinstance(start, DemoStart):
        return start
    demo = start.demo
    if not demo.is_built():
        log.info("training the demo's base model from random weights (only once; it is kept in %s)", demo.folder)
        with progress.during(Stage("build the demo's base model", unit="steps", total=demo.steps)) as stage:
            if isinstance(demo, LanguageDemo):
                with stop_on_write_error(demo.folder), pause_collector():
                    demo.write_weights()
                await train_in_actor(cluster, place, demo.sft_job(place.threads), demo.base, stage.take_row)
            elif isinstance(demo, VisionDemo):
                await _train_here(demo, cluster, stage.take_row)
        log.info("demo's base model: %d steps in %.0f s", demo.steps, stage.seconds)
    return StartPoint(str(demo.base))


async def _train_here(demo: VisionDemo, cluster: Cluster, on_log: Callable[[LogRow], None]) -> None:
    """Train the vision demo's base on the driver's node. It is small enough to need no GPU."""
    environment = {"env_vars": {**THREAD_WAITING, **NO_GPU_ENVIRONMENT, **OPT_OUTS}}
    options = {**pin_to_node(cluster.here), "num_cpus": 0, "runtime_env": environment, "num_returns": "streaming"}
    with stop_on_write_error(demo.folder), make_folder(demo.base, shared=True) as partial:
        training = demo.training(partial, threads=max(1, cluster.here.cpus))
        async for row in ray.remote(_stream_log).options(**options, name="build base").remote(training):
            on_log(await await_result(row, "the demo's trainer"))


def _stream_log(training: Callable[[], Iterator[LogRow]]) -> Iterator[LogRow]:
    yield from training()
