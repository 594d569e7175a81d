"""The closing summary of a run and of `haloforge status`: whether the model improved, where it is, and next steps."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from haloforge.core.launch import Launch, format_command
from haloforge.page import findings
from haloforge.page.baselines import describe_baselines
from haloforge.page.samples import SampleIndex, read_samples
from haloforge.page.summary import judge_run
from haloforge.progress.listeners import LOG_FILE, RESTART_NOTICE
from haloforge.run.folders.run import TRAINING_FILES, RunFolder
from haloforge.run.reports import advice, report
from haloforge.run.reports.general_skill import describe_kept_skill
from haloforge.run.reports.model_card import format_serve_command, name_model
from haloforge.run.reports.status import format_continuation
from haloforge.run.reports.tables import describe_calls


def format_ending(run: RunFolder, launch: Launch, state: str = "finished") -> list[str]:
    """List the closing lines. `state` is running, finished or stopped, and decides which commands are suggested."""
    statistics = run.statistics
    samples = read_samples(run)
    config = run.read_config() or {}
    finding = judge_run(statistics, samples)

    # The verdict, and what happened during the run.
    lines = [f"{finding.word}: {finding.reason}"]
    if skill := describe_kept_skill(statistics):
        lines.append(skill)
    lines += describe_baselines(statistics, samples)
    cause = None if state == "running" else _explain(run, config, finding, samples)
    if cause:
        lines.append(f"likely cause: {cause}")
    by_node = [f"{count} by {node}" for node, count in _count_verdicts(run).most_common()]
    if by_node:
        lines.append(f"training samples verified: {', '.join(by_node)}")
    with_calls = [entry for entry in statistics["cycles"] if "failed_calls" in entry]
    if with_calls:
        lines.append(f"cycle {with_calls[-1]['cycle']}: {describe_calls(with_calls[-1])}")
    log_file = run.path / LOG_FILE
    restarts = log_file.read_bytes().count(RESTART_NOTICE.encode()) if log_file.is_file() else 0
    if restarts:
        lines.append(f"restarts after a failure: {restarts}; their causes are in {log_file}")
    if rollbacks := statistics["rollbacks"]:
        lines.append(f"rolled back to the best checkpoint: {len(rollbacks)}×, last because {rollbacks[-1]['reason']}")

    # The model, and the commands to go on with.
    lines += _describe_model(run)
    dead_end = None if state == "running" else report.explain_dead_end(statistics, state)
    if dead_end:
        lines.append(f"the run cannot go on: {dead_end}")
    elif state == "stopped":
        lines.append(f"continue: {format_continuation(statistics, launch, run.path)}")
    elif state == "finished" and any(report.list_trained(statistics)):
        options = ["--cycles", str(statistics["cycles"][-1]["cycle"] + 2)]
        if config.get("early_stopping", {}).get("enabled"):  # it would end the run again at once
            options += ["--set", "early_stopping.enabled=false"]
        lines.append(f"two more cycles: {launch.format_raft('--output', run.path, *options)}")
    lines.append(f"curves and answers: {format_command('haloforge', 'ui', run.path)}")
    return [*lines, f"tables and timings: {format_command('haloforge', 'status', run.path)}"]


def _explain(run: RunFolder, config: dict[str, Any], finding: findings.Finding, samples: SampleIndex) -> str | None:
    """Say why the run shows no gain. None if it shows one, or is not far enough to tell."""
    trained_flags = report.list_trained(run.statistics)
    checkpoints = run.statistics["checkpoints"]

    if trained_flags and not any(trained_flags):
        return advice.explain_no_training(run)

    is_inconclusive = finding.word in (findings.TOO_FEW, findings.NOT_MEASURED)
    if trained_flags and is_inconclusive and finding.tasks < advice.FEW_HELD_OUT:
        has_file = bool(config.get("evaluation", {}).get("prompts"))
        return f"{advice.explain_few_held_out(finding.tasks, len(samples.tasks.rows), has_file)} (in a new run)"
    if finding.word in (findings.WORSE, findings.NO_CHANGE, findings.NO_GAIN):
        has_regressed = any(
            "clear_loss" in entry and entry["cycle"] not in run.reference_cycles for entry in checkpoints
        )
        was_harmed = has_regressed or bool(run.statistics["rollbacks"]) or "broken_by" in run.statistics["run"]
        is_worse = finding.word == findings.WORSE or was_harmed
        return advice.explain_no_gain(run, is_worse)
    return None


def _count_verdicts(run: RunFolder) -> Counter[str]:
    """Count the verdicts on training samples by node. The statistics lack those of a cycle that is not complete."""
    counts_by_cycle = {
        entry["cycle"]: entry["verified_by"] for entry in run.statistics["cycles"] if "verified_by" in entry
    }
    rows = run.rows(max(counts_by_cycle, default=0) + 1, TRAINING_FILES.verdicts).read()
    uncached_metadata = (row["metadata"] for row in rows if not row.get("cached"))
    open_cycle_counts = Counter(metadata["node"] for metadata in uncached_metadata if "node" in metadata)
    return sum(map(Counter, counts_by_cycle.values()), open_cycle_counts)


def _was_served_merged(run: RunFolder) -> bool:
    """Whether the engine got merged weights, because vLLM cannot serve this run's adapter."""
    sync_checks = (entry["swap"]["proof"] for entry in run.statistics["cycles"] if "swap" in entry)
    return any(check.get("decided_by", "").startswith("merged") for check in sync_checks if check)


def _describe_model(run: RunFolder) -> Iterator[str]:
    statistics = run.statistics
    model = run.path / "final_model"
    trained_flags = report.list_trained(statistics)
    best = statistics["best_cycle"]

    if best is not None and any(trained_flags):
        is_adapter = (model / "adapter_config.json").exists()
        adapter = f", a LoRA adapter of {name_model(Path(statistics['run']['base']))}" if is_adapter else ""
        best_name = report.name_best(statistics) if best else "0, the starting model"
        yield f"model: {model} (best cycle: {best_name}{adapter})"
        yield report.describe_references(statistics)
        needs_export = is_adapter and _was_served_merged(run)
        if not needs_export:
            yield f"use: {format_serve_command(model)}"
        yield f"export: {format_command('haloforge', 'export', model.parent)}"
    elif any(trained_flags):
        yield f"there is no final_model yet; {report.describe_references(statistics)}"
    elif trained_flags:
        yield "the model was not changed, because no sample could be trained on"
