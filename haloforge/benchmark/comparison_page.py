"""The HTML page of `benchmark compare`: one file without scripts, with the intervals and the tasks that differ."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping
from html import escape
from pathlib import Path
from typing import Any, NamedTuple

from haloforge.benchmark import compared_runs
from haloforge.benchmark.comparing import average_samples, describe_form, find_lowest_score, get_greedy_score
from haloforge.benchmark.ranking import Ranking, Results
from haloforge.benchmark.results import (
    Result,
    format_cost,
    get_cost,
    get_interval,
    get_problems,
    has_rewards,
    list_cost_columns,
    list_kinds,
    word_success,
)
from haloforge.benchmark.samples_folder import find_samples_folder
from haloforge.core.errors import BadInput
from haloforge.core.files import RowFile, write_text
from haloforge.core.ownership import has_mark, require_own_file
from haloforge.core.records import SCORED
from haloforge.core.secrecy import hide_secrets
from haloforge.page.document import STATIC
from haloforge.page.samples import select_texts
from haloforge.run.folders.task_excerpts import shorten_text
from haloforge.run.reports.tables import format_share

SHOWN_TASKS = 200
"""How many of the tasks with differing outcomes are shown with their prompts and answers."""
SHOWN_CHARACTERS = 4000
SERIES = 5
"""The number of series colours that the style sheet defines."""


_HEADING = "<h1>haloforge benchmark compare</h1>"


def require_own_page(page: Path) -> None:
    """Raise BadInput if a file exists at this path and is not an earlier comparison page."""
    require_own_file(page, lambda file: has_mark(file, _HEADING))


def write_comparison_page(ranking: Ranking, files: Mapping[str, Path], page: Path) -> None:
    """Write the page of a ranking. Raises BadInput if it cannot be written.

    Args:
        files: the path of each result file or run folder, by name, from where the answers are read.
    """
    ranked = ranking.results
    sheets = (STATIC / "base.css", Path(__file__).with_suffix(".css"))
    text = (
        '<!doctype html>\n<html lang="en"><meta charset="utf-8">'
        '<meta name="viewport" content="width=device-width, initial-scale=1">'
        """<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">"""
        f"<title>{escape(' · '.join(ranked))}</title>"
        f"<style>{''.join(sheet.read_text(encoding='utf-8') for sheet in sheets)}</style>"
        f"<body>{_HEADING}{_render_ranking(ranking)}{_render_differences(ranking)}"
        f"{_render_tasks(ranked, files)}</body></html>\n"
    )

    try:
        page.parent.mkdir(parents=True, exist_ok=True)
        write_text(page, text.encode(errors="replace").decode())
    except OSError as e:
        raise BadInput(f"cannot write {page}: {e.strerror}; choose another --output") from e


def _list_shares(figures: Mapping[str, Any]) -> dict[str, float]:
    """Return each metric's value, by the metric's name."""
    shares = {"greedy": figures.get("greedy")}
    shares |= {f"pass@{k}": share for k, share in figures["pass_at_k"].items()}
    return {name: share for name, share in shares.items() if share is not None}


def _render_ranking(ranking: Ranking) -> str:
    ranked = ranking.results
    title = f"Share of tasks that {word_success(*ranked.values()).predicate}"
    charts = [_render_chart(figure, figure, ranked) for figure in _list_figures(ranked)]
    if any(map(has_rewards, ranked.values())):
        title = "Mean reward"
        charts = [_render_rewards(ranked)]

    kinds = dict.fromkeys(kind for result in ranked.values() for kind in list_kinds(result))
    for kind in kinds:
        kind_results = {name: list_kinds(result).get(kind, {"pass_at_k": {}}) for name, result in ranked.items()}
        if figures := _list_figures(kind_results):
            main_figure = figures[0]
            charts.append(_render_chart(f"{kind}, {main_figure}", main_figure, kind_results))

    cost_columns = list_cost_columns(*ranked.values())
    rows = []
    for name, result in ranked.items():
        costs = [format_cost(get_cost(result, key)) for key in cost_columns.values()]
        rows.append(_render_row("td", [name, describe_form(result), *costs]))

    warnings = "".join(f'<p class="warning">{escape(text)}</p>' for text in ranking.warnings)
    remarks = ("Lines are 95% intervals.", *ranking.list_notes())
    notes = "".join(f'<p class="soft">{escape(text)}</p>' for text in remarks)
    return (
        f'<section class="card"><h2>{title}</h2><p>{escape(ranking.scope)}</p>{warnings}'
        f"<p><b>{escape(ranking.verdict)}</b></p>{''.join(charts)}{notes}</section>"
        '<section class="card"><h2>Cost</h2><table class="figures">'
        f"{_render_row('th', ['', 'asked by', *cost_columns])}{''.join(rows)}</table></section>"
    )


def _render_rewards(results: Results) -> str:
    """Render mean rewards as a table, because they have no fixed range for a chart's axis."""
    rows = [_render_row("th", ["", "greedy", "sampled"])]
    for name, result in results.items():
        figures = [format_share(result.get(key), get_interval(result, key)) for key in ("greedy", "mean_reward")]
        rows.append(_render_row("td", [name, *figures]))
    return f'<table class="figures">{"".join(rows)}</table>'


def _list_figures(results: Results) -> list[str]:
    return [*dict.fromkeys(figure for result in results.values() for figure in _list_shares(result))]


def _render_row(tag: str, cells: list[str]) -> str:
    content = "".join(f"<{tag}>{escape(cell)}</{tag}>" for cell in cells)
    return f"<tr>{content}</tr>"


def _render_chart(title: str, figure: str, results: Results) -> str:
    """Render one metric as a chart: each result's value and interval on an axis from 0 to 100%."""
    lines = []
    for number, (name, figures) in enumerate(results.items()):
        shares = _list_shares(figures)
        if figure not in shares:
            continue
        share = shares[figure]
        tasks = figures.get("tasks")
        low, high = get_interval(figures, figure) or (share, share)
        lines.append(
            f'<span>{escape(name)}</span><span class="track" style="color: var(--series-{number % SERIES})">'
            f'<i style="left: {low:.1%}; width: {high - low:.1%}"></i><b style="left: {share:.1%}"></b></span>'
            f'<span><b>{share:.0%}</b> <span class="soft">({low:.0%} to {high:.0%})'
            f"{escape(f' of {tasks} tasks') if tasks else ''}</span></span>"
        )

    axis = "".join(f"<span>{step}%</span>" for step in range(0, 101, 25))
    lines.append(f'<span></span><span class="axis">{axis}</span>')
    return f'<h4>{escape(title)}</h4><div class="chart">{"".join(lines)}</div>'


def _render_differences(ranking: Ranking) -> str:
    texts = map("\n".join, ranking.differences)
    blocks = "".join(f"<pre>{escape(text)}</pre>" for text in texts)
    return f'<section class="card"><h2>Is the difference significant?</h2>{blocks}</section>'


class _Outcome(NamedTuple):
    """How one model did on one task."""

    score: float | None
    """None if there is no answer."""
    label: str


def _describe_outcome(result: Result, task_id: str, floor: float) -> _Outcome:
    """The greedy answer gives the score. Without one, the samples do: their mean reward, or whether any passes."""
    problem = get_problems(result).get(task_id)
    if problem is None:
        return _Outcome(None, "no answer")

    greedy = get_greedy_score(result, task_id, floor)
    if problem.get("rewards") is not None:
        reward = average_samples(result, task_id, floor) if greedy is None else greedy
        return _Outcome(reward, f"reward {format_share(reward)}")

    counts = f"sampled: {problem['passed']} of {problem['samples']}" if problem["samples"] else ""
    if greedy is None:
        return _Outcome(bool(problem["passed"]), counts)

    success = "compiles" if problem.get("criterion") == "compiled" else "solved"
    mark = f"✓ {success}" if problem["greedy"] else "✗ failed"
    if counts:
        mark = f"greedy: {mark}; {counts}"
    return _Outcome(problem["greedy"], mark)


def _list_scores(outcomes: list[_Outcome]) -> set[float]:
    return {outcome.score for outcome in outcomes if outcome.score is not None}


def _choose_colours(outcomes: list[_Outcome]) -> list[str]:
    """Return a class of the style sheet for each outcome of a task: good for the highest score, bad for the others."""
    highest = max(_list_scores(outcomes))
    return ["soft" if score is None else "good" if score == highest else "bad" for score, _ in outcomes]


def _render_tasks(ranked: Results, files: Mapping[str, Path]) -> str:
    """Render the tasks on which the scores differ, those on which the best model leads first."""
    ids = dict.fromkeys(id_ for result in ranked.values() for id_ in get_problems(result))
    floor = find_lowest_score(*ranked.values())
    outcomes = {id_: [_describe_outcome(result, id_, floor) for result in ranked.values()] for id_ in ids}
    differing = [id_ for id_ in ids if len(_list_scores(outcomes[id_])) > 1]
    differing.sort(key=lambda id_: [colour != "good" for colour in _choose_colours(outcomes[id_])])

    shown_ids = set(differing[:SHOWN_TASKS])
    answers_by_task: dict[str, dict[str, Any]] = defaultdict(dict)
    for name in ranked:
        for id_, verdict in _read_greedy_verdicts(files[name]):
            if id_ in shown_ids:
                answers_by_task[id_][name] = hide_secrets(verdict)

    header = "".join(f"<span>{escape(name)}</span>" for name in ("task", *ranked))
    rows = "".join(_render_task(id_, outcomes[id_], answers_by_task[id_]) for id_ in differing)
    table = f'<div class="task soft">{header}</div>{rows}' if rows else ""
    return (
        f'<section class="card" style="--results: {len(ranked)}">'
        f"<h2>Tasks on which they differ: {len(differing)} of {len(ids)}</h2>{table}</section>"
    )


def _render_task(id_: str, outcomes: list[_Outcome], answers: Mapping[str, Mapping[str, Any]]) -> str:
    name = escape(id_).replace("/", "/<wbr>")
    coloured = zip(_choose_colours(outcomes), outcomes, strict=True)
    cells = "".join(f'<span class="{colour}">{escape(outcome.label)}</span>' for colour, outcome in coloured)
    return f'<details><summary class="task"><span>{name}</span>{cells}</summary>{_render_answers(answers)}</details>'


def _read_greedy_verdicts(result: Path) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield each task's id and its greedy answer (sample 0): from a run, or from the samples beside a result file."""
    if result.is_dir():
        yield from compared_runs.read_greedy_verdicts(result)
        return
    for row in RowFile(find_samples_folder(result) / "verified.jsonl").read():
        task, _, index = row["id"].rpartition("/")
        if index == "0":
            yield task, row


def _render_answers(rows: Mapping[str, Mapping[str, Any]]) -> str:
    if not rows:
        return '<p class="soft">The answers are in the run folder, or in NAME.samples beside the result.</p>'

    answers = "".join(_render_answer(name, row) for name, row in rows.items())
    prompt = next(iter(rows.values()))["prompt"]
    return f'{_render_text("prompt", prompt)}<div class="charts">{answers}</div>'


def _render_answer(name: str, row: Mapping[str, Any]) -> str:
    """The program comes apart from the whole answer, in which a long explanation may hide it."""
    texts = select_texts(row)
    parts = [_render_text(name, texts["program"])]

    colour = "soft" if row["status"] == SCORED else "good" if row["success"] else "bad"
    verdict = escape(": ".join(filter(None, (row["status"], row["details"]))))
    parts.append(f'<p class="{colour}">{verdict}</p>')
    if texts["error"]:
        parts.append(_render_text("The error", texts["error"], is_failure=True))

    if "turns" in texts:
        parts += [_render_text(*turn) for turn in texts["turns"]]
    elif texts["whole"]:
        parts.append(_render_text("The whole answer", texts["whole"]))
    return f"<div>{''.join(parts)}</div>"


def _render_text(title: str, text: str, is_failure: bool = False) -> str:
    start_tag = '<pre class="message">' if is_failure else "<pre>"
    return f"<h4>{escape(title)}</h4>{start_tag}{escape(shorten_text(text, SHOWN_CHARACTERS))}</pre>"
