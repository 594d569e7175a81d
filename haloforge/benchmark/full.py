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
from haloforge.model.checkpoint import read_json_object
from haloforge.run.folders.output import OutputFolder, resolve_config
from haloforge.run.folders.run import RunFolder

MODEL_SUITES = {
    "small": ("Qwen/Qwen2.5-Coder-0.5B",),
    "medium": ("Qwen/Qwen2.5-Coder-0.5B", "Qwen/Qwen2.5-Coder-1.5B"),
    "all": ("Qwen/Qwen2.5-Coder-0.5B", "Qwen/Qwen2.5-Coder-1.5B", "Qwen/Qwen2.5-Coder-3B"),
}
SUMMARY_FIGURES = ("tasks", "greedy", "greedy_ci", "pass_rate", "pass_at_k", "pass_at_k_ci")
SUMMARY_FILE = "summary.json"
RUN_FOLDER = "raft"


def require_own_outputs(top: Path, model_folders: Iterable[Path]) -> None:
    """Raise BadInput if any step would replace what haloforge did not write. The later steps start only after hours."""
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
    """Return the figures before RAFT and after its last cycle, and their difference.

    No step is skipped on a second call: each command resumes by itself, and so notices changed settings.

    Args:
        overrides: values of `--set`.
    """
    run = folder / RUN_FOLDER
    fixed = {"model.name": model, "prompts": prompts, "evaluation.prompts": held_out}
    settings = {**fixed, "raft.num_cycles": cycles, "output_dir": str(run)}
    # A mistake in RAFT's settings should not wait for the first measurement.
    resolve_config(schema.RaftConfig, config, dict(map(schema.parse_setting, overrides)) | settings)

    shared = ["--config", config] if config else []
    if quiet:
        shared.append("--quiet")
    if debug:
        shared.append("--debug")
    keys = {f"--set={text}": key for text in overrides if (key := schema.parse_setting(text)[0]) not in settings}
    measuring = [option for option, key in keys.items() if not is_for_training(key)]

    experiment = Experiment(folder, Steps(quiet=quiet), held_out, (*shared, *measuring, "--samples", str(samples)))
    experiment.measure_held_out(BEFORE, "--model", model)
    evaluation = f"--set=evaluation.prompts={json.dumps(held_out, ensure_ascii=False)}"
    inputs = ("--model", model, "--prompts", prompts, evaluation)
    experiment.train(*shared, *keys, *inputs, f"--cycles={cycles}", "--output", run)
    if (run / "final_model").exists():
        # The result is that of the cycles that were asked for, even if validation has selected an earlier model.
        last = list_cycle_models(run)[-1]
        stored = folder / f"{AFTER}.json"
        is_outdated = stored.exists() and Path(read_result(stored)["model_path"]).name != last.name
        fresh = ["--fresh"] if is_outdated else []
        experiment.measure_held_out(AFTER, "--model", last, *fresh)

    before = experiment.read(BEFORE)
    after = experiment.read(AFTER)
    assert before is not None
    if after is None:
        return {BEFORE: _select_figures(before), AFTER: None, "difference": "nothing could be trained on"}
    difference = comparing.format_difference(before, after, (BEFORE, AFTER))
    if (trained := RunFolder.read(run)).has_kept_references:
        difference.append(f"cycles 1 to {len(trained.reference_cycles)} trained on the tasks' references, not by RAFT")
    return {BEFORE: _select_figures(before), AFTER: _select_figures(after), "difference": difference}


def _select_figures(result: Result) -> dict[str, Any]:
    return {key: result[key] for key in SUMMARY_FIGURES}


def write_summary(folder: Path, models: dict[str, dict[str, Any]]) -> None:
    OutputFolder(folder).write_json(SUMMARY_FILE, {"models": models})
