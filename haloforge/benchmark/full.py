"""`haloforge benchmark full`: measures a model, improves it with RAFT, and measures it again on the same tasks."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from haloforge import config as schema
from haloforge.benchmark import comparing, job
from haloforge.benchmark.definition import require_own_result
from haloforge.benchmark.figures import choose_ks
from haloforge.benchmark.results import Result, format_result, read_result
from haloforge.benchmark.samples_folder import SamplesFolder
from haloforge.benchmark.tasks import BenchmarkTasks, TaskReader
from haloforge.config import RaftConfig, ResolvedConfig
from haloforge.core.ownership import has_mark, require_own_file
from haloforge.core.paths import format_path
from haloforge.jobs import raft
from haloforge.jobs.child import call_in_child
from haloforge.jobs.preparation.tools import use_environment_reward
from haloforge.model.metadata import read_json_object
from haloforge.progress.terminal import show
from haloforge.run.folders.output import OutputFolder
from haloforge.run.folders.run import RunFolder

MODEL_SUITES = {
    "small": ("Qwen/Qwen2.5-Coder-0.5B",),
    "medium": ("Qwen/Qwen2.5-Coder-0.5B", "Qwen/Qwen2.5-Coder-1.5B"),
    "all": ("Qwen/Qwen2.5-Coder-0.5B", "Qwen/Qwen2.5-Coder-1.5B", "Qwen/Qwen2.5-Coder-3B"),
}
SUMMARY_FIGURES = ("tasks", "greedy", "greedy_ci", "pass_rate", "pass_at_k", "pass_at_k_ci", "intervals")
SUMMARY_FILE = "summary.json"
RUN_FOLDER = "raft"
BEFORE = "before"
AFTER = "after"


def require_own_outputs(top: Path, model_folders: Iterable[Path]) -> None:
    """Raise BadInput now, rather than hours later, if any step would overwrite a file that haloforge did not write."""
    require_own_file(top / SUMMARY_FILE, _is_summary)
    for folder in model_folders:
        for name in (BEFORE, AFTER):
            require_own_result(folder / f"{name}.json")
        RunFolder(folder / RUN_FOLDER).require_own()


def _is_summary(file: Path) -> bool:
    models = read_json_object(file).get("models")
    return isinstance(models, dict) and has_mark(file, '"difference"')


def measure_before_and_after(
    model: str,
    folder: Path,
    *,
    prompts: str,
    held_out: str,
    cycles: int,
    samples: int,
    config: str | None = None,
    overrides: Mapping[str, Any],
    quiet: bool = False,
) -> dict[str, Any]:
    """Return the metrics before RAFT and after its last cycle, and their difference.

    Each job has a process of its own, which frees its memory. A second call skips none: each resumes by itself, and so
    notices changed settings.

    Args:
        overrides: the values of `--set`, by dotted key.
    """
    run = folder / RUN_FOLDER
    inputs = {"model.name": model, "prompts": prompts, "evaluation.prompts": held_out}
    # RAFT's settings are validated now, not after the first evaluation.
    resolved = raft.resolve_config(config, {**overrides, **inputs, "raft.num_cycles": cycles, "output_dir": str(run)})
    layers = [schema.read_layer(schema.find_config(config))] if config else []
    settings = schema.resolve(RaftConfig, [*layers, schema.ConfigLayer("command line", overrides)]).config

    def measure(measured_model: str, file: Path, fresh: bool = False) -> Result:
        arguments = (settings, held_out, prompts, samples, measured_model, file, fresh, quiet)
        return call_in_child(_measure, *arguments, quiet=quiet)

    before = measure(model, folder / f"{BEFORE}.json")
    call_in_child(_train, resolved, quiet, quiet=quiet)
    if not (run / "final_model").exists():
        return {BEFORE: _select_figures(before), AFTER: None, "difference": "nothing could be trained on"}

    # Evaluate the last cycle, even if validation selected an earlier checkpoint.
    last_model = RunFolder(run).list_models()[-1]
    result_file = folder / f"{AFTER}.json"
    is_outdated = result_file.exists() and Path(read_result(result_file)["model_path"]).name != last_model.name
    after = measure(str(last_model), result_file, fresh=is_outdated)

    difference = comparing.format_difference(before, after, (BEFORE, AFTER))
    run_folder = RunFolder.read(run)
    if run_folder.has_warm_start:
        sft_epochs = len(run_folder.reference_cycles)
        difference.append(f"cycles 1 to {sft_epochs} were SFT epochs on the reference solutions, not RAFT")
    return {BEFORE: _select_figures(before), AFTER: _select_figures(after), "difference": difference}


def _measure(
    config: RaftConfig, held_out: str, training: str, samples: int, model: str, file: Path, fresh: bool, quiet: bool
) -> Result:
    config = use_environment_reward(config).with_values({"prompts": held_out})
    # As in a run, the training tasks help to find which of the measured tasks are related.
    reader = TaskReader(config, group_with=training)

    def read_as_before(_: SamplesFolder | None) -> BenchmarkTasks:
        """Both measurements need the same prompts, so the first one's folder decides on their form."""
        first = SamplesFolder(file.with_stem(BEFORE))
        return reader.read(first if first.LAYOUT.has_record(first.path) else None)

    ks = choose_ks(None, samples)
    benchmark = job.define_benchmark(config, reader.name, read_as_before, file, samples=samples, ks=ks)
    result = job.measure_model(benchmark, model, fresh, quiet)
    show(*format_result(result, format_path(file)))
    return result


def _train(resolved: ResolvedConfig[RaftConfig], quiet: bool) -> None:
    raft.run_job(resolved, quiet=quiet)


def _select_figures(result: Result) -> dict[str, Any]:
    return {key: result[key] for key in SUMMARY_FIGURES}


def write_summary(folder: Path, models: dict[str, dict[str, Any]]) -> None:
    OutputFolder(folder).write_json(SUMMARY_FILE, {"models": models})
