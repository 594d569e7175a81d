"""Ranks benchmark results on the tasks that they all share, and warns of anything that makes the ranking unfair."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from dataclasses import dataclass, fields
from itertools import chain, product
from pathlib import Path
from statistics import fmean
from typing import Any

from haloforge.benchmark import comparing
from haloforge.benchmark.figures import TaskOutcome, summarise_outcomes
from haloforge.benchmark.forms import QUESTION_BUILDERS
from haloforge.benchmark.results import Result, get_groups, get_problems, is_run, list_kinds, list_server_notes
from haloforge.core.paths import format_path
from haloforge.run.reports.tables import describe_calls

Results = Mapping[str, Result]


@dataclass(frozen=True)
class Ranking:
    results: Results
    """The results, best first, with their metrics recomputed on the common tasks."""
    ks: list[str]
    """The values of k for which every result has pass@k."""
    scope: str
    """A sentence on how many tasks count, and how many are missing."""
    warnings: list[str]
    verdict: str
    """A sentence on which results cannot be told apart from the best."""
    differences: list[list[str]]
    """The lines that compare each other result with the best."""

    def list_rows(self) -> list[tuple[str, Mapping[str, Any]]]:
        """List each result's figures, and then those of each kind of mined task."""
        kinds_by_name = {name: list_kinds(result) for name, result in self.results.items()}
        all_kinds = dict.fromkeys(chain.from_iterable(kinds_by_name.values()))

        rows: list[tuple[str, Mapping[str, Any]]] = list(self.results.items())
        for kind in all_kinds:
            for name, figures_by_kind in kinds_by_name.items():
                if kind in figures_by_kind:
                    rows.append((f"{kind}: {name}", figures_by_kind[kind]))
        return rows

    def list_notes(self) -> list[str]:
        notes = []
        for name, result in self.results.items():
            if is_run(result):
                notes.append(f"{name}: its final_model, which is the model {result['delivers']}")
            notes += [f"{name}: {note}" for note in list_server_notes(result)]
            if result.get("episodes"):
                notes.append(f"{name}: {describe_calls(result['episodes'])}")
        return notes


def rank_results(results: Results, files: Mapping[str, Path]) -> Ranking:
    """Rank results by their greedy answers, or by pass@k if one has none. `files` says where each is stored."""
    first, *rest = results.values()
    ks = [k for k in first["pass_at_k"] if all(k in result["pass_at_k"] for result in rest)]
    by_greedy = not ks or all(result.get("greedy") is not None for result in results.values())
    stand_ins = [name for name, result in results.items() if by_greedy and _has_only_samples(result)]
    results = {
        name: _use_samples_as_greedy(result) if name in stand_ins else result for name, result in results.items()
    }

    common_ids, scope = _find_common_tasks(results, needs_greedy=by_greedy, needs_samples=bool(ks))
    narrowed = {name: _recompute(result, common_ids or _list_unseen(result)) for name, result in results.items()}

    def score(name: str) -> float:
        result = narrowed[name]
        rate = result.get("greedy") if by_greedy else result["pass_at_k"][ks[0]]
        return rate or 0

    ranked = sorted(results, key=score, reverse=True)
    best, *others = ranked

    # Each pair keeps the order in which the user named it, so that "before → after" is not turned round.
    given_order = list(results)
    differences = []
    for other in others:
        before, after = sorted((best, other), key=given_order.index)
        differences.append(comparing.format_difference(narrowed[before], narrowed[after], (before, after)))

    return Ranking(
        results={name: narrowed[name] for name in ranked},
        ks=ks,
        scope=scope,
        warnings=[*_list_warnings(results, files), *(_describe_stand_in(name, results[name]) for name in stand_ins)],
        verdict=_describe_lead(narrowed, best, others, by_greedy) if common_ids else "",
        differences=differences,
    )


def _has_only_samples(result: Result) -> bool:
    """Whether its answers come from a file, which does not say how they were decoded."""
    problems = get_problems(result).values()
    return bool(problems) and all(problem["greedy"] is None for problem in problems)


def _use_samples_as_greedy(result: Result) -> Result:
    """Give each task the mean score of its answers as its greedy score, to pair it with a greedy result."""
    problems = {}
    for id_, problem in get_problems(result).items():
        score = None
        if problem["samples"]:
            score = fmean(problem["rewards"]) if problem.get("rewards") else problem["passed"] / problem["samples"]
        problems[id_] = problem | {"greedy": score}
    return result | {"problems": problems}


def _describe_stand_in(name: str, result: Result) -> str:
    has_several = any(problem["samples"] > 1 for problem in get_problems(result).values())
    stand_in = "the mean of each task's answers" if has_several else "each task's one answer"
    return f"{name} has answers from a file, so {stand_in} counts as its greedy one."


def _find_common_tasks(results: Results, needs_greedy: bool, needs_samples: bool) -> tuple[list[str], str]:
    """Return the ids of the tasks to rank on, and a sentence that explains why the others are excluded."""

    def is_answered(problem: Mapping[str, Any] | None) -> bool:
        if not problem:
            return False
        lacks_greedy = needs_greedy and problem["greedy"] is None
        lacks_samples = needs_samples and problem["samples"] == 0
        return not (lacks_greedy or lacks_samples)

    # For each task, its entry in each result; None where a result lacks it.
    problems_of_results = [get_problems(result) for result in results.values()]
    ids = dict.fromkeys(chain.from_iterable(problems_of_results))
    entries: dict[str, list[Any]] = {id_: [problems.get(id_) for problems in problems_of_results] for id_ in ids}

    answered = [id_ for id_ in ids if all(map(is_answered, entries[id_]))]
    same_tests = [id_ for id_ in answered if comparing.have_same_tests(*entries[id_])]
    if not same_tests:
        return [], "No task is in all results with the same tests, so this is no ranking: each has its own figures."

    # Tasks that a model was trained on inflate its score, so they count only if there are no others.
    unseen = [id_ for id_ in same_tests if not any(problem.get("trained_on") for problem in entries[id_])]
    common = unseen or same_tests

    max_given = max(result.get("tasks_given") or 0 for result in results.values())
    reworded = comparing.count_reworded(*results.values())
    total = max(len(ids) - reworded, max_given)  # a reworded task has two ids
    missing = {
        "without an answer in some result": total - len(answered) - reworded,
        "with different prompts": reworded,
        "with different tests": len(answered) - len(same_tests),
        "that a model was trained on": len(same_tests) - len(common),
    }
    reasons = ", ".join(f"{count} {reason}" for reason, count in missing.items() if count)
    missing_note = f"missing: {reasons}" if reasons else "none is missing"
    scope = f"Ranked over {len(common)} of {total} tasks; {missing_note}."
    if not unseen:
        scope += " A model was trained on them."
    return common, scope


def _list_unseen(result: Result) -> list[str]:
    return [id_ for id_, problem in get_problems(result).items() if not problem.get("trained_on")]


def _recompute(result: Result, ids: list[str]) -> Result:
    """Return the result with its metrics recomputed on these tasks. Its costs still cover all of its answers."""
    if not ids:
        return result

    # A stored problem has further keys, such as `trained_on`.
    outcome_keys = {field.name for field in fields(TaskOutcome)}
    groups = get_groups(result)
    outcomes = {}
    for id_ in ids:
        stored = result["problems"][id_] | {"group": groups.get(id_, "")}
        outcomes[id_] = TaskOutcome(**{key: value for key, value in stored.items() if key in outcome_keys})

    ks = [int(k) for k in result["pass_at_k"]]
    return result | summarise_outcomes(outcomes, trained_on=(), ks=ks)


def _describe_lead(results: Results, best: str, others: list[str], by_greedy: bool) -> str:
    """Say which results the best one beats significantly, and which it does not."""
    beaten = []
    tied = []
    for name in others:
        difference = comparing.compare_results(results[name], results[best])
        comparison = difference and (difference.greedy if by_greedy else difference.sampled)
        if comparison and comparison.is_better:
            beaten.append(name)
        else:
            tied.append(name)

    clauses = []
    if tied:
        clauses.append(f"cannot be told apart from {', '.join(tied)}")
    if beaten:
        clauses.append(f"is significantly better than {', '.join(beaten)}")
    return f"On these tasks {best} {', and '.join(clauses)}." if clauses else ""


def _list_warnings(results: Results, files: Mapping[str, Path]) -> list[str]:
    """Return a warning for each way in which the results' evaluation settings differ."""
    differing_keys: list[str] = []
    for first, second in product(results.values(), repeat=2):
        differing_keys += [key for key in comparing.list_differing_settings(first, second) if key not in differing_keys]
    served = {name: result for name, result in results.items() if "url" in (result.get("settings") or {})}

    warnings = []
    if any(key != "form" for key in differing_keys):
        warnings.append(_describe_differing_settings(differing_keys, served))
    if reworded := comparing.count_reworded(*results.values()):
        warnings.append(
            f"Warning: {reworded} tasks have the same tests but different prompts, and no `id` by which to pair them. "
            "To compare them, measure the earlier model again with --fresh."
        )
    if "form" in differing_keys:
        warnings.append(_describe_differing_forms(results, files, served))
    return warnings


def _describe_differing_settings(differing_keys: list[str], served: Results) -> str:
    keys = [key for key in differing_keys if key != "form"]
    warning = f"Warning: not measured alike. The results differ in {', '.join(keys)}."

    # A served result has `thinking_tokens` only if it was measured with the default limit of a chat.
    with_other_limit = [name for name, result in served.items() if not result["settings"].get("thinking_tokens")]
    if with_other_limit and "max_new_tokens" in differing_keys and "form" not in differing_keys:
        warning += f" For the default limit, measure {' and '.join(with_other_limit)} again with --fresh."
    return warning


def _describe_differing_forms(results: Results, files: Mapping[str, Path], served: Results) -> str:
    """Say how each model was prompted, and give the commands that evaluate all of them by chat."""
    forms = {name: comparing.describe_form(result) for name, result in results.items()}
    known_forms = {name: form for name, form in forms.items() if form}
    form_list = ", ".join(f"{name} by {form}" for name, form in known_forms.items())
    lines = [f"Warning: the models got different questions ({form_list}). To ask all by chat:"]

    # If any model was served, suggest the same server for all.
    url = next((result["settings"]["url"] for result in served.values()), None)
    chat_form = "chat" if url else f"{comparing.OWN_ENGINE} (chat)"
    for name, form in known_forms.items():
        if form != chat_form:
            lines.append(_format_command(results[name], files[name], url))
    return "\n  ".join(lines)


def _format_command(result: Result, file: Path, default_url: str | None) -> str:
    """Return the command that measures a result again by chat."""
    name = result["benchmark"]
    if result.get("command"):
        subcommand = result["command"]
    elif name in QUESTION_BUILDERS:  # a result need not come from a command
        subcommand = ["eval", "--benchmark", name]
    else:
        subcommand = ["run", "--tasks", f"{name}.jsonl"]

    url = result["settings"].get("url", default_url)
    chat_options = ["--url", url, "--form", "chat"] if url else ["--set", "generation.project_form=chat"]
    arguments = ["haloforge", "benchmark", *subcommand, "--model", result["model_path"], *chat_options]
    command = shlex.join([*arguments, "--fresh", "--output", format_path(file)])

    if url and "url" not in result["settings"]:
        command += "  # once that server has the model"
    return command
