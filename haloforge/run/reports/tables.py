"""A run's metrics as tables, for `haloforge status`, the log and the model card."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Literal

from haloforge.progress.time_sheet import WALL_CLOCK, Part
from haloforge.run.folders.statistics import (
    REWARD,
    CycleEntry,
    EpisodeFigures,
    Evaluation,
    Metric,
    Statistics,
    get_best,
    get_checkpoint,
    has_reward_function,
)
from haloforge.run.reports.wording import COMPILE, SOLVED, choose_wording
from haloforge.stats.interval import Interval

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
    if not has_validated_within_cycle(statistics):
        return []

    entries = [entry for entry in statistics["checkpoints"] if "validation" in entry]
    best = get_best(statistics)
    rows = [["checkpoint", "samples", "validation", "gain", ""]]
    for entry in entries:
        checkpoint = get_checkpoint(entry)
        gain = format_gain(entry.get("gain"), entry.get("intervals", {}).get("gain"))
        note = "abandoned" if entry.get("is_abandoned") else ""
        if checkpoint == best.unscaled:
            note = "selected" if checkpoint == best else f"selected at {best.percent}% strength"
        score = format_share(entry["validation"]) + note_unscored(entry.get("unscored"))
        rows.append([checkpoint.moment, str(entry["samples"]), score, gain, note])
    return [_build_table(rows)]


def has_validated_within_cycle(statistics: Statistics) -> bool:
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
        unscored = [1 - entry["verified"] / entry["samples"] if entry.get("samples") else None for entry in cycles]
        return {
            "mean reward": [format_share(entry.get("mean_reward")) for entry in cycles],
            **({"no score": list(map(format_share, unscored))} if any(unscored) else {}),
            "kept": [_count(entry.get("kept")) for entry in cycles],
        }

    words = choose_wording(entry.get("criterion") for entry in cycles)
    pass_rates = [format_share(entry.get("pass_rate")) for entry in cycles]
    return {
        **({} if words == COMPILE else {"pass rate" if words == SOLVED else words.label: pass_rates}),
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
    is_separate_set = not statistics["run"]["split"]["validation_set"]
    if is_separate_set and any("validation" in entry for entry in statistics["cycles"]):
        yield {"validation": [format_share(entry.get("validation")) for entry in statistics["cycles"]]}

    for name in list_set_names(statistics):
        figures = [entry.get("eval", {}).get(name, {}) for entry in statistics["cycles"]]
        greedy_cells = [format_test_figure(set_figures, "greedy") for set_figures in figures]
        columns = {f"{name} greedy": greedy_cells}
        if any("unscored" in set_figures for set_figures in figures):
            shares = [set_figures.get("unscored", 0.0) if set_figures else None for set_figures in figures]
            columns[f"{name} no score"] = list(map(format_share, shares))
        if any("greedy_lenient" in set_figures for set_figures in figures):
            columns[f"{name} lenient"] = [format_share(set_figures.get("greedy_lenient")) for set_figures in figures]
        if has_pass_at_1(statistics):
            title = f"{name} at T = 1" if has_reward_function(statistics) else f"{name} pass@1"
            columns[title] = [format_test_figure(set_figures, "pass_at_1") for set_figures in figures]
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


def has_pass_at_1(statistics: Statistics) -> bool:
    return any("pass_at_1" in figures for entry in statistics["cycles"] for figures in entry.get("eval", {}).values())


def list_set_names(statistics: Statistics) -> Sequence[str]:
    return next((list(entry["eval"]) for entry in statistics["cycles"] if "eval" in entry), [])


def format_test_figure(figures: Evaluation, metric: Metric) -> str:
    return format_share(figures.get(metric), figures.get("intervals", {}).get(metric))


def format_share(value: float | None, interval: Interval | None = None) -> str:
    """Format a figure with its interval, as in "0.580 [0.535, 0.623]"."""
    return _format_figure(value, interval, ".3f")


def format_gain(value: float | None, interval: Interval | None) -> str:
    return _format_figure(value, interval, "+.3f")


def _format_figure(value: float | None, interval: Interval | None, form: str) -> str:
    if value is None:
        return "–"
    if interval is None:
        return f"{value:{form}}"
    low, high = interval
    return f"{value:{form}} [{low:{form}}, {high:{form}}]"


def note_unscored(share: float | None) -> str:
    """Return what follows a figure if some of its answers have no score, and otherwise ""."""
    return f" ({share:.0%} without a score)" if share else ""


def _count(value: int | None) -> str:
    return "–" if value is None else str(value)


def _seconds(value: float | None) -> str:
    if value is None:
        return "–"
    return f"{value:.2f}" if value < 1 else f"{value:.1f}"


def describe_calls(figures: EpisodeFigures) -> str:
    kinds = ", ".join(f"{kind}: {count}" for kind, count in figures["failed_calls"].items())
    text = (
        f"{figures['calls_per_episode']:.2f} tool calls per episode, {figures['failed_call_share']:.0%} of them failed"
    )
    return f"{text} ({kinds})" if kinds else text
