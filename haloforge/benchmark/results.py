"""Reads a benchmark's result file, and formats it as a table with notes."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from haloforge import migrations
from haloforge.core.errors import BadInput
from haloforge.core.texts import read_text
from haloforge.run.reports.tables import describe_calls, format_share
from haloforge.run.reports.wording import SOLVED, Wording, choose_wording
from haloforge.stats.interval import Interval

if TYPE_CHECKING:
    from rich.table import Table

Result = dict[str, Any]
COST_COLUMNS = {"s per solved": "seconds_per_solved", "tokens per solved": "tokens_out_per_solved"}


def read_result(path: Path) -> Result:
    """Read a result file, in today's format. Raises BadInput if it is no benchmark result, or has a newer format."""
    try:
        result = json.loads(read_text(path, "benchmark result"))
    except ValueError as e:
        raise BadInput(f"{path} is not JSON: {e}") from e
    if not isinstance(result, dict) or not isinstance(result.get("pass_at_k"), dict):
        raise BadInput(f"{path} is no result of haloforge benchmark: it has no pass_at_k")
    return migrations.BENCHMARK_RESULT.upgrade(result, path)


def is_run(result: Mapping[str, Any]) -> bool:
    """Whether the result was read from a run folder (compared_runs.py)."""
    return "delivers" in result


def has_rewards(result: Mapping[str, Any]) -> bool:
    """Whether a reward function scored the answers. `greedy` is then a mean reward, and not a share."""
    return "mean_reward" in result


def count_solved(result: Result, by: str = "greedy") -> int:
    return sum(bool(problem[by]) for problem in result["problems"].values())


def get_groups(result: Result) -> dict[str, str]:
    """Return the group of each task that has one, by id. That of a mined task is its function."""
    names = {id_: problem["family"] or problem["group"] for id_, problem in get_problems(result).items()}
    return {id_: name for id_, name in names.items() if name}


def get_problems(result: Result) -> dict[str, Any]:
    """Return each task's entry, by id. Results of other programs have none."""
    return result.get("problems") or {}


def get_interval(figures: Mapping[str, Any], metric: str) -> Interval | None:
    """Return the ends of a metric's 95% interval. The metric is named as `greedy` or `pass@5`."""
    ends = figures.get("intervals", {}).get(metric)
    return (ends[0], ends[1]) if ends else None


def word_success(*results: Mapping[str, Any]) -> Wording:
    """Return what a success on the tasks of these results is called."""
    problems = [problem for result in results for problem in result.get("problems", {}).values()]
    return choose_wording(problem.get("criterion") for problem in problems)


def list_cost_columns(*results: Mapping[str, Any]) -> dict[str, str]:
    """Return the key of each cost by its title."""
    success = "solved" if word_success(*results) == SOLVED else "success"
    return {title.replace("solved", success): key for title, key in COST_COLUMNS.items()}


def get_cost(result: Mapping[str, Any], key: str) -> float | None:
    """Return a value of the result's `cost` block. A result has none if no costs were measured."""
    return (result.get("cost") or {}).get(key)


def format_cost(value: float | None) -> str:
    if value is None:
        return "–"
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def build_result_table(rows: Iterable[tuple[str, Mapping[str, Any]]], ks: Sequence[str]) -> Table:
    from rich.table import Table
    from rich.text import Text

    rows = list(rows)

    # An optional column is shown if any row has a value for it.
    present_keys = {key for _, metrics in rows for key in metrics}
    interval_columns = ["greedy"]
    interval_columns += [key for key in ("lenient", "exact", "human_fix") if key in present_keys]
    cost_columns = {}
    for title, key in list_cost_columns(*(metrics for _, metrics in rows)).items():
        if any(get_cost(metrics, key) for _, metrics in rows):
            cost_columns[title] = key
    rate_columns = {"cut off": "cut_off"}
    if any(metrics.get("compile_rate") is not None for _, metrics in rows):
        rate_columns = {"compiles": "compile_rate", **rate_columns}

    titles = {}
    if any(has_rewards(metrics) for _, metrics in rows):
        interval_columns.append("mean_reward")
        titles = {"greedy": "greedy reward", "mean_reward": "sampled reward"}

    table = Table(title=None, pad_edge=False)
    table.add_column("", overflow="fold")
    for name in ("tasks", *interval_columns, *(f"pass@{k}" for k in ks), *rate_columns, *cost_columns):
        table.add_column(titles.get(name, name), justify="right", overflow="fold")

    for name, metrics in rows:
        cells = [str(metrics.get("tasks", "–"))]
        cells += [format_share(metrics.get(key), get_interval(metrics, key)) for key in interval_columns]
        cells += [format_share(metrics["pass_at_k"].get(k), get_interval(metrics, f"pass@{k}")) for k in ks]
        cells += [format_share(metrics.get(key)) for key in rate_columns.values()]
        is_whole_result = "problems" in metrics  # costs are not recorded by language or kind
        for key in cost_columns.values():
            cells.append(format_cost(get_cost(metrics, key)) if is_whole_result else "")
        table.add_row(Text(name), *cells)
    return table


def list_kinds(result: Result) -> dict[str, Any]:
    """Return the metrics by kind of task if the tasks were mined from a project, otherwise nothing."""
    return dict(result["by_category"]) if "functions" in result else {}


def format_result(result: Result, file: str) -> list[Any]:
    """Return the table and the notes that `benchmark run` prints at its end."""
    trained_on = result.get("trained_on") or {}
    judged = (result.get("tasks") or 0) + (trained_on.get("tasks") or 0)
    task_count = result.get("tasks_given") or judged

    rows = [("all tasks" if judged == task_count else "judged tasks", result)]
    if trained_on:
        rows = [("tasks not trained on", result), ("tasks it was trained on", trained_on)]
    groups = result["by_language"] if len(result["by_language"]) > 1 else {}
    rows += [*groups.items(), *list_kinds(result).items()]

    notes = [*_explain_columns(result), *_list_omissions(result, judged, task_count), *list_server_notes(result)]
    if result.get("episodes"):
        notes.append(describe_calls(result["episodes"]))
    blank = result.get("white_pictures")
    if blank and blank["greedy"] is not None:
        guessed = format_share(blank["greedy"], get_interval(blank, "greedy"))
        notes.append(f"greedy with white images, so guessed: {guessed}")
    return [build_result_table(rows, list(result["pass_at_k"])), *notes, f"result: {file}"]


def _explain_columns(result: Result) -> list[str]:
    notes = ["brackets are 95% intervals over the tasks; cut off: samples that ended at generation.max_new_tokens"]
    repetitive = sum(problem.get("repetitive", 0) for problem in result["problems"].values())
    if repetitive:
        notes[0] += f", or for repeating themselves ({repetitive} of all answers; generation.stop_repetition)"

    words = word_success(result)
    if words != SOLVED:
        notes.append(f"greedy and pass@k are the shares of tasks that {words.predicate}")
    if result.get("compile_rate") is not None:
        notes.append("compiles: the compile rate, which counts wrong programs too")
    if "functions" in result:
        notes.append(
            f"intervals count each of {result['functions']} functions once; exact: the greedy answer is the original"
        )
    elif groups := get_groups(result):
        notes.append(f"intervals count related tasks as one: {len(groups)} tasks form {len({*groups.values()})} groups")
    if "lenient" in result:
        notes.append("lenient: the greedy query is right but for order, extra columns or rounding")
    if "human_fix" in result:
        notes.append("human_fix: the greedy answer is the fix that a person made, token for token")
    return notes


def _list_omissions(result: Result, judged: int, task_count: int) -> list[str]:
    """Return notes on the tasks and answers that the metrics leave out."""
    notes = []
    if left_out := result.get("left_out"):
        notes.append(f"rows that could not be read or verified, and are in no figure: {len(left_out)} (see left_out)")
    if judged < task_count:
        notes.append(f"the figures are of {judged} of {task_count} tasks; the others have no answer with a verdict")

    problems = result.get("problems", {}).values()
    for k in result["pass_at_k"]:
        too_few = sum(problem["samples"] < int(k) for problem in problems)
        if too_few:
            notes.append(f"pass@{k} is of {judged - too_few} of {judged} tasks; the others have fewer than {k} samples")

    if result.get("trained_on") and not result.get("tasks"):
        notes.append("the model was trained on all of these tasks, so pass_rate is null: measure with others")
    if "abstentions" in result:
        notes.append(
            "the reward abstained on {count} answers, which count as {counted_as:g}".format(**result["abstentions"])
        )
    if result.get("without_verdict"):
        cause = f", mostly because: {result['without_verdict_reason']}" if result.get("without_verdict_reason") else ""
        if "; it knows " in cause:
            cause += "; leave --verifier out, or name the language in the prompts"
        notes.append(f"{result['without_verdict']} answers have no verdict and are in no figure{cause}")
    return notes


def is_same_model(asked: str, named: str) -> bool:
    """Whether a server's name for a model matches the requested one, allowing for an added path, date or tag."""
    asked_name = Path(asked).name
    served_name = Path(named).name
    if f"-{_make_slug(asked_name)}-" in f"-{_make_slug(served_name)}-":
        return True
    without_tag = asked_name.partition(":")[0]
    return without_tag == served_name


def _make_slug(name: str) -> str:
    return re.sub(r"[\W_]+", "-", name.casefold()).removesuffix("-latest")


def list_server_notes(result: Result) -> list[str]:
    """Return notes on anything unusual in how a server answered: failures, truncation, ignored parameters."""
    notes = []
    reasons = Counter((result.get("unanswered") or {}).values())
    if reasons:
        notes.append(
            f"the server gave no answer to {reasons.total()} requests, which are in no figure; the same command asks "
            f"again. Mostly: {reasons.most_common(1)[0][0]}"
        )

    settings = result.get("settings") or {}
    requested_model = result.get("model_path", "")
    answered_by = settings.get("answered_by") or []
    if len(answered_by) > 1 or not all(is_same_model(requested_model, name) for name in answered_by):
        notes.append(f"the answers for {requested_model} came from {' and '.join(answered_by)}")
    elif listed := settings.get("listed_models"):
        notes.append(
            f"the server does not list {requested_model}, so the answers may be those of {' or '.join(listed)}"
        )

    for cause, count in settings.get("unfinished", {}).items():
        notes.append(f"{count} answers count as wrong because {cause}")
    if count := settings.get("cut_off_thinking"):
        notes.append(f"{count} answers were cut off while the model was thinking")
    tokens = settings.get("cut_off_at")
    if tokens and "infill" not in settings["form"]:
        is_early = tokens < 0.9 * settings["max_new_tokens"]
        remedy = "raise the server's context or limit" if is_early else "raise generation.max_new_tokens"
        notes.append(f"replies were cut off from {tokens} tokens on; to allow more, {remedy} and use --fresh")

    if count := settings.get("thought"):
        note = f"the model thought before {count} answers"
        was_turned_off = False in (settings.get("chat_template_kwargs") or {}).values()
        if was_turned_off:
            note += " in spite of chat_template_kwargs; try --request reasoning_effort=none"
        notes.append(note)
    if names := settings.get("not_taken"):
        note = f"the server takes no {' and no '.join(names)}, and used its default"
        if "temperature" in names:
            note += "; so the greedy answers are samples"
        notes.append(note)
    return notes
