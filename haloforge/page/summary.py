"""The part of a run's page that changes only with its statistics."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import asdict, replace
from typing import Any

import yaml

from haloforge.config import RaftConfig, find_changed_values
from haloforge.core.secrecy import select_shown_settings
from haloforge.page import curves
from haloforge.page.findings import NO_GAIN, NOT_MEASURED, TOO_EARLY, Finding, Side, compare_sides
from haloforge.page.samples import SampleIndex
from haloforge.page.tasks import HELD_OUT_GROUP
from haloforge.run.folders.statistics import (
    REWARD,
    Checkpoint,
    Statistics,
    find_checkpoint_entry,
    find_test_figures,
    get_best,
    get_checkpoint,
    get_split,
    has_reward_function,
)
from haloforge.run.reports.report import describe_references


def summarise_run(statistics: Statistics, config: dict[str, Any], samples: SampleIndex) -> dict[str, Any]:
    cycles = statistics["cycles"]
    measured = sorted({entry["cycle"] for entry in (*cycles, *statistics["checkpoints"]) if entry.get("eval")})
    sets = curves.list_held_out_curves(statistics)
    by_set = {name: judge_run(statistics, samples, name) for name in sets if any(measured) and len(sets) > 1}
    changed = select_shown_settings(find_changed_values(RaftConfig, config))
    return {
        "about": " · ".join(filter(None, _list_facts(statistics, config))),
        "finding": asdict(judge_run(statistics, samples)),
        "notes": [*_list_notes(statistics)],
        "measured": measured,
        "shows_rewards": has_reward_function(statistics),
        "held_out": [{"name": name, "curves": of_set} for name, of_set in sets.items()],
        "by_set": {name: f"{found.word}: {found.reason}" for name, found in by_set.items() if found.sides},
        "validation": curves.list_validation_curve(statistics),
        "training": curves.list_training_curves(cycles),
        "times": curves.list_times(cycles),
        "settings": yaml.safe_dump(changed, sort_keys=False, allow_unicode=True) if changed else "",
    }


def list_criteria(statistics: Statistics) -> set[str]:
    """Return the criteria for solving a task that the run has recorded so far: passed, compiled, mixed."""
    parts: list[Any] = [part for entry in statistics["cycles"] for part in (entry, *entry.get("eval", {}).values())]
    return {part["criterion"] for part in parts if "criterion" in part}


def judge_run(statistics: Statistics, samples: SampleIndex, held_out_set: str | None = None) -> Finding:
    """Compare the selected model with the start point: on the given set, or else on the test sets."""
    best = get_best(statistics)
    start = next((entry for entry in statistics["cycles"] if entry.get("complete")), None)
    if start is None:
        return Finding(TOO_EARLY, "nothing has been measured yet.")
    if statistics["best_cycle"] == 0:
        return Finding(NO_GAIN, f"final_model is the start point. {_describe_validation(statistics)}".strip())
    if not start.get("eval"):
        return Finding(NOT_MEASURED, "this run holds no tasks out (evaluation.holdout, evaluation.prompts).")
    if not best.cycle:
        return Finding(TOO_EARLY, "only the start has been measured so far.")
    if "eval" not in find_test_figures(statistics, best):
        reason = f"the selected model is tested when the run ends. {_describe_validation(statistics)}"
        return Finding(TOO_EARLY, reason.strip())

    # Without excerpts, a folder does not tell which set a task is in.
    selecting_set = get_split(statistics)["validation_set"]
    knows_sets = all(task.group != HELD_OUT_GROUP for task in samples.tasks.rows) and bool(samples.tasks.rows)
    test_sets = [name for name in start["eval"] if name != selecting_set and knows_sets]
    sets = [held_out_set] if held_out_set else test_sets

    before = Side(statistics, samples, Checkpoint(0), "at the start")
    finding = compare_sides(before, Side(statistics, samples, best, best.moment), sets)
    if finding.sides and selecting_set and (not sets or selecting_set in sets):
        return replace(finding, reason=f"{finding.reason} These tasks selected the model, so the figure flatters.")
    return finding


def _describe_validation(statistics: Statistics) -> str:
    """Give the validation rate of the selected checkpoint, or of the newest if the start point is selected."""
    best = get_best(statistics)
    start = find_checkpoint_entry(statistics, Checkpoint(0))
    entry = find_checkpoint_entry(statistics, best) if best.cycle else next(reversed(statistics["checkpoints"]), None)
    if not (start and entry and "validation" in start and "validation" in entry):
        return ""
    moment = get_checkpoint(entry).moment
    if has_reward_function(statistics):
        return f"The mean reward in validation is {entry['validation']:.3f} {moment}, {start['validation']:.3f} before."
    return f"Of the validation tasks, {entry['validation']:.0%} are solved {moment}, {start['validation']:.0%} before."


def _list_facts(statistics: Statistics, config: dict[str, Any]) -> Iterator[str | None]:
    raft = config.get("raft", {})
    yield config.get("model", {}).get("name") or config.get("sft_checkpoint")
    done = sum(1 for entry in statistics["cycles"] if entry["cycle"] and entry.get("complete"))
    if planned := raft.get("num_cycles") or statistics["run"].get("num_cycles"):
        yield f"{done} of {planned} cycle{'s' * (planned > 1)} complete"
    elif done:
        yield f"{done} cycle{'s' * (done > 1)} complete"
    if raft.get("control_of"):
        yield f"the control of {raft['control_of']}"


def _list_notes(statistics: Statistics) -> Iterator[str]:
    if rollbacks := len(statistics["rollbacks"]):
        yield f"The run went back to its best checkpoint {'once' if rollbacks == 1 else f'{rollbacks} times'}."
    if any("references" in entry for entry in statistics["cycles"]) and statistics["best_cycle"] is not None:
        yield f"{describe_references(statistics).capitalize()}."
    if list_criteria(statistics) - {"passed", REWARD}:
        yield "A task without tests counts as solved when its program compiles."
