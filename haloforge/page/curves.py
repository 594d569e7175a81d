"""The curves that the page draws from a run's statistics: rates with 95% intervals, and the stages' durations."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from haloforge.core.records import VIOLATION
from haloforge.run.folders.statistics import (
    CheckpointEntry,
    CycleEntry,
    Evaluation,
    HeldOutFigures,
    Statistics,
    get_split,
    has_reward_function,
)
from haloforge.run.reports.tables import STAGES
from haloforge.run.rollout.significance import compute_wilson_interval

Point = tuple[float, float, float, float]
"""Cycles done, share, and the two ends of its interval."""


def compute_interval(share: float, half: float | None, tasks: int | None) -> tuple[float, float]:
    """Return the ends of a share's 95% interval: by its stored half width, or else Wilson's if the tasks are known."""
    half = half or 0.0
    if tasks and not half:
        low, high = compute_wilson_interval(share, tasks)
    else:
        low = share - half
        high = share + half
    return max(0.0, low), min(1.0, high)


def list_held_out_curves(statistics: Statistics) -> dict[str, dict[str, list[Point]]]:
    """Return the points of each curve, by held-out set and then by metric."""
    sets: dict[str, dict[str, list[Point]]] = {}
    measured: list[tuple[float, HeldOutFigures]] = [(entry["cycle"], entry) for entry in statistics["cycles"]]
    measured += [(_find_position(entry), entry) for entry in statistics["checkpoints"]]

    for position, entry in sorted(measured, key=lambda pair: pair[0]):
        for name, figures in entry.get("eval", {}).items():
            if has_reward_function(statistics):
                _add_mean_rewards(sets.setdefault(name, {"greedy": [], "sampled": []}), position, figures)
                continue

            curves = sets.setdefault(name, {"greedy": [], "pass@1": []})
            shares = {"greedy": figures.get("greedy"), "pass@1": figures.get("pass_at_1")}
            half_widths = {"pass@1": figures.get("pass_at_1_ci")}
            for metric, share in shares.items():
                if share is not None:
                    low, high = compute_interval(share, half_widths.get(metric), figures.get("prompts"))
                    curves[metric].append((position, share, low, high))
    return sets


def _add_mean_rewards(curves: dict[str, list[Point]], position: float, figures: Evaluation) -> None:
    if "greedy" in figures:
        curves["greedy"].append(_make_point(position, figures["greedy"], figures["greedy_ci"]))
    if "pass_at_1" in figures:
        curves["sampled"].append(_make_point(position, figures["pass_at_1"], figures["pass_at_1_ci"]))


def _make_point(position: float, mean: float, half: float | None = None) -> Point:
    return position, mean, mean - (half or 0.0), mean + (half or 0.0)


def list_validation_curve(statistics: Statistics) -> list[Point]:
    """Return the rate of each checkpoint on the validation tasks."""
    split = get_split(statistics)
    tasks = len(split["validation"] or split["groups"].get(split["validation_set"] or "", ()))
    validated = [entry for entry in statistics["checkpoints"] if "validation" in entry]
    if has_reward_function(statistics):
        return [_make_point(_find_position(entry), entry["validation"]) for entry in validated]
    return [
        (_find_position(entry), entry["validation"], *compute_interval(entry["validation"], None, tasks))
        for entry in validated
    ]


def _find_position(entry: CheckpointEntry) -> float:
    """Return the checkpoint's position in cycles. Earlier releases stored none, so assume the cycle's middle."""
    return entry.get("position", entry["cycle"] - 0.5)


def list_training_curves(cycles: Sequence[CycleEntry]) -> dict[str, list[Point]]:
    """Return the rates among each cycle's samples. They are counted, not estimated, so intervals have no width."""
    mean_rewards = {entry["cycle"]: entry.get("mean_reward") for entry in cycles}
    rewards = [_make_point(cycle, mean) for cycle, mean in mean_rewards.items() if mean is not None]
    if rewards:
        return {"mean reward": rewards}

    curves: dict[str, list[Point]] = {"solved": [], "compiled": [], "violations": []}
    for entry in cycles:
        if entry.get("verified"):
            violations = entry["statuses"].get(VIOLATION, 0) / entry["verified"]
            shares = {"solved": entry.get("pass_rate"), "compiled": entry.get("compile_rate"), "violations": violations}
            for name, share in shares.items():
                if share is not None:
                    curves[name].append((entry["cycle"], share, share, share))
    return curves


def list_times(cycles: Sequence[CycleEntry]) -> dict[str, Any]:
    rows = []
    for entry in cycles:
        seconds = entry.get("seconds", {})
        rows.append((entry["cycle"], [seconds.get(stage, 0.0) for stage in STAGES]))
    return {"stages": list(STAGES.values()), "cycles": rows}
