"""Describes a run in sentences: its selected checkpoint, its test scores, its control, and its skipped samples."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from haloforge.run.folders.statistics import (
    Checkpoint,
    CycleEntry,
    Statistics,
    find_test_figures,
    get_best,
    get_provenance,
    get_whole_figures,
    has_reward_function,
    is_dropped,
    is_scoring_again,
)
from haloforge.run.reports import skip_reasons
from haloforge.run.reports.tables import (
    build_checkpoint_tables,
    build_cycle_tables,
    build_time_table,
    format_share,
    format_test_figure,
    has_pass_at_1,
    has_validated_within_cycle,
    list_set_names,
    note_unscored,
)
from haloforge.run.reports.wording import SOLVED, word_tests, word_training

STATUS_TITLES = {"drawn": "generated"}
"""Display titles for the fields of an actor's status, where they differ from the JSON key."""


def format_details(statistics: Statistics) -> list[Any]:
    """List the tables of times and figures, and the lines that explain them."""
    tables = build_cycle_tables(statistics)
    tables += build_checkpoint_tables(statistics)
    seconds = statistics["run"]["seconds"]
    if tables and seconds:
        tables.insert(0, build_time_table(seconds))
    lines: list[Any] = [line for table in tables for line in (table, "")]
    return [
        *lines,
        *list_notes(statistics),
        *explain_left_out(statistics),
        *estimate_next_machine(statistics["cycles"]),
    ]


def list_notes(statistics: Statistics) -> list[str]:
    """List the lines under the tables: further figures of the starting model, and what the columns mean."""
    lines = []
    for name in list_set_names(statistics):
        figures = statistics["cycles"][0].get("eval", {}).get(name, {})
        other_temperatures = ", ".join(
            f"T = {temperature}: {format_share(rate)}" for temperature, rate in figures.get("temperatures", {}).items()
        )
        few_shot_rate = figures.get("greedy_with_help")
        if few_shot_rate is not None:
            lines.append(f"starting model on {name} with few-shot context: {format_share(few_shot_rate)} greedy")
        if other_temperatures:
            lines.append(
                f"starting model on {name} ({figures['prompts']} prompts) at other temperatures: {other_temperatures}"
            )

    if has_reward_function(statistics):
        lines.append("figures are mean rewards; kept: samples that were trained on")
    elif len(statistics["cycles"]) > 1:
        words = word_training(statistics)
        programs = "correct programs" if words == SOLVED else f"programs that {words.label}"
        lines.append(f"always/some/never: prompts that all, some or none of their samples {words.verb}")
        lines.append(f"kept: samples that were trained on; distinct: different {programs} among a cycle's samples")
    if word_tests(statistics) != SOLVED:
        lines.append(f"held-out figures are the shares of tasks that {word_tests(statistics).predicate}")

    for entry in statistics["cycles"]:
        missing = entry.get("eval_unfinished")
        if missing is not None:
            lines.append(f"cycle {entry['cycle']}'s figures lack {missing} held-out prompts, because the deadline came")
    lines += describe_reward_changes(statistics)
    if has_validated_within_cycle(statistics):
        lines.append("gain: paired gain over the starting model on the validation set, with its 95% interval")

    best = get_best(statistics)
    rates = format_test_rates(statistics, best) if best != Checkpoint(best.cycle) else ""
    if rates:
        lines.append(f"the selected model, {best.moment}, greedy: {rates}")
    for rollback in statistics["rollbacks"]:
        target = Checkpoint(rollback["to_cycle"], rollback["to_update"])
        lines.append(
            f"in update {rollback['update']} of cycle {rollback['cycle']} the run rolled back to the model "
            f"{target.moment}: {rollback['reason']}"
        )

    if list_set_names(statistics):
        sampled = "; pass@1 is at T = 1.0" if has_pass_at_1(statistics) and not has_reward_function(statistics) else ""
        lines.append(f"brackets are 95% intervals over the held-out prompts{sampled}")
    return lines


def describe_reward_changes(statistics: Statistics) -> list[str]:
    return [
        f"{change['what']} changed before update {change['update']} of cycle {change['cycle']}: earlier training "
        "figures are not comparable with later ones, and all held-out figures were measured after that"
        for change in statistics["run"]["reward_changes"]
    ]


def name_unlike_measurement(first: Statistics, second: Statistics) -> str:
    """Return what keeps two runs' scores from being compared, such as "different tools"; "" if nothing does."""
    ours = get_provenance(first)
    theirs = get_provenance(second)
    parts = ours.list_differing_parts(theirs)
    if "judge" in parts:
        return "different versions of haloforge's judge"
    has_own_reward = "code" in ours.reward or "code" in theirs.reward
    if has_own_reward and ("reward" in parts or first["run"]["trainers_form"] != second["run"]["trainers_form"]):
        return "different rewards"
    return "different tools" if "tools" in parts else ""


def format_test_rates(statistics: Statistics, checkpoint: Checkpoint) -> str:
    """Format a checkpoint's greedy rate on each held-out set; "" if it was not measured."""
    entry = find_test_figures(statistics, checkpoint)
    rates = [
        f"{format_test_figure(figures, 'greedy')} on {name} ({figures['prompts']} tasks)"
        + note_unscored(figures.get("unscored"))
        for name, figures in entry.get("eval", {}).items()
    ]
    if "eval_unfinished" in entry:
        rates.append(f"without {entry['eval_unfinished']} tasks, because the deadline came")
    return ", ".join(rates)


def describe_start(run: Mapping[str, Any]) -> str | None:
    """Say which model the figures "before training" are of, unless it is a base model. `run` is from the statistics."""
    return f"The comparison is with {run['start']}, the model that this run started from." if "start" in run else None


def name_best(statistics: Statistics) -> str:
    """Say which cycle `final_model` is from, and within one also the update."""
    best = get_best(statistics)
    name = f"{best.cycle} after update {best.update}" if best.update else str(best.cycle)
    return f"{name} at {best.percent}% strength" if best.percent < 100 else name


def describe_references(statistics: Statistics) -> str:
    """Say whether `final_model` was trained on references."""
    sft_cycles = {entry["cycle"]: entry for entry in statistics["cycles"] if "references" in entry}
    best_cycle = statistics["best_cycle"] or 0
    used_cycles = []
    for cycle, entry in sft_cycles.items():
        # The selected checkpoint may be inside an SFT epoch whose end was dropped.
        is_kept = best_cycle in sft_cycles or not is_dropped(entry)
        if cycle <= best_cycle and is_kept:
            used_cycles.append(str(cycle))

    if used_cycles:
        noun = "cycles" if len(used_cycles) > 1 else "cycle"
        return f"the model was fine-tuned on reference solutions in {noun} {', '.join(used_cycles)}"
    if sft_cycles:
        return "fine-tuning on reference solutions was tried and discarded"
    return "the run did not train on reference solutions"


def compare_with_control(run: Statistics, control: Statistics) -> list[str]:
    """Compare the held-out greedy rates of the models that a run and its control deliver."""
    if unlike := name_unlike_measurement(run, control):
        return [f"the real run and its control have {unlike}: repeat the real run's command to measure it again"]

    if explain_untested(run) or explain_untested(control):
        return []

    run_figures = get_whole_figures(find_test_figures(run, get_best(run)))
    control_figures = get_whole_figures(find_test_figures(control, get_best(control)))
    return [
        f"{name} at the selected checkpoint, greedy: {format_share(figures.get('greedy'))} with the verifier, "
        f"{format_share(control_figures[name].get('greedy'))} in this control without it"
        for name, figures in run_figures.items()
        if name in control_figures
    ]


def explain_untested(statistics: Statistics) -> str:
    """Say why the model that a run delivers has no test scores, as a clause after the run's name; "" if it has.

    Runs are compared by these models only. At any other point, a run that peaks early would be judged by a model that
    it has discarded.
    """
    if statistics["best_cycle"] is None:
        return "has not selected a model yet"
    if is_scoring_again(statistics):
        return "has not measured its model again since a change"
    if not any(entry.get("eval") for entry in (*statistics["cycles"], *statistics["checkpoints"])):
        return "has not measured any test task"
    if not find_test_figures(statistics, get_best(statistics)).get("eval"):
        return "tests its selected model only when it ends"
    return ""


def estimate_next_machine(cycles: Sequence[CycleEntry]) -> list[str]:
    """Say how much time one more machine could save. A run of less than a minute gets no estimate."""
    by_cycle = [entry.get("seconds", {}) for entry in cycles]
    rollout_s = sum(seconds.get("generate_and_verify", 0.0) for seconds in by_cycle)
    training_s = sum(seconds.get("train", 0.0) for seconds in by_cycle)
    other_s = sum(seconds.get("swap", 0.0) + seconds.get("evaluate", 0.0) for seconds in by_cycle)
    total_s = rollout_s + training_s + other_s
    if total_s < 60 or not rollout_s:
        return []

    machines = max(1, *(len(entry.get("verified_by", {})) for entry in cycles))
    return [
        f"sampling and verifying took {rollout_s / total_s:.0%} of the cycles, training {training_s / total_s:.0%}; "
        f"one more such machine would save at most {rollout_s / total_s / (machines + 1):.0%}"
    ]


def explain_dead_end(statistics: Statistics, state: str) -> str | None:
    """Say why continuing a `stopped` or `finished` run would only stop it again. None: it can go on."""
    run = statistics["run"]
    if "broken_by" in run:
        return f"{run['broken_by']}; start a new run with a lower --learning-rate"
    if list_trained(statistics)[-2:] == [False, False]:
        return "its last two cycles had nothing to train on"

    is_control = run["identity"].get("raft", {}).get("control_of")
    if run.get("is_caught_up") or (is_control and state == "finished"):
        return "a control ends where its real run does; continue that run first, then repeat this one's command"
    return None


def list_trained(statistics: Statistics) -> list[bool]:
    """List, for each cycle that reached training, whether it trained on any sample."""
    trained = {entry["cycle"]: True for entry in statistics["checkpoints"] if entry["cycle"]}
    trained |= {entry["cycle"]: entry["trained"] for entry in statistics["cycles"] if "trained" in entry}
    return [trained[cycle] for cycle in sorted(trained)]


def explain_left_out(statistics: Statistics) -> list[str]:
    """Say how many samples were not trained on, and why, in the cycles that have that count."""
    counted = [entry for entry in statistics["cycles"] if "left_out" in entry]
    reasons = skip_reasons.format_skip_reasons(counted, statistics["run"]["identity"])
    if not reasons:
        return []
    samples = sum(entry["samples"] for entry in counted)
    left_out = samples - sum(entry["kept"] for entry in counted)
    return [f"not trained on: {left_out} of {samples} samples", *(f"  {line}" for line in reasons)]


def format_status(status: dict[str, Any]) -> str:
    """Format an actor's status as one line: what it is doing, then its figures."""
    parts = [status["doing"]]
    for name, value in status.items():
        if name != "doing" and value not in (None, [], {}):
            parts.append(f"{STATUS_TITLES.get(name, name)} {_figure(value)}")
    return ", ".join(parts)


def _figure(value: Any) -> str:
    if isinstance(value, dict):
        return f"({', '.join(f'{name} {_figure(v)}' for name, v in value.items())})"
    if isinstance(value, list):
        return " ".join(map(_figure, value))
    return f"{value:.4g}" if isinstance(value, float) else str(value)
