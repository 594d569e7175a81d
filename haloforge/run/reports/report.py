"""A run's metrics as tables and notes, for `haloforge status` and the log. rich is imported lazily."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Literal

from haloforge.progress.time_sheet import WALL_CLOCK, Part
from haloforge.run.folders.statistics import (
    REWARD,
    Checkpoint,
    CycleEntry,
    Statistics,
    find_test_figures,
    get_best,
    get_checkpoint,
    get_split,
    get_whole_figures,
    has_reward_function,
    is_dropped,
)
from haloforge.run.reports import skip_reasons
from haloforge.run.rollout.significance import Z_95

if TYPE_CHECKING:
    from rich.table import Table

TABLE_WIDTH = 100
"""The most terminal columns that a table takes."""
SET_NAME_WIDTH = 40
"""A held-out set's column title is wrapped at this width, so that the set's two columns fit into one table."""

StageName = Literal["generate", "verify", "train", "swap", "evaluate"]
STAGES: dict[StageName, str] = {
    "generate": "generate",
    "verify": "verify",
    "train": "train",
    "swap": "sync",
    "evaluate": "evaluate",
}
"""The titles of a cycle's stages, by their keys in raft_statistics.json."""
PART_TITLES: dict[Part, str] = {
    "start": "start",
    "base_model": "base model",
    "generate": "generate",
    "wait": "wait for verdicts",
    "train": "train",
    "swap": "weight sync",
    "proofs": "sync checks",
    "evaluate": "evaluate",
    "stop": "stop",
}
"""The titles of the parts of a run's wall clock, by their keys in raft_statistics.json."""

STATUS_TITLES = {"drawn": "generated"}
"""Display titles for the fields of an actor's status, where they differ from the JSON key."""

Columns = dict[str, list[str]]
"""Table columns by title, each with one cell per cycle; – where a cycle has no such figure."""


def build_cycle_tables(statistics: Statistics) -> list[Table]:
    """Build the tables with a row per cycle: training and its seconds first, then the held-out sets."""
    cycles = statistics["cycles"]
    tables = _pack(cycles, [_collect_training(cycles), _collect_seconds(cycles)])
    tables += _pack(cycles, _collect_held_out(statistics))
    rows_by_table = [_list_rows(cycles, columns) for columns in tables]
    return [_build_table(rows) for rows in rows_by_table if len(rows) > 1]  # the first row has the titles


def build_checkpoint_tables(statistics: Statistics) -> list[Table]:
    """Build the table of validated checkpoints. It is omitted if all are ends of cycles, which have their own."""
    if not _has_validated_within_cycle(statistics):
        return []

    entries = [entry for entry in statistics["checkpoints"] if "validation" in entry]
    rows = [["checkpoint", "samples", "validation", "gain", ""]]
    for entry in entries:
        checkpoint = get_checkpoint(entry)
        gain = f"{entry['gain']:+.3f} ±{Z_95 * entry['error']:.3f}" if "gain" in entry else "–"
        note = "abandoned" if entry.get("is_abandoned") else ""
        if checkpoint == get_best(statistics):
            note = "selected"
        rows.append([checkpoint.moment, str(entry["samples"]), format_share(entry["validation"]), gain, note])
    return [_build_table(rows)]


def _has_validated_within_cycle(statistics: Statistics) -> bool:
    return any(entry["update"] and "validation" in entry for entry in statistics["checkpoints"])


def _pack(cycles: Sequence[CycleEntry], groups: Iterable[Columns]) -> list[Columns]:
    """Join groups of columns into tables, as many in each as fit its width."""
    tables: list[Columns] = []
    for columns in groups:
        if tables and _measure_width(_build_table(_list_rows(cycles, tables[-1] | columns))) <= TABLE_WIDTH:
            tables[-1] |= columns
        else:
            tables.append(columns)
    return tables


def build_time_table(seconds: Mapping[str, float]) -> Table:
    """Build the table of where the wall clock went. `other` is the time that no part accounts for."""
    total_s = seconds[WALL_CLOCK]
    # Leave out the parts that would be shown as 0.0.
    parts = {title: seconds[part] for part, title in PART_TITLES.items() if seconds.get(part, 0) >= 0.05}
    parts |= {"other": total_s - sum(parts.values()), "wall clock": total_s}
    rows = [[title, f"{part:.1f}", f"{part / total_s:.0%}"] for title, part in parts.items()]
    return _build_table([["time", "seconds", "share"], *rows])


def markdown(statistics: Statistics, only_held_out: bool = False) -> str:
    """Format the figures by cycle as one Markdown table."""
    cycles = statistics["cycles"]
    held_out = {title: cells for columns in _collect_held_out(statistics) for title, cells in columns.items()}
    columns = held_out if only_held_out else _collect_training(cycles) | held_out | _collect_seconds(cycles)
    titles, *rows = _list_rows(cycles, columns)
    return "\n".join(f"| {' | '.join(line)} |" for line in [titles, ["--:"] * len(titles), *rows])


def _collect_training(cycles: Sequence[CycleEntry]) -> Columns:
    if any(entry.get("criterion") == REWARD for entry in cycles):
        return {
            "mean reward": [format_share(entry.get("mean_reward")) for entry in cycles],
            "kept": [_count(entry.get("kept")) for entry in cycles],
        }
    return {
        "pass rate": [format_share(entry.get("pass_rate")) for entry in cycles],
        "compiles": [format_share(entry.get("compile_rate")) for entry in cycles],
        "always/some/never": ["/".join(map(str, entry.get("outcomes", {}).values())) or "–" for entry in cycles],
        "kept": [_count(entry.get("kept")) for entry in cycles],
        "distinct": [_count(entry.get("distinct_solutions")) for entry in cycles],
    }


def _collect_seconds(cycles: Sequence[CycleEntry]) -> Columns:
    return {
        f"{title} s": [_seconds(entry.get("seconds", {}).get(stage)) for entry in cycles]
        for stage, title in STAGES.items()
    }


def _collect_held_out(statistics: Statistics) -> Iterator[Columns]:
    """Yield the columns of the validation prompts, and of each held-out set."""
    is_separate_set = not get_split(statistics)["validation_set"]
    if is_separate_set and any("validation" in entry for entry in statistics["cycles"]):
        yield {"validation": [format_share(entry.get("validation")) for entry in statistics["cycles"]]}

    for name in _sets(statistics):
        figures = [entry.get("eval", {}).get(name, {}) for entry in statistics["cycles"]]
        columns = {
            f"{name} greedy": [
                format_share(set_figures.get("greedy"), set_figures.get("greedy_ci")) for set_figures in figures
            ]
        }
        if any("greedy_lenient" in set_figures for set_figures in figures):
            columns[f"{name} lenient"] = [format_share(set_figures.get("greedy_lenient")) for set_figures in figures]
        if _has_pass_at_1(statistics):
            title = f"{name} at T = 1" if has_reward_function(statistics) else f"{name} pass@1"
            columns[title] = [
                format_share(set_figures.get("pass_at_1"), set_figures.get("pass_at_1_ci")) for set_figures in figures
            ]
        yield columns


def _list_rows(cycles: Sequence[CycleEntry], columns: Columns) -> list[list[str]]:
    """List the titles, then a row for each cycle that has a figure in one of these columns."""
    rows = [["cycle", *columns]]
    for index, entry in enumerate(cycles):
        cells = [column[index] for column in columns.values()]
        if set(cells) != {"–"}:
            rows.append([str(entry["cycle"]), *cells])
    return rows


def _build_table(rows: Sequence[Sequence[str]]) -> Table:
    """Build a table whose titles are the first row."""
    from rich import box
    from rich.table import Table
    from rich.text import Text

    table = Table(box=box.SIMPLE_HEAD, padding=(0, 0, 0, 1), pad_edge=False, show_edge=False)
    for title in rows[0]:  # as Text, so that a user's set name is not parsed as markup
        table.add_column(Text(title), justify="right", overflow="fold", max_width=SET_NAME_WIDTH)
    for row in rows[1:]:
        table.add_row(*row)
    return table


def _measure_width(table: Table) -> int:
    from rich.console import Console

    return Console(width=2 * TABLE_WIDTH).measure(table).maximum


def list_notes(statistics: Statistics) -> list[str]:
    """List the lines under the tables: further figures of the start point, and what the columns mean."""
    lines = []
    for name in _sets(statistics):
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
        lines.append("always/some/never: prompts that all, some or none of their samples solve")
        lines.append("kept: samples that were trained on; distinct: different correct programs among a cycle's samples")

    for entry in statistics["cycles"]:
        missing = entry.get("eval_unfinished")
        if missing is not None:
            lines.append(f"cycle {entry['cycle']}'s figures lack {missing} held-out prompts, because the deadline came")
    if _has_validated_within_cycle(statistics):
        lines.append("gain: paired gain over the starting model on the validation set, with its 95% interval")

    best = get_best(statistics)
    rates = format_test_rates(statistics, best) if best.update else ""
    if rates:
        lines.append(f"the selected model, {best.moment}, greedy: {rates}")
    for rollback in statistics["rollbacks"]:
        target = Checkpoint(rollback["to_cycle"], rollback["to_update"])
        lines.append(
            f"in update {rollback['update']} of cycle {rollback['cycle']} the run rolled back to the model "
            f"{target.moment}: {rollback['reason']}"
        )

    if _sets(statistics):
        sampled = "; pass@1 is at T = 1.0" if _has_pass_at_1(statistics) and not has_reward_function(statistics) else ""
        lines.append(f"± is half of a 95% interval over the held-out prompts{sampled}")
    return lines


def format_details(statistics: Statistics) -> list[Any]:
    """List the tables of times and figures, and the lines that explain them."""
    tables = build_cycle_tables(statistics)
    tables += build_checkpoint_tables(statistics)
    seconds = statistics["run"].get("seconds")
    if tables and seconds:
        tables.insert(0, build_time_table(seconds))
    lines: list[Any] = [line for table in tables for line in (table, "")]
    return [
        *lines,
        *list_notes(statistics),
        *explain_left_out(statistics),
        *estimate_next_machine(statistics["cycles"]),
    ]


def format_test_rates(statistics: Statistics, checkpoint: Checkpoint) -> str:
    """Format a checkpoint's greedy rate on each held-out set; "" if it was not measured."""
    entry = find_test_figures(statistics, checkpoint)
    rates = [
        f"{format_share(figures.get('greedy'), figures.get('greedy_ci'))} on {name} ({figures['prompts']} tasks)"
        for name, figures in entry.get("eval", {}).items()
    ]
    if "eval_unfinished" in entry:
        rates.append(f"without {entry['eval_unfinished']} tasks, because the deadline came")
    return ", ".join(rates)


def name_best(statistics: Statistics) -> str:
    """Say which cycle `final_model` is from, and within one also the update."""
    best = get_best(statistics)
    return f"{best.cycle} after update {best.update}" if best.update else str(best.cycle)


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
    """Compare a run's held-out greedy rates with its control's."""
    run_checkpoint, control_checkpoint, moment = choose_comparable(run, control)
    run_figures = get_whole_figures(find_test_figures(run, run_checkpoint))
    control_figures = get_whole_figures(find_test_figures(control, control_checkpoint))
    if not (run_checkpoint.cycle or control_checkpoint.cycle):
        return []
    return [
        f"{name} {moment}, greedy: {format_share(figures.get('greedy'))} with the verifier, "
        f"{format_share(control_figures[name].get('greedy'))} in this control without it"
        for name, figures in run_figures.items()
        if name in control_figures
    ]


def choose_comparable(first: Statistics, second: Statistics) -> tuple[Checkpoint, Checkpoint, str]:
    """Return the checkpoints at which two runs are compared, and a description of that point.

    That is the last cycle that both have evaluated, so that both trained equally long. If there is none, it is each
    run's selected checkpoint.
    """
    first_cycles = {entry["cycle"] for entry in first["cycles"] if get_whole_figures(entry)}
    second_cycles = {entry["cycle"] for entry in second["cycles"] if get_whole_figures(entry)}
    common = Checkpoint(max(first_cycles & second_cycles, default=0))
    if common.cycle:
        return common, common, common.moment
    return get_best(first), get_best(second), "at the selected checkpoint"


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


def has_given_up(statistics: Statistics) -> bool:
    """Tell whether the run stopped itself because its last two cycles had nothing to train on."""
    return list_trained(statistics)[-2:] == [False, False]


def list_trained(statistics: Statistics) -> list[bool]:
    """List, for each cycle that reached training, whether it trained on any sample."""
    trained = {entry["cycle"]: True for entry in statistics["checkpoints"] if entry["cycle"]}
    trained |= {entry["cycle"]: entry["trained"] for entry in statistics["cycles"] if "trained" in entry}
    return [trained[cycle] for cycle in sorted(trained)]


def explain_left_out(statistics: Statistics) -> list[str]:
    """Say how many samples were not trained on, and why. Cycles from versions without that count are skipped."""
    counted = [entry for entry in statistics["cycles"] if "left_out" in entry]
    reasons = skip_reasons.format_skip_reasons(counted, statistics["run"].get("identity", {}))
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


def _has_pass_at_1(statistics: Statistics) -> bool:
    return any("pass_at_1" in figures for entry in statistics["cycles"] for figures in entry.get("eval", {}).values())


def _sets(statistics: Statistics) -> Sequence[str]:
    return next((list(entry["eval"]) for entry in statistics["cycles"] if "eval" in entry), [])


def format_share(value: float | None, half: float | None = None) -> str:
    """Format a figure with half of its interval."""
    if value is None:
        return "–"
    return f"{value:.3f}" if half is None else f"{value:.3f} ±{half:.3f}"


def _count(value: int | None) -> str:
    return "–" if value is None else str(value)


def _seconds(value: float | None) -> str:
    if value is None:
        return "–"
    return f"{value:.2f}" if value < 1 else f"{value:.1f}"
