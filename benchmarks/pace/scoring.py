"""Scores the checkpoints of a race on its dev tasks. One engine serves all, because each start is slow."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from statistics import fmean

from benchmarks.task_sets import KV_CACHE_GIB, choose_dtype
from haloforge.config import RaftConfig
from haloforge.core.cpus import count_cpus
from haloforge.core.files import RowFile
from haloforge.core.records import Task
from haloforge.engine.engine import VllmEngine
from haloforge.engine.settings import EngineSettings
from haloforge.evaluation.evaluate import evaluate, make_requests
from haloforge.evaluation.grading import open_local_grader
from haloforge.evaluation.rows import RolloutRows
from haloforge.evaluation.verified import is_solved
from haloforge.rewards.rows import read_tasks

GRANITE_MODULES = ("q_proj", "k_proj", "v_proj", "o_proj", "input_linear", "output_linear")
MAX_NEW_TOKENS = 320
"""The right answers of both sets are shorter."""


async def score_checkpoints(model_dir: str, dev: Path, folders: Sequence[Path], config: RaftConfig) -> list[float]:
    """Return the share of the tasks that each adapter's greedy answers solve.

    A folder without an adapter stands for the base model. Each folder keeps its answers, which are not made again.
    """
    tasks = {task.id: task for task in read_tasks(dev)}
    unscored = [folder for folder in folders if len(_read_rows(folder).results) < len(tasks)]
    if unscored:
        await _answer(model_dir, tasks, unscored, config)

    answers = (_read_rows(folder).select(_read_rows(folder).results) for folder in folders)
    return [fmean(is_solved(judged, tasks[judged.sample.prompt_id]) for judged in verified) for verified in answers]


def _list_files(folder: Path) -> list[RowFile]:
    return [RowFile(folder / "dev_samples.jsonl"), RowFile(folder / "dev_verified.jsonl")]


def _read_rows(folder: Path) -> RolloutRows:
    return RolloutRows(*_list_files(folder))


async def _answer(model_dir: str, tasks: Mapping[str, Task], folders: Sequence[Path], config: RaftConfig) -> None:
    settings = EngineSettings(
        model_dir,
        choose_dtype(),
        threads=count_cpus(),
        lora_modules=GRANITE_MODULES,
        kv_cache_memory_bytes=KV_CACHE_GIB << 30,
        stop_repetition=True,
    )
    requests = list(make_requests(tasks.values(), MAX_NEW_TOKENS))
    engine = VllmEngine(settings)
    await engine.start()
    try:
        with open_local_grader(config) as grader:
            for folder in folders:
                print(f"scoring {folder}", flush=True)
                if (folder / "adapter_config.json").exists():
                    await engine.load_adapter(folder, cycle=0)
                else:
                    folder.mkdir(exist_ok=True)
                    await engine.unload_adapter()
                await evaluate(engine, grader, tasks, requests, in_flight=len(tasks), files=_list_files(folder))
    finally:
        await engine.close()
