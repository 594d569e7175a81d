"""The part of a run's page that changes only with its statistics."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import asdict, replace
from typing import Any

from haloforge.config import RaftConfig, find_changed_values
from haloforge.core.secrecy import select_shown_settings
from haloforge.core.strict_yaml import format_yaml
from haloforge.page import curves
from haloforge.page.baselines import describe_baselines
from haloforge.page.findings import (
    BETTER,
    BETTER_AT_A_COST,
    NO_GAIN,
    NOT_MEASURED,
    TOO_EARLY,
    Finding,
    Side,
    compare_on_test_sets,
)
from haloforge.page.samples import SampleIndex
from haloforge.run.folders.statistics import (
    REWARD,
    Checkpoint,
    Statistics,
    find_checkpoint_entry,
    find_complete_cycles,
    find_test_figures,
    get_best,
    get_checkpoint,
    has_reward_function,
    is_scoring_again,
)
from haloforge.run.reports.general_skill import describe_kept_skill, describe_loss, has_clear_loss, is_check_pending
from haloforge.run.reports.report import describe_references, describe_reward_changes, describe_start
from haloforge.run.reports.tables import note_unscored
from haloforge.run.reports.wording import word_validation


def summarise_run(statistics: Statistics, config: dict[str, Any], samples: SampleIndex) -> dict[str, Any]:
    """Return what the page's script shows above the samples: the finding, the curves and the changed settings."""
    cycles = statistics["cycles"]
    entries = (*cycles, *statistics["checkpoints"])
    measured_cycles = sorted({entry["cycle"] for entry in entries if entry.get("eval")})
    curves_by_set = curves.list_held_out_curves(statistics)

    # With a single set the overall finding is enough, and with only cycle 0 there is nothing to compare.
    findings_by_set = {}
    if len(curves_by_set) > 1 and any(cycle > 0 for cycle in measured_cycles):
        for name in curves_by_set:
            finding = judge_run(statistics, samples, name)
            if finding.sides:
                findings_by_set[name] = f"{finding.word}: {finding.reason}"

    changed = select_shown_settings(find_changed_values(RaftConfig, config))
    return {
        "about": " · ".join(_list_facts(statistics, config)),
        "finding": asdict(judge_run(statistics, samples)),
        "notes": [*describe_baselines(statistics, samples), *_list_notes(statistics)],
        "measured": measured_cycles,
        "selected": curves.describe_selected(statistics),
        "shows_rewards": has_reward_function(statistics),
        "held_out": [{"name": name, "curves": curves.smooth_curves(points)} for name, points in curves_by_set.items()],
        "by_set": findings_by_set,
        "validation": curves.smooth_curve(curves.list_validation_curve(statistics)),
        "validation_set": statistics["run"]["split"]["validation_set"],
        "training": curves.smooth_curves(curves.list_training_curves(cycles)),
        "times": curves.list_times(cycles),
        "settings": format_yaml(changed) if changed else "",
    }


def _list_criteria(statistics: Statistics) -> set[str]:
    """Return the criteria for solving a task that the run has recorded so far: passed, compiled, mixed."""
    # A cycle records one for its training samples, and one for each held-out set.
    measurements: list[Any] = []
    for entry in statistics["cycles"]:
        measurements.append(entry)
        measurements += entry.get("eval", {}).values()
    return {measurement["criterion"] for measurement in measurements if "criterion" in measurement}


def judge_run(statistics: Statistics, samples: SampleIndex, held_out_set: str | None = None) -> Finding:
    """Compare the selected model with the starting model: on the given set, or else on the test sets."""
    finding = _add_general_skill(_compare_with_start(statistics, samples, held_out_set), statistics)
    start = describe_start(statistics["run"])
    has_compared = finding.sides or finding.word == NO_GAIN
    return replace(finding, reason=f"{finding.reason} {start}") if start and has_compared else finding


def _add_general_skill(finding: Finding, statistics: Statistics) -> Finding:
    """Put a loss of general skill into the verdict itself, so that nobody reads of the gain alone."""
    if loss := describe_loss(statistics):
        word = BETTER_AT_A_COST if finding.word == BETTER and has_clear_loss(statistics) else finding.word
        return replace(finding, word=word, reason=f"{finding.reason} {loss}")
    if finding.word == BETTER and is_check_pending(statistics):
        return replace(finding, reason=f"{finding.reason} Its general skill is not measured yet.")
    return finding


def _compare_with_start(statistics: Statistics, samples: SampleIndex, held_out_set: str | None) -> Finding:
    best = get_best(statistics)
    start = next((entry for entry in statistics["cycles"] if entry.get("complete")), None)
    if start is None:
        return Finding(TOO_EARLY, "nothing has been measured yet.")
    if is_scoring_again(statistics):
        what = next((change["what"] for change in reversed(statistics["run"]["reward_changes"])), "the reward")
        return Finding(TOO_EARLY, f"{what} changed, and the held-out tasks are not all measured again yet.")
    if statistics["best_cycle"] == 0:
        return Finding(NO_GAIN, f"final_model is the starting model. {_describe_validation(statistics)}".strip())
    if not start.get("eval"):
        return Finding(NOT_MEASURED, "this run holds no tasks out (evaluation.holdout, evaluation.prompts).")
    if not best.cycle:
        return Finding(TOO_EARLY, "only the starting model has been measured so far.")
    if "eval" not in find_test_figures(statistics, best):
        reason = f"the selected model is tested when the run ends. {_describe_validation(statistics)}"
        return Finding(TOO_EARLY, reason.strip())

    before = Side(statistics, samples, Checkpoint(0), "before training")
    after = Side(statistics, samples, best, best.moment)
    return compare_on_test_sets(before, after, held_out_set)


def _describe_validation(statistics: Statistics) -> str:
    """Give the validation rate of the selected checkpoint, or of the newest if the starting model is selected."""
    best = get_best(statistics)
    start = find_checkpoint_entry(statistics, Checkpoint(0))
    newest = next(reversed(statistics["checkpoints"]), None)
    compared = find_checkpoint_entry(statistics, best) if best.cycle else newest
    if not start or "validation" not in start:
        return ""
    if not compared or "validation" not in compared:
        return ""

    before = start["validation"]
    after = compared["validation"]
    moment = get_checkpoint(compared).moment
    moment += note_unscored(compared.get("unscored"))
    earlier = f"before{note_unscored(start.get('unscored'))}"
    if has_reward_function(statistics):
        return f"The mean reward in validation is {after:.3f} {moment}, {before:.3f} {earlier}."
    predicate = word_validation(statistics).predicate
    return f"Of the validation tasks, {after:.0%} {predicate} {moment}, {before:.0%} {earlier}."


def _list_facts(statistics: Statistics, config: dict[str, Any]) -> Iterator[str]:
    """Yield the parts of the line below the run's name: its model, its progress, and whose control it is."""
    model = config.get("model", {}).get("name") or config.get("sft_checkpoint")
    if model:
        yield model

    raft = config.get("raft", {})
    planned = raft.get("num_cycles") or statistics["run"].get("num_cycles")
    # Cycle 0 only measures the starting model.
    done = len(find_complete_cycles(statistics) - {0})
    if planned:
        yield f"{done} of {_format_cycles(planned)} complete"
    elif done:
        yield f"{_format_cycles(done)} complete"

    if raft.get("control_of"):
        yield f"the control of {raft['control_of']}"


def _format_cycles(count: int) -> str:
    return f"{count} cycles" if count > 1 else f"{count} cycle"


def _list_notes(statistics: Statistics) -> Iterator[str]:
    """Yield the notes that a reader needs to interpret the curves."""
    rollbacks = len(statistics["rollbacks"])
    if rollbacks:
        how_often = "once" if rollbacks == 1 else f"{rollbacks} times"
        yield f"The run rolled back to its best checkpoint {how_often}."

    trained_on_references = any("references" in entry for entry in statistics["cycles"])
    if trained_on_references and statistics["best_cycle"] is not None:
        yield f"{describe_references(statistics).capitalize()}."

    if skill := describe_kept_skill(statistics):
        yield f"{skill}."

    for change in describe_reward_changes(statistics):
        yield f"{change.capitalize()}."

    if _list_criteria(statistics) - {"passed", REWARD}:
        yield "For tasks without tests, the figures only say how many programs compile."
