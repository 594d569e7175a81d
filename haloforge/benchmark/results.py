"""The result file of a benchmark, and its table."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from haloforge.core.errors import BadInput
from haloforge.core.texts import read_text
from haloforge.run.reports.report import format_share

if TYPE_CHECKING:
    from rich.table import Table

Result = dict[str, Any]
COST_COLUMNS = {"s per solved": "seconds_per_solved", "tokens per solved": "tokens_out_per_solved"}


def read_result(path: Path) -> Result:
    """A result file. Raises BadInput if it is none."""
    try:
        result = json.loads(read_text(path, "benchmark result"))
    except ValueError as e:
        raise BadInput(f"{path} is not JSON: {e}") from e
    if not isinstance(result, dict) or not isinstance(result.get("pass_at_k"), dict):
        raise BadInput(f"{path} is no result of haloforge benchmark: it has no pass_at_k")
    return result


def has_rewards(result: Mapping[str, Any]) -> bool:
    """Whether a reward function scored the answers. `greedy` is then a mean reward, and not a share."""
    return "mean_reward" in result


def count_solved(result: Result, by: str = "greedy") -> int:
    return sum(bool(problem[by]) for problem in result["problems"].values())


def get_families(result: Result) -> dict[str, str]:
    """The family of each task. A task without one is its own."""
    return {id_: problem.get("family") or id_ for id_, problem in result["problems"].items()}


def get_cost(result: Mapping[str, Any], key: str) -> float | None:
    """A figure of the result's block `cost`, which answers from a file and earlier results do not have."""
    return (result.get("cost") or {}).get(key)


def format_cost(value: float | None) -> str:
    if value is None:
        return "–"
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def build_result_table(rows: Iterable[tuple[str, Mapping[str, Any]]], ks: Sequence[str]) -> Table:
    from rich.table import Table
    from rich.text import Text

    rows = list(rows)
    shares = ["greedy", *(key for key in ("lenient", "exact", "human_fix") if any(key in found for _, found in rows))]
    costs = {title: key for title, key in COST_COLUMNS.items() if any(get_cost(found, key) for _, found in rows)}
    rates = {"cut off": "cut_off"}
    if any(found.get("compile_rate") is not None for _, found in rows):
        rates = {"compiles": "compile_rate", **rates}

    titles = {}
    if any(has_rewards(found) for _, found in rows):
        shares.append("mean_reward")
        titles = {"greedy": "greedy reward", "mean_reward": "sampled reward"}

    made = Table(title=None, pad_edge=False)
    made.add_column("", overflow="fold")
    for name in ("tasks", *shares, *(f"pass@{k}" for k in ks), *rates, *costs):
        made.add_column(titles.get(name, name), justify="right")
    for name, found in rows:
        intervals = found.get("pass_at_k_ci") or {}
        made.add_row(
            Text(name),
            str(found.get("tasks", "–")),
            *(format_share(found.get(key), found.get(f"{key}_ci")) for key in shares),
            *(format_share(found["pass_at_k"].get(k), intervals.get(k)) for k in ks),
            *(format_share(found.get(key)) for key in rates.values()),
            *(format_cost(get_cost(found, key)) if "problems" in found else "" for key in costs.values()),
        )
    return made


def list_kinds(result: Result) -> dict[str, Any]:
    """The figures by kind of task, if the tasks are of a project."""
    return dict(result["by_category"]) if "functions" in result else {}


def format_result(result: Result, file: str) -> list[Any]:
    """What `benchmark run` prints at its end."""
    counted = sum(part.get("tasks") or 0 for part in (result, result.get("trained_on") or {}))
    given = result.get("tasks_given") or counted
    rows = [("all tasks" if counted == given else "judged tasks", result)]
    if known := result.get("trained_on"):
        rows = [("tasks not trained on", result), ("tasks it was trained on", known)]
    groups = result["by_language"] if len(result["by_language"]) > 1 else {}
    rows += [*groups.items(), *list_kinds(result).items()]

    notes = ["± is half of a 95% interval over the tasks; cut off: samples that ended at generation.max_new_tokens"]
    repetitive = sum(problem.get("repetitive", 0) for problem in result["problems"].values())
    if repetitive:
        notes[0] += f", or for repeating themselves ({repetitive} of all answers; generation.stop_repetition)"
    if result.get("compile_rate") is not None:
        notes.append("compiles: the compile rate, which counts wrong programs too")
    if "functions" in result:
        notes.append(
            f"intervals count each of {result['functions']} functions once; exact: the greedy answer is the original"
        )
    if "lenient" in result:
        notes.append("lenient: the greedy query is right but for order, extra columns or rounding")
    if "human_fix" in result:
        notes.append("human_fix: the greedy answer is the fix that a person made, token for token")

    # What the figures leave out.
    if left_out := result.get("left_out"):
        notes.append(f"rows that could not be read or verified, and are in no figure: {len(left_out)} (see left_out)")
    if counted < given:
        notes.append(f"the figures are of {counted} of {given} tasks; the others have no answer with a verdict")
    for k in result["pass_at_k"]:
        if few := sum(task["samples"] < int(k) for task in result.get("problems", {}).values()):
            notes.append(f"pass@{k} is of {counted - few} of {counted} tasks; the others have fewer than {k} samples")
    if known and not result.get("tasks"):
        notes.append("the model was trained on all of these tasks, so pass_rate is null: measure with others")
    if result.get("without_verdict"):
        why = f", mostly because: {result['without_verdict_reason']}" if result.get("without_verdict_reason") else ""
        if "; it knows " in why:
            why += "; leave --verifier out, or name the language in the prompts"
        notes.append(f"{result['without_verdict']} answers have no verdict and are in no figure{why}")

    notes += list_server_notes(result)
    if (blank := result.get("white_pictures")) and blank["greedy"] is not None:
        notes.append(f"greedy with white images, so guessed: {format_share(blank['greedy'], blank['greedy_ci'])}")
    return [build_result_table(rows, list(result["pass_at_k"])), *notes, f"result: {file}"]


def is_same_model(asked: str, named: str) -> bool:
    """Whether a server's name for a model is the one that was asked for, perhaps with a folder, a date or a tag."""
    ours, theirs = (
        re.sub(r"[\W_]+", "-", Path(name).name.casefold()).removesuffix("-latest") for name in (asked, named)
    )
    return f"-{ours}-" in f"-{theirs}-" or Path(asked).name.partition(":")[0] == Path(named).name


def list_server_notes(result: Result) -> list[str]:
    """What a reader must know about how a server answered."""
    notes = []
    reasons = Counter((result.get("unanswered") or {}).values())
    if reasons:
        notes.append(
            f"the server gave no answer to {reasons.total()} requests, which are in no figure; the same command asks "
            f"again. Mostly: {reasons.most_common(1)[0][0]}"
        )

    settings = result.get("settings") or {}
    asked = result.get("model_path", "")
    answered_by = settings.get("answered_by") or []
    if len(answered_by) > 1 or not all(is_same_model(asked, name) for name in answered_by):
        notes.append(f"the answers for {asked} came from {' and '.join(answered_by)}")
    elif listed := settings.get("listed_models"):
        notes.append(f"the server does not list {asked}, so the answers may be those of {' or '.join(listed)}")

    notes += [f"{count} answers count as wrong because {why}" for why, count in settings.get("unfinished", {}).items()]
    if count := settings.get("cut_off_thinking"):
        notes.append(f"{count} answers were cut off while the model was thinking")
    if (tokens := settings.get("cut_off_at")) and "infill" not in settings["form"]:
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
