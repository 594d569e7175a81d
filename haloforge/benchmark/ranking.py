"""Ranks results over the tasks that all of them have, and says what makes that ranking less than fair."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, fields
from itertools import product
from pathlib import Path
from typing import Any

from haloforge.benchmark import comparing
from haloforge.benchmark.figures import TaskOutcome, summarise_outcomes
from haloforge.benchmark.forms import QUESTION_BUILDERS
from haloforge.benchmark.results import Result, list_kinds, list_server_notes
from haloforge.core.paths import format_path

Results = Mapping[str, Result]


@dataclass(frozen=True)
class Ranking:
    results: Results
    """The best comes first. Their figures are those of the common tasks."""
    ks: list[str]
    """The k of pass@k that all have."""
    scope: str
    """A sentence on how many tasks count, and how many are missing."""
    warnings: list[str]
    verdict: str
    """A sentence on which results cannot be told apart from the best."""
    differences: list[list[str]]
    """The lines that compare each other result with the best."""

    def list_rows(self) -> list[tuple[str, Mapping[str, Any]]]:
        """List each result's figures, and then those of each kind of mined task."""
        by_kind = {name: list_kinds(result) for name, result in self.results.items()}
        kinds = dict.fromkeys(kind for found in by_kind.values() for kind in found)
        rows = [(f"{kind}: {name}", found[kind]) for kind in kinds for name, found in by_kind.items() if kind in found]
        return [*self.results.items(), *rows]

    def list_notes(self) -> list[str]:
        return [f"{name}: {note}" for name, result in self.results.items() for note in list_server_notes(result)]


def rank_results(results: Results, files: Mapping[str, Path]) -> Ranking:
    """Rank results by their greedy answers, or by pass@k if one has none. `files` says where each is stored."""
    first, *rest = results.values()
    ks = [k for k in first["pass_at_k"] if all(k in one["pass_at_k"] for one in rest)]
    by_greedy = not ks or all(one.get("greedy") is not None for one in results.values())
    common, scope = _find_common_tasks(results, by_greedy, needs_samples=bool(ks))
    narrowed = {name: _narrow(result, common) for name, result in results.items()}

    def score(name: str) -> float:
        return (narrowed[name].get("greedy") if by_greedy else narrowed[name]["pass_at_k"][ks[0]]) or 0

    best, *others = sorted(results, key=score, reverse=True)
    pairs = [sorted((best, other), key=[*results].index) for other in others]  # "before → after" stays in its order
    return Ranking(
        {name: narrowed[name] for name in (best, *others)},
        ks,
        scope,
        list(_warn_of_unlike(results, files)),
        _tell_apart(narrowed, best, others, by_greedy) if common else "",
        [comparing.format_difference(narrowed[one], narrowed[other], (one, other)) for one, other in pairs],
    )


def _find_common_tasks(results: Results, needs_greedy: bool, needs_samples: bool) -> tuple[list[str], str]:
    """Return the ids of the tasks that count, and a sentence on the others."""

    def is_answered(problem: Mapping[str, Any]) -> bool:
        return (problem["greedy"] is not None or not needs_greedy) and problem["samples"] >= needs_samples

    problems = [result.get("problems") or {} for result in results.values()]
    ids = dict.fromkeys(id_ for known in problems for id_ in known)
    total = max(len(ids), *(result.get("tasks_given") or 0 for result in results.values()))
    answered = [id_ for id_ in ids if all(known.get(id_) and is_answered(known[id_]) for known in problems)]
    alike = [id_ for id_ in answered if comparing.have_same_tests(*(known[id_] for known in problems))]
    if not alike:
        return [], "No task is in all results with the same tests, so this is no ranking: each has its own figures."
    unseen = [id_ for id_ in alike if not any(known[id_].get("trained_on") for known in problems)]
    common = unseen or alike
    missing = {
        "without an answer in some result": total - len(answered),
        "with different tests": len(answered) - len(alike),
        "that a model was trained on": len(alike) - len(common),
    }
    reasons = ", ".join(f"{count} {reason}" for reason, count in missing.items() if count)
    gaps = f"missing: {reasons}" if reasons else "none is missing"
    remark = "" if unseen else " A model was trained on them."
    return common, f"Ranked over {len(common)} of {total} tasks; {gaps}.{remark}"


def _narrow(result: Result, ids: list[str]) -> Result:
    """Return the result with the figures of these tasks alone. Its costs stay those of all its answers."""
    if not ids or (len(ids) == len(result["problems"]) and "trained_on" not in result):
        return result
    names = {field.name for field in fields(TaskOutcome)}
    outcomes = {id_: TaskOutcome(**{k: v for k, v in result["problems"][id_].items() if k in names}) for id_ in ids}
    return result | summarise_outcomes(outcomes, (), [*map(int, result["pass_at_k"])])


def _tell_apart(results: Results, best: str, others: list[str], by_greedy: bool) -> str:
    differences = {name: comparing.compare_results(results[name], results[best]) for name in others}
    behind = [name for name, found in differences.items() if found and found.is_clear_gain(by_greedy)]
    close = [name for name in others if name not in behind]
    parts = [f"cannot be told apart from {', '.join(close)}"] * bool(close)
    parts += [f"is better than {', '.join(behind)} by more than chance"] * bool(behind)
    return f"On these tasks {best} {', and '.join(parts)}." if parts else ""


def _warn_of_unlike(results: Results, files: Mapping[str, Path]) -> Iterator[str]:
    pairs = product(results.values(), repeat=2)
    unlike = dict.fromkeys(key for one, other in pairs for key in comparing.list_unlike_settings(one, other))
    served = {name: one["settings"] for name, one in results.items() if "url" in (one.get("settings") or {})}
    if settings := [key for key in unlike if key != "form"]:
        older = [name for name, one in served.items() if not one.get("thinking_tokens")]
        older = [name for name in older if "max_new_tokens" in unlike and "form" not in unlike]
        remedy = f" For the default limit, measure {' and '.join(older)} again with --fresh." * bool(older)
        yield f"Warning: not measured alike. The results differ in {', '.join(settings)}.{remedy}"
    if "form" in unlike:
        forms = {name: form for name, result in results.items() if (form := comparing.describe_form(result))}
        url = next((one["url"] for one in served.values()), None)
        wanted = "chat" if url else f"{comparing.OWN_ENGINE} (chat)"
        commands = [_format_command(results[name], files[name], url) for name in forms if forms[name] != wanted]
        asked = ", ".join(f"{name} by {form}" for name, form in forms.items())
        yield "\n  ".join([f"Warning: the models got different questions ({asked}). To ask all by chat:", *commands])


def _format_command(result: Result, file: Path, url: str | None) -> str:
    """Return the command that measures a result again by chat. Results of release 0.2 do not record their own."""
    name, url = result["benchmark"], result["settings"].get("url", url)
    guess = ["eval", "--benchmark", name] if name in QUESTION_BUILDERS else ["run", "--prompts", f"{name}.jsonl"]
    words = ["haloforge", "benchmark", *(result.get("command") or guess), "--model", result["model_path"]]
    words += ["--url", url, "--form", "chat"] if url else ["--set", "generation.project_form=chat"]
    remark = "  # once that server has the model" if url and "url" not in result["settings"] else ""
    return shlex.join([*words, "--fresh", "--output", format_path(file)]) + remark
