"""Figures of a benchmark, from what a model made of each task: pass@k, other rates, intervals and costs."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from statistics import fmean
from typing import Any, NamedTuple

from haloforge.core.errors import BadInput
from haloforge.core.records import BUILT, COMPILE_ERROR, COMPILED, UNDECIDED, Task, VerifiedSample
from haloforge.judge.tasks.prompts import compute_content_digest
from haloforge.run.rollout.metrics import compute_mean_with_interval, ratio
from haloforge.run.rollout.verified import get_score, group_by_prompt, is_solved, is_solved_leniently

DEFAULT_KS = (1, 5, 10)
"""The k of pass@k where none is asked for, as far as there are samples."""


@dataclass(frozen=True, slots=True)
class TaskOutcome:
    """What a model made of one task. Samples without a verdict are not counted."""

    samples: int
    passed: int
    cut_off: int
    """Samples that ended at the limit of tokens, or were ended for repeating themselves."""
    greedy: bool | float | None
    """Whether the greedy answer solves the task, or a reward function's number. None: there is none with a verdict."""
    greedy_cut_off: bool
    category: str
    language: str
    family: str = ""
    """The function of a task from a project; its tasks count as one in intervals."""
    greedy_exact: bool | None = None
    """Whether the greedy answer is the project's own code; None for other tasks."""
    greedy_lenient: bool | None = None
    """Whether the greedy query is right but for its presentation; None for tasks without a database."""
    tests: str = ""
    """A digest of what judges the task's answers."""
    repetitive: int = 0
    """Answers that were ended for repeating themselves, the greedy one included."""
    compiled: int | None = None
    """Samples that compile, or in Python parse; None if the task's answers are no programs."""
    greedy_compiled: bool | None = None
    rewards: Sequence[float] | None = None
    """What a reward function gave each sample; None with a verifier that passes or fails."""
    greedy_human_fix: bool | None = None
    """Whether the greedy answer repairs its line as a person did; None for tasks without such a fix."""


def collect_task_outcomes(judged: Iterable[VerifiedSample], tasks: Mapping[str, Task]) -> dict[str, TaskOutcome]:
    """Return each task's outcome. The greedy answer is the one at temperature 0."""
    made = {}
    decided = [j for j in judged if j.result.status not in UNDECIDED]
    # A user's class that only says pass or fail tells nothing about compiling.
    knows_builds = any(j.result.level != "custom" or j.result.status in (COMPILED, COMPILE_ERROR) for j in decided)

    for id_, all_of_it in group_by_prompt(decided).items():
        task = tasks[id_]
        score = get_score if task.is_scored else is_solved
        greedy = next((j for j in all_of_it if j.sample.temperature == 0), None)
        sampled = [j for j in all_of_it if j is not greedy]
        is_program = knows_builds and task.tests_kind not in ("answers", "sql")
        made[id_] = TaskOutcome(
            samples=len(sampled),
            passed=sum(is_solved(j, task) for j in sampled),
            cut_off=sum(j.sample.is_cut_off for j in sampled),
            greedy=None if greedy is None else score(greedy, task),
            greedy_cut_off=greedy is not None and greedy.sample.is_cut_off,
            repetitive=sum(j.sample.finish_reason == "repetition" for j in all_of_it),
            category=str(task.metadata.get("category") or task.metadata.get("difficulty") or ""),
            language=task.language or "",
            family=task.family if task.place else "",
            greedy_exact=bool(greedy.result.metadata.get("exact")) if greedy and task.place else None,
            greedy_lenient=is_solved_leniently(greedy) if greedy and task.database else None,
            rewards=[get_score(j, task) for j in sampled] if task.is_scored else None,
            tests=compute_content_digest(replace(task, text="", before=(), few_shot=())),
            compiled=sum(j.result.status in BUILT for j in sampled) if is_program else None,
            greedy_compiled=greedy.result.status in BUILT if greedy and is_program else None,
            greedy_human_fix=greedy.result.metadata.get("human_fix") if greedy and task.repair else None,
        )
    return made


def estimate_pass_at(samples: int, passed: int, k: int) -> float:
    """The chance that one of k samples passes, without bias from the samples that there are (arXiv:2107.03374)."""
    return 1.0 - math.comb(samples - passed, k) / math.comb(samples, k)


def choose_ks(asked: Sequence[int] | None, samples: int) -> tuple[int, ...]:
    """The k to report. Raises BadInput if one is asked for that the samples do not suffice for."""
    if asked is None:
        return tuple(k for k in DEFAULT_KS if k <= samples)
    if too_large := [k for k in asked if not 1 <= k <= samples]:
        raise BadInput(
            f"--k {too_large[0]} cannot be measured with {samples} samples per task: use --samples {max(asked)}, or a "
            "smaller k"
        )
    return tuple(sorted(set(asked)))


def compute_figures(found: Iterable[TaskOutcome], ks: Sequence[int]) -> dict[str, Any]:
    """The figures of some tasks; `…_ci` is half of a 95% interval over the tasks. A figure without samples is None."""
    found = list(found)
    sampled, passed = sum(o.samples for o in found), sum(o.passed for o in found)
    result: dict[str, Any] = {
        "tasks": len(found),
        "total": sampled,
        "passed": passed,
        "pass_rate": ratio(passed, sampled),
        "compile_rate": _compute_compile_rate(found),
        "pass_at_k": {},
        "pass_at_k_ci": {},
        "cut_off": ratio(sum(o.cut_off if sampled else o.greedy_cut_off for o in found), sampled or len(found)),
    }
    if any(outcome.rewards is not None for outcome in found):
        means = [fmean(outcome.rewards) if outcome.rewards else None for outcome in found]
        result["mean_reward"], result["mean_reward_ci"] = _average(means, found)
        result["pass_rate"] = None
        ks = ()  # nothing passes

    for k in ks:
        chances = [estimate_pass_at(o.samples, o.passed, k) if o.samples >= k else None for o in found]
        result["pass_at_k"][str(k)], result["pass_at_k_ci"][str(k)] = _average(chances, found)
    result["greedy"], result["greedy_ci"] = _average([o.greedy for o in found], found)
    if any(o.greedy_lenient is not None for o in found):
        result["lenient"], result["lenient_ci"] = _average([o.greedy_lenient or o.greedy for o in found], found)
    if any(o.greedy_human_fix is not None for o in found):
        result["human_fix"], result["human_fix_ci"] = _average([o.greedy_human_fix for o in found], found)
    if families := {o.family for o in found} - {""}:
        result["functions"] = len(families)
        result["exact"], result["exact_ci"] = _average([o.greedy_exact for o in found], found)
    return result


def _compute_compile_rate(found: Sequence[TaskOutcome]) -> float | None:
    """Return the share of the sampled programs that compile; without samples, that of the greedy ones."""
    programs = [outcome for outcome in found if outcome.compiled is not None]
    if samples := sum(outcome.samples for outcome in programs):
        return ratio(sum(outcome.compiled or 0 for outcome in programs), samples)
    return ratio(sum(bool(outcome.greedy_compiled) for outcome in programs), len(programs))


def _average(values: Sequence[float | None], found: Sequence[TaskOutcome]) -> tuple[float | None, float | None]:
    """Return the mean over the tasks that have a value, and half of its interval."""
    families = [outcome.family or str(number) for number, outcome in enumerate(found)]
    known = [(float(value), family) for value, family in zip(values, families, strict=True) if value is not None]
    return compute_mean_with_interval(*zip(*known, strict=True)) if known else (None, None)


def summarise_outcomes(
    found: Mapping[str, TaskOutcome], trained_on: Iterable[str], ks: Sequence[int]
) -> dict[str, Any]:
    """All figures of a benchmark as JSON values; tasks that the model was trained on are apart from the others."""
    known = {id_ for id_ in trained_on if id_ in found}
    fresh = {id_: outcome for id_, outcome in found.items() if id_ not in known}
    result = compute_figures(fresh.values(), ks)
    if known:
        result["trained_on"] = compute_figures([found[id_] for id_ in known], ks)
    for name in ("category", "language"):
        groups = sorted({str(getattr(outcome, name)) for outcome in fresh.values()} - {""})
        result[f"by_{name}"] = {
            group: compute_figures([o for o in fresh.values() if getattr(o, name) == group], ks) for group in groups
        }
    result["problems"] = {
        id_: {**asdict(outcome), **({"trained_on": True} if id_ in known else {})} for id_, outcome in found.items()
    }
    return result


class Cost(NamedTuple):
    """What one answer took. Each figure is 0 where nobody counted it."""

    tokens_in: int = 0
    tokens_out: int = 0
    seconds: float = 0.0


def summarise_costs(
    verified: Iterable[VerifiedSample], costs: Mapping[str, Cost], tasks: Mapping[str, Task]
) -> dict[str, Any]:
    """The sums over all answers to these tasks that have a verdict, and the same divided by the right answers."""
    counted = [one for one in verified if one.sample.prompt_id in tasks and one.result.status not in UNDECIDED]
    solved = sum(is_solved(one, tasks[one.sample.prompt_id]) for one in counted)
    each = [costs.get(one.sample.id, Cost()) for one in counted]
    sums = {name: sum(getattr(cost, name) for cost in each) or None for name in Cost._fields}
    per_solved = {f"{name}_per_solved": total and ratio(total, solved) for name, total in sums.items()}
    return {"answers": len(counted), "solved": solved, **sums, **per_solved}


def compute_blank_figures(judged: Iterable[VerifiedSample], tasks: Mapping[str, Task]) -> dict[str, Any]:
    """How many of these tasks the greedy answers solve that were given to white images."""
    outcomes = collect_task_outcomes([one for one in judged if one.sample.prompt_id in tasks], tasks)
    found = compute_figures(outcomes.values(), ())
    return {key: found[key] for key in ("tasks", "greedy", "greedy_ci")}
