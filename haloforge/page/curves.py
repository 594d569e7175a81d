"""The curves that the page draws from a run's statistics: rates with 95% intervals, and the stages' durations."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from statistics import fmean
from typing import Any, TypedDict

from haloforge.core.records import VIOLATION
from haloforge.run.folders.statistics import (
    CheckpointEntry,
    CycleEntry,
    HeldOutFigures,
    Metric,
    Statistics,
    find_checkpoint_entry,
    get_best,
    get_checkpoint,
    has_reward_function,
)
from haloforge.run.reports.tables import STAGES
from haloforge.run.reports.wording import COMPILE, choose_wording
from haloforge.stats.interval import Interval

Point = tuple[float, float, float, float]
"""Cycles done, share, and the two ends of its interval."""
MAX_LINE_POINTS = 25
"""A curve with more points than this is smoothed."""


class Curve(TypedDict):
    """A curve as static/charts.js draws it."""

    points: list[Point]
    line: list[Point]
    """The points that the line and its band run through."""
    window: int
    """How many points are averaged into one point of the line."""


def smooth_curves(curves: Mapping[str, list[Point]]) -> dict[str, Curve]:
    return {name: smooth_curve(points) for name, points in curves.items()}


def smooth_curve(points: list[Point]) -> Curve:
    """Keep the first and the last point as they are, and average those between them."""
    window = math.ceil(len(points) / MAX_LINE_POINTS)
    if window <= 1:
        return {"points": points, "line": points, "window": 1}

    inner = points[1:-1]
    means = []
    for start in range(0, len(inner), window):
        position, share, low, high = map(fmean, zip(*inner[start : start + window], strict=True))
        means.append((position, share, low, high))
    return {"points": points, "line": [points[0], *means, points[-1]], "window": window}


def describe_selected(statistics: Statistics) -> dict[str, Any] | None:
    """Return where the curves have the selected checkpoint, and its name; None while there is none."""
    if statistics["best_cycle"] is None:
        return None
    best = get_best(statistics)
    entry = find_checkpoint_entry(statistics, best.unscaled)
    position = entry["position"] if entry and best.update else best.cycle
    return {"position": position, "moment": best.moment}


def _list_drawn_checkpoints(statistics: Statistics) -> list[tuple[float, CheckpointEntry]]:
    """Return each checkpoint's position and entry. One that is delivered at a lower strength is drawn at that."""
    best = get_best(statistics)
    selected = find_checkpoint_entry(statistics, best)
    return [
        (entry["position"], selected if selected and get_checkpoint(entry) == best.unscaled else entry)
        for entry in statistics["checkpoints"]
    ]


def list_held_out_curves(statistics: Statistics) -> dict[str, dict[str, list[Point]]]:
    """Return the points of each curve, by held-out set and then by metric."""
    sampled_title = "sampled" if has_reward_function(statistics) else "pass@1"
    titles: dict[Metric, str] = {"greedy": "greedy", "pass_at_1": sampled_title}
    measured: dict[float, HeldOutFigures] = {entry["cycle"]: entry for entry in statistics["cycles"]}
    measured |= {position: entry for position, entry in _list_drawn_checkpoints(statistics) if "eval" in entry}

    sets: dict[str, dict[str, list[Point]]] = {}
    for position, entry in sorted(measured.items(), key=lambda pair: pair[0]):
        for name, figures in entry.get("eval", {}).items():
            curves = sets.setdefault(name, {title: [] for title in titles.values()})
            for metric, title in titles.items():
                if figures.get(metric) is not None:
                    interval = figures["intervals"][metric]
                    curves[title].append(_make_point(position, figures[metric], interval))
    return sets


def _make_point(position: float, mean: float, interval: Interval | None = None) -> Point:
    low, high = interval or (mean, mean)
    return position, mean, low, high


def list_validation_curve(statistics: Statistics) -> list[Point]:
    """Return the rate of each checkpoint on the validation tasks."""
    return [
        _make_point(position, entry["validation"], entry["intervals"]["validation"])
        for position, entry in _list_drawn_checkpoints(statistics)
        if "validation" in entry
    ]


def list_training_curves(cycles: Sequence[CycleEntry]) -> dict[str, list[Point]]:
    """Return the rates among each cycle's samples. They are counted, not estimated, so intervals have no width."""
    mean_rewards = {entry["cycle"]: entry.get("mean_reward") for entry in cycles}
    rewards = [_make_point(cycle, mean) for cycle, mean in mean_rewards.items() if mean is not None]
    if rewards:
        return {"mean reward": rewards}

    words = choose_wording(entry.get("criterion") for entry in cycles)
    success = "compiled" if words == COMPILE else words.label  # without tests, the two curves are one
    curves: dict[str, list[Point]] = {success: [], "compiled": [], "violations": []}
    for entry in cycles:
        if entry.get("verified"):
            violations = entry["statuses"].get(VIOLATION, 0) / entry["verified"]
            shares = {success: entry.get("pass_rate"), "compiled": entry.get("compile_rate"), "violations": violations}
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
