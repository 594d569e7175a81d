"""Adds, for format 2, the figures that the releases of format 1 did not all store."""

from __future__ import annotations

import math
from collections import Counter

from haloforge.migrations.format import Files, Record

Z_95 = 1.96


def complete_updates(statistics: Record, files: Files) -> None:
    """Give each row of cycle_N_updates.jsonl all keys. What its release did not measure is empty."""
    last_cycle = max((cycle["cycle"] for cycle in statistics["cycles"]), default=0) + 1
    for number in range(1, last_cycle + 1):
        name = f"cycle_{number}_updates.jsonl"
        stored = files.read_rows(name)
        completed = list(map(_complete_update, stored))
        if completed != stored:
            files.write_rows(name, completed)


def _complete_update(row: Record) -> Record:
    empty: Record = {"openings": {}, "reward_figures": {}, "observed": {}, "decided": {}, "rewards": []}
    empty["unfinished"] = row["left_out"]  # only those were counted

    seconds = dict(row["seconds"])
    if "updates" not in seconds:
        seconds["updates"] = seconds["generate_and_verify"] + seconds["train"]
    return empty | row | {"seconds": seconds}


def complete_figures(statistics: Record) -> None:
    """Give each checkpoint its position, and each held-out figure its interval.

    Releases up to 0.4 stored only a symmetric half width, which ignored the groups and could reach beyond 0 and 1.
    Their rates get an interval from the sizes of the groups instead.
    """
    split = statistics["run"]["split"]
    are_rewards = statistics["run"].get("criterion") == "reward"

    for entry in (*statistics["cycles"], *statistics["checkpoints"]):
        for set_name, figures in entry.get("eval", {}).items():
            if "intervals" not in figures:
                figures["intervals"] = _bound_test_figures(figures, split["groups"].get(set_name, {}), are_rewards)

    groups = split["groups"].get(split["validation_set"] or "validation", {})
    tasks = len(split["validation"] or groups)
    for entry in statistics["checkpoints"]:
        entry.setdefault("position", entry["cycle"] - 0.5)  # somewhere within its cycle
        if "validation" in entry and "intervals" not in entry:
            entry["intervals"] = {
                "validation": None if are_rewards else _bound_rate(entry["validation"], tasks, groups)
            }


def _bound_test_figures(figures: Record, groups: dict[str, int], are_rewards: bool) -> Record:
    intervals: Record = {}
    for metric in [name for name in ("greedy", "pass_at_1") if name in figures]:
        mean = figures[metric]
        half_width = figures.get(f"{metric}_ci")
        if not are_rewards:
            intervals[metric] = _bound_rate(mean, figures.get("prompts", 0), groups)
        else:
            intervals[metric] = None if half_width is None else [mean - half_width, mean + half_width]
    return intervals


def _bound_rate(rate: float, tasks: int, groups: dict[str, int]) -> list[float] | None:
    """Return Wilson's interval with a continuity correction, as if each group was solved or failed as a whole."""
    if not tasks:
        return None

    # No groups were stored, or a deadline left some tasks unanswered: each task is then a group.
    sizes = list(Counter(groups.values()).values()) if len(groups) == tasks else [1] * tasks
    observations = tasks**2 / sum(size**2 for size in sizes)

    weight = Z_95**2 / observations
    middle = (rate + weight / 2) / (1 + weight)
    reach = math.sqrt(weight * rate * (1 - rate) + weight**2 / 4) / (1 + weight) + 1 / observations / 2
    return [max(0.0, middle - reach), min(1.0, middle + reach)]
