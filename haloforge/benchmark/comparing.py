"""Compares two benchmark results on the tasks that they share, and says how they were measured differently."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import reduce
from operator import and_
from statistics import fmean
from typing import Any

from haloforge.benchmark.forms import QUESTION_BUILDERS
from haloforge.benchmark.results import Result, get_groups, get_problems, has_rewards, is_run
from haloforge.core.errors import BadInput
from haloforge.judge.api.provenance import Provenance
from haloforge.run.reports.likeness import list_differing_conditions
from haloforge.run.reports.tables import format_gain
from haloforge.stats.comparison import Comparison, compare_outcomes
from haloforge.stats.outcomes import Outcome, make_outcomes

MAX_IDS = 8
"""The maximum number of won or lost tasks that a report lists by id."""
OWN_ENGINE = "haloforge's own engine"
COMPARED_SETTINGS = (
    "benchmark",
    "temperature",
    "max_new_tokens",
    "system_prompt",
    "chat_template",
    "chat_template_kwargs",
    "request",
    "verifier",
    "tasks",
)
"""Settings that must be equal for a fair comparison."""
_GENERATED_ID = re.compile(r"[0-9a-f]{16}")


@dataclass(frozen=True, slots=True)
class ResultDifference:
    """What changed from one result to another, over the tasks of both."""

    tasks: int
    greedy: Comparison[str] | None
    """The comparison of the greedy answers. None if no task has one in both results."""
    sampled: Comparison[str] | None
    """The comparison of the samples' pass rates or mean rewards. None if no task has samples in both results."""
    won_cut_off: int
    """The number of won tasks whose greedy answer in the first result was truncated at the token limit."""
    finished: tuple[float | None, float | None]
    """The pass rate among samples that were not truncated, in the first and in the second result."""


def have_same_tests(*problems: Mapping[str, Any]) -> bool:
    """Whether these entries of one task have the same digest of tests. Entries without a digest match any.

    A run that has stored no tasks has no such digests. Beside another run, the prompts then identify the task.
    """
    keys = ["tests"] if all(problem.get("tests") for problem in problems) else ["tests", "prompt"]
    return all(len({problem[key] for problem in problems if problem.get(key)}) <= 1 for key in keys)


def count_reworded(*results: Result) -> int:
    """Count the tasks that all results have with the same tests, but under different ids.

    The id of a row without one is a digest that covers its prompt, so it changes with the prompt.
    """
    if len({(result.get("settings") or {}).get("tasks") for result in results}) == 1:
        return 0
    shared_ids = set.intersection(*(set(get_problems(result)) for result in results))

    def count_unshared(result: Result) -> Counter[str]:
        problems = get_problems(result)
        ids = filter(_GENERATED_ID.fullmatch, problems.keys() - shared_ids)
        return Counter(problems[id_]["tests"] for id_ in ids if problems[id_].get("tests"))

    return reduce(and_, map(count_unshared, results)).total()


def compare_results(first: Result, second: Result) -> ResultDifference | None:
    """Compare two results on their common tasks. Return None if there are none, as with other programs' results.

    Raises:
        BadInput: the user's own reward was another one for each.
    """
    if _have_different_rewards(first, second):
        raise BadInput(
            f"the results of {first['model_path']} and {second['model_path']} come from different rewards, so they "
            "cannot be compared; repeat the earlier one's command to score its answers again"
        )

    old = get_problems(first)
    new = get_problems(second)
    common_ids = [id_ for id_ in old if id_ in new and have_same_tests(old[id_], new[id_])]
    if not common_ids:
        return None

    # Each result counts an abstention as its own lowest reward, which a model could raise by abstaining.
    floor = find_lowest_score(first, second)

    def collect(result: Result, get_score: Callable[[Result, str, float], float | None]) -> dict[str, Outcome]:
        scores = {id_: get_score(result, id_, floor) for id_ in common_ids}
        return make_outcomes(scores, get_groups(result))

    greedy = compare_outcomes(collect(first, get_greedy_score), collect(second, get_greedy_score))
    sampled = compare_outcomes(collect(first, average_samples), collect(second, average_samples))
    return ResultDifference(
        tasks=len(common_ids),
        greedy=greedy,
        sampled=sampled,
        won_cut_off=sum(old[id_]["greedy_cut_off"] for id_ in greedy.won) if greedy else 0,
        finished=(_rate_of_finished(old, common_ids), _rate_of_finished(new, common_ids)),
    )


def _have_different_rewards(first: Result, second: Result) -> bool:
    """Whether both have a reward of the user's own, and its code or its data files differ."""
    digests = {first.get("reward_digest"), second.get("reward_digest")} - {None}
    other_files = get_provenance(first).data_files.list_differing_parts(get_provenance(second).data_files)
    return len(digests) > 1 or "reward" in other_files


def get_provenance(result: Result) -> Provenance:
    """Return what a result depends on. Results of other programs say nothing of it."""
    return Provenance.from_json(result.get("provenance", {}))


def compare_greedy(first: Result, second: Result) -> Comparison[str] | None:
    """Compare the greedy answers of two results. Return None if no task has one in both."""
    difference = compare_results(first, second)
    return difference.greedy if difference else None


def format_counts(comparison: Comparison[str]) -> str:
    """Format the numbers of solved tasks, as in "30 → 24 of 40"."""
    tasks = comparison.tasks
    return f"{comparison.before * tasks:.0f} → {comparison.after * tasks:.0f} of {tasks}"


def find_lowest_score(*results: Result) -> float:
    """Return the lowest reward of any answer, or 0 if none is negative."""
    scores = [0.0]
    for result in results:
        for problem in get_problems(result).values():
            scores.append(problem["greedy"] or 0.0)
            scores += problem.get("rewards") or []
    return min(scores)


def get_greedy_score(result: Result, task_id: str, floor: float) -> float | None:
    """Return the greedy answer's score, or `floor` if the reward has abstained on it."""
    if task_id in result.get("abstentions", {}).get("greedy", ()):
        return floor
    score: float | None = result["problems"][task_id]["greedy"]
    return score


def average_samples(result: Result, task_id: str, floor: float) -> float | None:
    """Return the samples' pass rate, or their mean reward with `floor` for each abstention."""
    problem = result["problems"][task_id]
    if not problem.get("rewards"):
        return problem["passed"] / problem["samples"] if problem["samples"] else None

    # An abstention is stored as the result's lowest reward, so those come first.
    abstained = result.get("abstentions", {}).get("samples", {}).get(task_id, 0)
    scored = sorted(problem["rewards"])[abstained:]
    return fmean([*scored, *[floor] * abstained])


def _rate_of_finished(problems: Mapping[str, Any], ids: Sequence[str]) -> float | None:
    finished = sum(problems[id_]["samples"] - problems[id_]["cut_off"] for id_ in ids)
    return sum(problems[id_]["passed"] for id_ in ids) / finished if finished else None


def list_differing_settings(first: Result, second: Result) -> list[str]:
    """Return the settings that differ between two results, and so could explain a difference in their metrics."""
    old = first.get("settings") or {}
    new = second.get("settings") or {}

    are_both_served = "url" in old and "url" in new
    server_keys = ("at_once", "not_taken", "servers_limit") if are_both_served else ()
    differing = [key for key in (*COMPARED_SETTINGS, *server_keys) if old.get(key) != new.get(key)]

    # A run records only some of the settings.
    for run in filter(is_run, (first, second)):
        differing = [key for key in differing if key in run["settings"]]

    # The digest of the tasks covers prompts and tests. If the tests are the same, the model has seen other prompts.
    if "tasks" in differing and _have_same_tasks(first, second):
        differing[differing.index("tasks")] = "prompts"

    differing += list_differing_conditions(get_provenance(first), get_provenance(second))

    forms = {describe_form(first), describe_form(second)} - {""}
    # Outside the public benchmarks our engine uses no prefill, so its prompts equal a server's chat or completion form.
    if OWN_ENGINE in forms and old.get("benchmark") not in QUESTION_BUILDERS:
        have_templates = old.get("chat_template") and new.get("chat_template")
        forms.discard("chat" if have_templates else "completion")
    if len(forms) > 1:
        differing.append("form")
    return differing


def _have_same_tasks(first: Result, second: Result) -> bool:
    old = get_problems(first)
    new = get_problems(second)
    shared_ids = old.keys() & new.keys()
    has_all = len(old) == len(new) == len(shared_ids) + count_reworded(first, second)
    return has_all and all(have_same_tests(old[id_], new[id_]) for id_ in shared_ids)


def describe_form(result: Result) -> str:
    """Describe how the model was prompted, or return "" for answers from a file."""
    settings = result.get("settings") or {}
    # Only results of our own engine record a dtype.
    if "dtype" not in settings:
        return str(settings.get("form", ""))
    if "functions" in result:
        return f"{OWN_ENGINE} ({settings['project_form']})"
    return OWN_ENGINE


def format_difference(first: Result, second: Result, names: tuple[str, str]) -> list[str]:
    first_name, second_name = names
    change = compare_results(first, second)
    if change is None:
        return [f"{first_name} and {second_name} have no task in common, so only their sums can be compared"]

    lines = [f"{first_name} → {second_name}, {change.tasks} common tasks"]
    if differing := list_differing_settings(first, second):
        lines.append(f"  not measured alike: {', '.join(differing)} differ")
        if "form" in differing:
            lines.append(f"    asked by {describe_form(first)} → {describe_form(second)}")

    is_scored = has_rewards(first)
    if change.greedy:
        lines += _format_greedy(change.greedy, is_scored)
    if change.greedy and change.greedy.won and not is_scored:
        lines.append(f"    of the won ones, {change.won_cut_off} had been cut off before, the others were wrong")

    if change.sampled:
        title = "mean reward of the samples" if is_scored else "pass@1"
        gain = format_gain(change.sampled.gain.mean, change.sampled.interval)
        lines.append(f"  {title}: {gain} ({_format_verdict(change.sampled)})")
    if None not in change.finished and not is_scored:
        lines.append("  right among finished samples: {:.3f} → {:.3f}".format(*change.finished))
    return lines


def _format_verdict(comparison: Comparison[str]) -> str:
    return f"{comparison.significance}, {comparison.format_p_value()}"


def _format_greedy(greedy: Comparison[str], is_scored: bool) -> list[str]:
    gain = f"mean reward {greedy.gain.mean:+.3f}, " if is_scored else ""
    lines = [f"  greedy: {gain}{len(greedy.won)} won, {len(greedy.lost)} lost ({_format_verdict(greedy)})"]

    for label, ids in (("won", greedy.won), ("lost", greedy.lost)):
        more_note = f" and {len(ids) - MAX_IDS} more" if len(ids) > MAX_IDS else ""
        if ids:
            lines.append(f"    {label}: {', '.join(ids[:MAX_IDS])}{more_note}")
    return lines
