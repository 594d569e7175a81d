"""`haloforge benchmark full`: measures a model, improves it with RAFT, and measures it again on the same tasks."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from haloforge import config as schema
from haloforge.benchmark import comparing
from haloforge.benchmark.definition import require_own_result
from haloforge.benchmark.experiment import AFTER, BEFORE, Experiment, list_cycle_models
from haloforge.benchmark.results import Result, read_result
from haloforge.benchmark.steps import Steps
from haloforge.config.idle import is_for_training
from haloforge.core.ownership import has_mark, require_own_file
from haloforge.model.metadata import read_json_object
from haloforge.run.folders.output import OutputFolder, resolve_config
from haloforge.run.folders.run import RunFolder

MODEL_SUITES = {
    "small": ("Qwen/Qwen2.5-Coder-0.5B",),
    "medium": ("Qwen/Qwen2.5-Coder-0.5B", "Qwen/Qwen2.5-Coder-1.5B"),
    "all": ("Qwen/Qwen2.5-Coder-0.5B", "Qwen/Qwen2.5-Coder-1.5B", "Qwen/Qwen2.5-Coder-3B"),
}
SUMMARY_FIGURES = ("tasks", "greedy", "greedy_ci", "pass_rate", "pass_at_k", "pass_at_k_ci", "intervals")
SUMMARY_FILE = "summary.json"
RUN_FOLDER = "raft"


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
    overrides: Sequence[str] = (),
    quiet: bool = False,
    debug: bool = False,
) -> dict[str, Any]:
    """Return the metrics before RAFT and after its last cycle, and their difference.

    A second call skips no step: each command resumes by itself, and so notices changed settings.

    Args:
        overrides: the values of `--set`.
    """
    run = folder / RUN_FOLDER
    input_settings = {"model.name": model, "prompts": prompts, "evaluation.prompts": held_out}
    settings = {**input_settings, "raft.num_cycles": cycles, "output_dir": str(run)}
    # Validate RAFT's settings now, not after the first evaluation.
    resolve_config(schema.RaftConfig, config, dict(map(schema.parse_setting, overrides)) | settings)

    common_options = ["--config", config] if config else []
    if quiet:
        common_options.append("--quiet")
    if debug:
        common_options.append("--debug")

    key_by_option = {}
    for override in overrides:
        key, _ = schema.parse_setting(override)
        if key not in settings:
            key_by_option[f"--set={override}"] = key
    benchmark_options = [option for option, key in key_by_option.items() if not is_for_training(key)]

    options = (*common_options, *benchmark_options, "--samples", str(samples))
    experiment = Experiment(folder, Steps(quiet=quiet), held_out, options, training=prompts)
    experiment.measure_held_out(BEFORE, "--model", model)

    held_out_option = f"--set=evaluation.prompts={json.dumps(held_out, ensure_ascii=False)}"
    input_options = ("--model", model, "--prompts", prompts, held_out_option)
    experiment.train(*common_options, *key_by_option, *input_options, f"--cycles={cycles}", "--output", run)

    if (run / "final_model").exists():
        # Evaluate the last cycle, even if validation selected an earlier checkpoint.
        last_model = list_cycle_models(run)[-1]
        result_file = folder / f"{AFTER}.json"
        is_outdated = result_file.exists() and Path(read_result(result_file)["model_path"]).name != last_model.name
        fresh = ["--fresh"] if is_outdated else []
        experiment.measure_held_out(AFTER, "--model", last_model, *fresh)

    before = experiment.read(BEFORE)
    after = experiment.read(AFTER)
    assert before is not None
    if after is None:
        return {BEFORE: _select_figures(before), AFTER: None, "difference": "nothing could be trained on"}

    difference = comparing.format_difference(before, after, (BEFORE, AFTER))
    run_folder = RunFolder.read(run)
    if run_folder.has_warm_start:
        sft_epochs = len(run_folder.reference_cycles)
        difference.append(f"cycles 1 to {sft_epochs} were SFT epochs on the reference solutions, not RAFT")
    return {BEFORE: _select_figures(before), AFTER: _select_figures(after), "difference": difference}


def _select_figures(result: Result) -> dict[str, Any]:
    return {key: result[key] for key in SUMMARY_FIGURES}


def write_summary(folder: Path, models: dict[str, dict[str, Any]]) -> None:
    OutputFolder(folder).write_json(SUMMARY_FILE, {"models": models})
