"""Scores the checkpoints of a race on its dev tasks. One engine serves all, because each start is slow."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from statistics import fmean

from benchmarks.pace.timeline import Point, find_arrival, read_timeline
from benchmarks.task_sets import KV_CACHE_GIB, choose_dtype, choose_engine_share
from haloforge.config import RaftConfig
from haloforge.core.cpus import count_cpus
from haloforge.core.files import RowFile
from haloforge.engine.engine import VllmEngine
from haloforge.engine.settings import EngineSettings
from haloforge.evaluation.evaluate import evaluate, make_requests
from haloforge.evaluation.grading import open_local_grader
from haloforge.evaluation.verified import is_solved
from haloforge.hardware.sizing import REQUESTS_ON_GPU
from haloforge.model.metadata import read_adapter_shape
from haloforge.rewards.rows import read_tasks

MAX_NEW_TOKENS = 320
"""The right answers of both sets are shorter."""


async def score_checkpoints(model_dir: str, dev: Path, folders: Sequence[Path], config: RaftConfig) -> list[float]:
    """Return the share of the tasks that each adapter's greedy answers solve.

    The first folder stands for the base model. Each folder keeps its answers, which are not made again.
    """
    async with _open_scorer(model_dir, dev, folders[1], config) as score:
        return [await score(folder) for folder in folders]


async def score_until_arrival(model_dir: str, dev: Path, side: Path, target: float) -> tuple[float, list[Point]]:
    """Return the base model's score, and a side's curve: up to its arrival at the target, and its last checkpoint."""
    timeline = read_timeline(side)
    curve: list[Point] = []
    async with _open_scorer(model_dir, dev, side / timeline[0].name, RaftConfig()) as score:
        for checkpoint in timeline:
            if find_arrival(curve, target) is None or checkpoint is timeline[-1]:
                curve.append(Point(checkpoint, await score(side / checkpoint.name)))
        return await score(side / "base"), curve


def make_engine_settings(model_dir: str, adapter: Path) -> EngineSettings:
    """Return the settings of an engine that serves adapters like this one, and starts quickly."""
    rank, modules = read_adapter_shape(adapter)
    return EngineSettings(
        model_dir,
        choose_dtype(),
        max_num_seqs=REQUESTS_ON_GPU,
        threads=count_cpus(),
        max_lora_rank=rank,
        lora_modules=modules,
        gpu_memory_utilization=choose_engine_share(),
        kv_cache_memory_bytes=KV_CACHE_GIB << 30,
        enforce_eager=True,
        stop_repetition=True,
    )


@asynccontextmanager
async def _open_scorer(
    model_dir: str, dev: Path, adapter: Path, config: RaftConfig
) -> AsyncIterator[Callable[[Path], Awaitable[float]]]:
    """Yield a function that scores the adapter in a folder, or the base model if the folder has none."""
    tasks = {task.id: task for task in read_tasks(dev)}
    requests = list(make_requests(tasks.values(), MAX_NEW_TOKENS))
    engine = VllmEngine(make_engine_settings(model_dir, adapter))

    async def score(folder: Path) -> float:
        print(f"scoring {folder}", flush=True)
        if (folder / "adapter_config.json").exists():
            await engine.load_adapter(folder, cycle=0)
        else:
            folder.mkdir(exist_ok=True)
            await engine.unload_adapter()

        files = [RowFile(folder / "dev_samples.jsonl"), RowFile(folder / "dev_verified.jsonl")]
        rollout = await evaluate(engine, grader, tasks, requests, in_flight=len(tasks), files=files)
        return fmean(is_solved(judged, tasks[judged.sample.prompt_id]) for judged in rollout.verified)

    await engine.start()
    try:
        with open_local_grader(config) as grader:
            yield score
    finally:
        await engine.close()
