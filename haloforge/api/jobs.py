"""What the Python API's child process runs: each command's job, with its outcome as a `Result`."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from haloforge.config import RaftConfig, ResolvedConfig, SftConfig
from haloforge.config.deadline import Deadline
from haloforge.core import paths
from haloforge.progress.terminal import show
from haloforge.run.folders.run import STATISTICS_FILE


@dataclass(frozen=True)
class Result:
    """What a training, an evaluation or an export has produced."""

    model_path: Path | None
    """The best trained model or adapter, the exported file, or the evaluated model's folder. None if RAFT had no sample
    to train on, or if the evaluated model is no folder."""
    statistics: Mapping[str, Any]
    """The content of raft_statistics.json, sft_statistics.json, the result file or export.json."""
    output: Path
    """The output folder, or an evaluation's result file."""

    def __repr__(self) -> str:
        return f"Result(model_path={self.model_path!r}, statistics={{…}}, output={self.output!r})"


def call_raft_job(resolved: ResolvedConfig[RaftConfig], fresh: bool, quiet: bool, deadline: Deadline | None) -> Result:
    from haloforge.jobs import raft

    folder = raft.run_job(resolved, fresh, quiet, deadline)
    model = folder.path / "final_model"
    return Result(model if model.exists() else None, folder.statistics, folder.path)


def call_sft_job(
    resolved: ResolvedConfig[SftConfig], fresh: bool, quiet: bool, deadline: Deadline | None, checkpoint: Path | None
) -> Result:
    from haloforge.jobs import sft

    folder = sft.run_job(resolved, fresh, quiet, deadline, checkpoint)
    return Result(folder.final_model, folder.statistics, folder.path)


def call_benchmark_job(
    config: RaftConfig,
    model: str,
    file: Path,
    samples: int,
    url: str | None,
    request: dict[str, Any],
    fresh: bool,
    quiet: bool,
) -> Result:
    from haloforge.benchmark.job import Server, define_benchmark, measure_model
    from haloforge.benchmark.results import format_result
    from haloforge.benchmark.tasks import TaskReader
    from haloforge.jobs.preparation.runtimes import inherit_runtimes
    from haloforge.jobs.preparation.tools import use_environment_reward

    config = inherit_runtimes(use_environment_reward(config), [] if url else [model])
    reader = TaskReader(config)
    benchmark = define_benchmark(config, reader.name, reader.read, file, fresh, samples=samples)
    result = measure_model(benchmark, model, fresh, quiet, Server(url, fields=request) if url else None)
    show(*format_result(result, paths.format_path(file)))
    is_local_folder = not url and Path(model).is_dir()
    model_path = Path(model).absolute() if is_local_folder else None
    return Result(model_path, result, file)


def call_export_job(
    model: str, format: str, output: str, options: Mapping[str, Any], tasks: str | None, config: RaftConfig
) -> Result:
    from haloforge.export import job

    if Path(model).name == "final_model" and Path(model).with_name(STATISTICS_FILE).exists():
        model = str(Path(model).absolute().parent)  # the run knows its system prompt, held-out tasks and verifier

    exported_path, quality_summary = job.export_model(model, format, output, prompts=tasks, config=config, **options)
    show(f"written: {paths.format_path(exported_path)}", quality_summary)
    folder = exported_path if exported_path.is_dir() else exported_path.parent
    result_file = folder / job.RESULT_FILE
    statistics = json.loads(result_file.read_text(encoding="utf-8")) if result_file.exists() else {}
    return Result(exported_path, statistics, folder)
