"""The part of a run's page that changes only with its statistics."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import asdict
from typing import Any

import yaml

from haloforge.config import RaftConfig, find_changed_values
from haloforge.core.secrecy import select_shown_settings
from haloforge.page import curves
from haloforge.page.findings import NOT_MEASURED, TOO_EARLY, Finding, Side, compare_sides
from haloforge.page.samples import SampleIndex
from haloforge.page.tasks import name_group
from haloforge.run.folders.run import VALIDATION_SET, CycleEntry, Statistics, is_dropped
from haloforge.run.reports.report import describe_references, name_best, name_moment


def summarise_run(statistics: Statistics, config: dict[str, Any], samples: SampleIndex) -> dict[str, Any]:
    cycles = statistics["cycles"]
    measured = [entry["cycle"] for entry in cycles if entry.get("eval")]
    sets = curves.list_held_out_curves(cycles)
    by_set = {name: judge_run(statistics, samples, name) for name in sets if any(measured) and len(sets) > 1}
    changed = select_shown_settings(find_changed_values(RaftConfig, config))
    return {
        "about": " · ".join(filter(None, _list_facts(statistics, config))),
        "finding": asdict(judge_run(statistics, samples)),
        "notes": [*_list_notes(statistics)],
        "measured": measured,
        "held_out": [{"name": name, "curves": of_set} for name, of_set in sets.items()],
        "by_set": {name: f"{found.word}: {found.reason}" for name, found in by_set.items() if found.sides},
        "training": curves.list_training_curves(cycles),
        "times": curves.list_times(cycles),
        "settings": yaml.safe_dump(changed, sort_keys=False, allow_unicode=True) if changed else "",
    }


def list_criteria(statistics: Statistics) -> set[str]:
    """Return the criteria for solving a task that the run has recorded so far: passed, compiled, mixed."""
    parts: list[Any] = [part for entry in statistics["cycles"] for part in (entry, *entry.get("eval", {}).values())]
    return {part["criterion"] for part in parts if "criterion" in part}


def _list_test_sets(statistics: Statistics) -> set[str]:
    """The held-out sets that had no part in choosing `final_model`, if validation prompts chose it."""
    names = {name for entry in statistics["cycles"] for name in entry.get("eval", {})}
    return names - {VALIDATION_SET} if statistics["run"].get("validation") else set()


def find_judged(statistics: Statistics) -> CycleEntry | None:
    """Return the cycle that a run is judged by: with test sets `final_model`, else the last measured."""
    run, measured = statistics["run"], [entry for entry in statistics["cycles"] if entry["cycle"] and entry.get("eval")]
    if _list_test_sets(statistics):
        best = statistics["best_cycle"], run.get("best_update")
        measured += [entry for entry in measured if (entry["cycle"], entry.get("eval_update")) == best]
    return measured[-1] if measured else None


def find_passed_over(statistics: Statistics) -> CycleEntry | None:
    """Return the judged cycle if it was dropped, or `final_model` is an earlier one."""
    judged, best = find_judged(statistics), statistics["best_cycle"]
    if not judged or best is None:
        return None
    is_earlier_update = statistics["run"].get("best_update") not in (None, judged.get("eval_update"))
    is_earlier = best < judged["cycle"] or (best == judged["cycle"] and is_earlier_update)
    return judged if is_earlier or is_dropped(judged) else None


def judge_run(statistics: Statistics, samples: SampleIndex, held_out_set: str | None = None) -> Finding:
    """Compare the judged cycle with the start, on the given set, else on the test sets, else on all held-out tasks."""
    if judged := find_judged(statistics):
        trained = Side(samples, judged["cycle"], name_moment(judged))
        names = [held_out_set] if held_out_set else _list_test_sets(statistics)
        return compare_sides(Side(samples, 0, "at the start"), trained, [*map(name_group, names)])
    start = next((entry for entry in statistics["cycles"] if entry.get("complete")), None)
    if start is None:
        return Finding(TOO_EARLY, "nothing has been measured yet.")
    if start.get("eval"):
        return Finding(TOO_EARLY, "only the start has been measured so far.")
    return Finding(NOT_MEASURED, "this run holds no tasks out (evaluation.holdout, evaluation.prompts).")


def _list_facts(statistics: Statistics, config: dict[str, Any]) -> Iterator[str | None]:
    raft = config.get("raft", {})
    yield config.get("model", {}).get("name") or config.get("sft_checkpoint")
    if planned := raft.get("num_cycles"):
        done = sum(1 for entry in statistics["cycles"] if entry["cycle"] and entry.get("complete"))
        yield f"{done} of {planned} cycle{'s' * (planned > 1)} complete"
    if raft.get("control_of"):
        yield f"the control of {raft['control_of']}"


def _list_notes(statistics: Statistics) -> Iterator[str]:
    if find_passed_over(statistics):
        best = f"that of cycle {name_best(statistics)}" if statistics["best_cycle"] else "the start point"
        yield f"final_model is {best}. The best of several scores flatters, so this page judges by the last one."
    if any("references" in entry for entry in statistics["cycles"]) and statistics["best_cycle"] is not None:
        yield f"{describe_references(statistics).capitalize()}."
    if list_criteria(statistics) - {"passed"}:
        yield "A task without tests counts as solved when its program compiles."
