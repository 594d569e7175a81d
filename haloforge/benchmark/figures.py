"""Computes a benchmark's metrics from per-task outcomes: pass@k, other rates, confidence intervals and costs."""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from statistics import fmean
from typing import Any, NamedTuple

from haloforge.core.errors import BadInput
from haloforge.core.records import (
    BUILT,
    COMPILE_ERROR,
    COMPILED,
    SCORED,
    UNDECIDED,
    Task,
    VerifiedSample,
    is_abstention,
)
from haloforge.evaluation.abstention import settle_abstentions
from haloforge.evaluation.verified import get_score, group_by_prompt, is_solved, is_solved_leniently
from haloforge.judge.api.tasks import compute_content_digest, get_family, get_kind
from haloforge.run.metrics import name_criterion, ratio
from haloforge.stats.interval import Estimate, estimate_mean
from haloforge.stats.outcomes import make_outcomes

DEFAULT_KS = (1, 5, 10)
"""The default values of k for pass@k. Those above the number of samples are dropped."""


@dataclass(frozen=True, slots=True)
class TaskOutcome:
    """A model's results on one task. Samples without a verdict are not counted."""

    samples: int
    passed: int
    cut_off: int
    """The number of samples that were truncated at the token limit, or stopped for repetition."""
    greedy: bool | float | None
    """Whether the greedy answer solves the task, or its reward from a reward function. None if it has no verdict."""
    greedy_cut_off: bool
    category: str
    language: str
    family: str = ""
    """For a mined task, the function it came from."""
    greedy_exact: bool | None = None
    """Whether the greedy answer is the project's own code; None for other tasks."""
    greedy_lenient: bool | None = None
    """Whether the greedy query is right apart from order, extra columns or rounding. None without a database."""
    tests: str = ""
    """A digest of the task without its prompt, to tell whether two results used the same tests."""
    repetitive: int = 0
    """The number of answers stopped for repetition, including the greedy one."""
    compiled: int | None = None
    """The number of samples that compile (in Python: parse). None if the answers are not programs."""
    greedy_compiled: bool | None = None
    rewards: Sequence[float] | None = None
    """Each sample's reward from a reward function. None with a pass/fail verifier."""
    greedy_human_fix: bool | None = None
    """Whether the greedy answer repairs its line as a person did; None for tasks without such a fix."""
    group: str = ""
    """The name that the task shares with related ones; "" if there are none. A group counts as one observation."""
    criterion: str = "passed"
    """What `passed` and `greedy` count: passed, or compiled if the task has no tests."""


def count_abstentions(
    verified: Sequence[VerifiedSample], tasks: Mapping[str, Task]
) -> tuple[list[VerifiedSample], dict[str, Any]]:
    """Return the answers with a score for each abstention, and the result's `abstentions`, which is {} without any."""
    # There is no starting model here, so an abstention counts as this model's own lowest reward, or as 0.
    results = [judged.result for judged in verified]
    floor = min([0.0, *(result.reward or 0.0 for result in results if result.status == SCORED)])

    abstained = [judged.sample for judged in verified if is_abstention(judged.result.status, judged.result.trust)]
    record = {
        "count": len(abstained),
        "counted_as": floor,
        "greedy": [sample.prompt_id for sample in abstained if sample.temperature == 0],
        "samples": Counter(sample.prompt_id for sample in abstained if sample.temperature != 0),
    }
    return settle_abstentions(verified, tasks, floor), record if abstained else {}


def collect_task_outcomes(
    judged: Iterable[VerifiedSample], tasks: Mapping[str, Task], groups: Mapping[str, str]
) -> dict[str, TaskOutcome]:
    """Return each task's outcome. The greedy answer is the one at temperature 0."""
    decided = [answer for answer in judged if answer.result.status not in UNDECIDED]
    has_build_info = any(map(_tells_of_build, decided))

    outcomes = {}
    for id_, answers in group_by_prompt(decided).items():
        outcome = _collect_outcome(tasks[id_], answers, has_build_info)
        outcomes[id_] = replace(outcome, group=groups.get(id_, ""))
    return outcomes


def _tells_of_build(answer: VerifiedSample) -> bool:
    """Whether the verdict tells if the answer compiles. A custom verifier that only passes or fails does not."""
    return answer.result.level != "custom" or answer.result.status in (COMPILED, COMPILE_ERROR)


def _collect_outcome(task: Task, answers: Sequence[VerifiedSample], has_build_info: bool) -> TaskOutcome:
    greedy = next((answer for answer in answers if answer.sample.temperature == 0), None)
    sampled = [answer for answer in answers if answer is not greedy]
    kind = get_kind(task)
    is_program = has_build_info and "compiled" in kind.figures
    # Results are comparable if their tests are the same, whatever the prompt, so the digest omits the prompt.
    without_prompt = replace(task, text="", before=(), few_shot=())

    outcome = TaskOutcome(
        samples=len(sampled),
        passed=sum(is_solved(answer, task) for answer in sampled),
        cut_off=sum(answer.sample.is_cut_off for answer in sampled),
        greedy=None,
        greedy_cut_off=False,
        repetitive=sum(answer.sample.finish_reason == "repetition" for answer in answers),
        category=str(task.metadata.get("category") or task.metadata.get("difficulty") or ""),
        language=task.language or "",
        family=get_family(task),
        rewards=[get_score(answer, task) for answer in sampled] if kind.is_scored else None,
        tests=compute_content_digest(without_prompt),
        compiled=sum(answer.result.status in BUILT for answer in sampled) if is_program else None,
        criterion=name_criterion(answers, {answers[0].sample.prompt_id: task}),
    )
    if greedy is None:
        return outcome

    return replace(
        outcome,
        greedy=get_score(greedy, task) if kind.is_scored else is_solved(greedy, task),
        greedy_cut_off=greedy.sample.is_cut_off,
        greedy_exact=bool(greedy.result.metadata.get("exact")) if "exact" in kind.figures else None,
        greedy_lenient=is_solved_leniently(greedy) if "lenient" in kind.figures else None,
        greedy_compiled=greedy.result.status in BUILT if is_program else None,
        greedy_human_fix=greedy.result.metadata.get("human_fix") if "human_fix" in kind.figures else None,
    )


def estimate_pass_at(samples: int, passed: int, k: int) -> float:
    """The unbiased estimate of pass@k from `samples` samples, of which `passed` are right (arXiv:2107.03374)."""
    return 1.0 - math.comb(samples - passed, k) / math.comb(samples, k)


def choose_ks(asked: Sequence[int] | None, samples: int) -> tuple[int, ...]:
    """Return the values of k to report. Raises BadInput if a requested k is below 1 or above `samples`."""
    if asked is None:
        return tuple(k for k in DEFAULT_KS if k <= samples)

    too_large = [k for k in asked if not 1 <= k <= samples]
    if too_large:
        raise BadInput(
            f"--k {too_large[0]} cannot be measured with {samples} samples per task: use --samples {max(asked)}, or a "
            "smaller k"
        )
    return tuple(sorted(set(asked)))


def compute_figures(found: Iterable[TaskOutcome], ks: Sequence[int]) -> dict[str, Any]:
    """Compute the metrics of some tasks. A metric without data is None.

    `intervals` has the ends of each metric's 95% interval, and `…_ci` half of its width.
    """
    outcomes = list(found)
    sampled = sum(outcome.samples for outcome in outcomes)
    passed = sum(outcome.passed for outcome in outcomes)
    figures: dict[str, Any] = {
        "tasks": len(outcomes),
        "total": sampled,
        "passed": passed,
        "pass_rate": ratio(passed, sampled),
        "compile_rate": _compute_compile_rate(outcomes),
        "pass_at_k": {},
        "pass_at_k_ci": {},
        "intervals": {},
        "cut_off": _compute_cut_off_rate(outcomes),
    }

    def add_mean(name: str, values: Sequence[float | None]) -> None:
        estimate = _estimate(values, outcomes)
        figures[name] = estimate.mean if estimate else None
        figures[f"{name}_ci"] = estimate.half_width if estimate else None
        figures["intervals"][name] = _list_ends(estimate)

    # A reward function gives numbers, so nothing passes or fails.
    is_scored = any(outcome.rewards is not None for outcome in outcomes)
    if is_scored:
        add_mean("mean_reward", [fmean(outcome.rewards) if outcome.rewards else None for outcome in outcomes])
        figures["pass_rate"] = None
    else:
        for k in ks:
            estimate = _estimate_mean_pass_at(k, outcomes)
            figures["pass_at_k"][str(k)] = estimate.mean if estimate else None
            figures["pass_at_k_ci"][str(k)] = estimate.half_width if estimate else None
            figures["intervals"][f"pass@{k}"] = _list_ends(estimate)
    add_mean("greedy", [outcome.greedy for outcome in outcomes])

    # The remaining metrics each apply to one kind of task: SQL queries, line repairs, and mined tasks.
    if any(outcome.greedy_lenient is not None for outcome in outcomes):
        add_mean("lenient", [outcome.greedy_lenient or outcome.greedy for outcome in outcomes])
    if any(outcome.greedy_human_fix is not None for outcome in outcomes):
        add_mean("human_fix", [outcome.greedy_human_fix for outcome in outcomes])
    families = {outcome.family for outcome in outcomes if outcome.family}
    if families:
        figures["functions"] = len(families)
        add_mean("exact", [outcome.greedy_exact for outcome in outcomes])
    return figures


def _compute_compile_rate(outcomes: Sequence[TaskOutcome]) -> float | None:
    """Return the share of the sampled programs that compile; without samples, that of the greedy ones."""
    programs = [outcome for outcome in outcomes if outcome.compiled is not None]
    samples = sum(outcome.samples for outcome in programs)
    if samples:
        return ratio(sum(outcome.compiled or 0 for outcome in programs), samples)
    return ratio(sum(bool(outcome.greedy_compiled) for outcome in programs), len(programs))


def _compute_cut_off_rate(outcomes: Sequence[TaskOutcome]) -> float | None:
    """Return the share of the samples that were cut off; without samples, that of the greedy answers."""
    samples = sum(outcome.samples for outcome in outcomes)
    if samples:
        return ratio(sum(outcome.cut_off for outcome in outcomes), samples)
    return ratio(sum(outcome.greedy_cut_off for outcome in outcomes), len(outcomes))


def _estimate_mean_pass_at(k: int, outcomes: Sequence[TaskOutcome]) -> Estimate | None:
    """Return pass@k over the tasks that have at least k samples."""
    values = [
        estimate_pass_at(outcome.samples, outcome.passed, k) if outcome.samples >= k else None for outcome in outcomes
    ]
    return _estimate(values, outcomes)


def _estimate(values: Sequence[float | None], outcomes: Sequence[TaskOutcome]) -> Estimate | None:
    """Return the mean over the tasks that have a value, or None if none has."""
    groups = {number: outcome.group for number, outcome in enumerate(outcomes) if outcome.group}
    scored = make_outcomes(dict(enumerate(values)), groups)
    return estimate_mean(scored.values()) if scored else None


def _list_ends(estimate: Estimate | None) -> list[float] | None:
    return list(estimate.interval) if estimate and estimate.interval else None


def summarise_outcomes(
    found: Mapping[str, TaskOutcome], trained_on: Iterable[str], ks: Sequence[int]
) -> dict[str, Any]:
    """Return all metrics as JSON values. Tasks that the model was trained on are reported separately."""
    trained_ids = {id_ for id_ in trained_on if id_ in found}
    unseen = [outcome for id_, outcome in found.items() if id_ not in trained_ids]

    result = compute_figures(unseen, ks)
    if trained_ids:
        result["trained_on"] = compute_figures([found[id_] for id_ in trained_ids], ks)
    result["by_category"] = _compute_figures_by("category", unseen, ks)
    result["by_language"] = _compute_figures_by("language", unseen, ks)

    problems = {id_: asdict(outcome) for id_, outcome in found.items()}
    for id_ in trained_ids:
        problems[id_]["trained_on"] = True
    result["problems"] = problems
    return result


def _compute_figures_by(field: str, outcomes: Iterable[TaskOutcome], ks: Sequence[int]) -> dict[str, Any]:
    """Return the figures for each value of a field of the outcomes. Tasks where it is empty are in no group."""
    groups = defaultdict(list)
    for outcome in outcomes:
        name = str(getattr(outcome, field))
        if name:
            groups[name].append(outcome)
    return {name: compute_figures(groups[name], ks) for name in sorted(groups)}


class Cost(NamedTuple):
    """The tokens and time spent on one answer. A field is 0 if it was not measured."""

    tokens_in: int = 0
    tokens_out: int = 0
    seconds: float = 0.0


def summarise_costs(
    verified: Iterable[VerifiedSample], costs: Mapping[str, Cost], tasks: Mapping[str, Task]
) -> dict[str, Any]:
    """Sum the costs of the verified answers to these tasks, and divide each sum by the number of right answers."""
    task_answers = [answer for answer in verified if answer.sample.prompt_id in tasks]
    decided = [answer for answer in task_answers if answer.result.status not in UNDECIDED]
    solved = sum(is_solved(answer, tasks[answer.sample.prompt_id]) for answer in decided)
    answer_costs = [costs.get(answer.sample.id, Cost()) for answer in decided]

    sums = {}
    per_solved = {}
    for name in Cost._fields:
        total = sum(getattr(cost, name) for cost in answer_costs)
        # A total of 0 means "not measured", not "free".
        sums[name] = total or None
        per_solved[f"{name}_per_solved"] = ratio(total, solved) if total else None
    return {"answers": len(decided), "solved": solved, **sums, **per_solved}


def compute_blank_figures(
    judged: Iterable[VerifiedSample], tasks: Mapping[str, Task], groups: Mapping[str, str]
) -> dict[str, Any]:
    """Return the greedy accuracy of the no-image baseline, whose answers were given to white images."""
    task_answers = [answer for answer in judged if answer.sample.prompt_id in tasks]
    outcomes = collect_task_outcomes(task_answers, tasks, groups)
    figures = compute_figures(outcomes.values(), ks=())
    return {key: figures[key] for key in ("tasks", "greedy", "greedy_ci", "intervals")}
