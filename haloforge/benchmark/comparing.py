"""Whether two results really differ: paired over the tasks that both have."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from statistics import fmean
from typing import Any

import numpy as np

from haloforge.benchmark.forms import QUESTION_BUILDERS
from haloforge.benchmark.results import Result, get_families, has_rewards
from haloforge.run.rollout.paired_gain import estimate_gain, make_scores, number_groups
from haloforge.run.rollout.significance import CHANCE_LEVEL, mcnemar

BOOTSTRAP_DRAWS = 10_000
MAX_IDS = 8
"""Tasks that are named."""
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
"""Settings that must be alike for a fair comparison."""


@dataclass(frozen=True, slots=True)
class ResultDifference:
    """What changed from one result to another, over the tasks of both."""

    tasks: int
    won: tuple[str, ...]
    """Tasks whose greedy answer is right only in the second, or has a higher reward there."""
    lost: tuple[str, ...]
    p_value: float
    """Chance of a split of won and lost tasks at least as uneven, if the two were equally good (McNemar, exact).
    The tasks of one function of a project count as one, won or lost by their majority."""
    won_cut_off: int
    """Won tasks whose first answer had been cut off at the limit of tokens."""
    pass_at_1: float | None
    """Difference of pass@1; None if either has no samples."""
    interval: tuple[float, float] | None
    """95% interval of that, by a bootstrap over the tasks."""
    finished: tuple[float | None, float | None]
    """Share of the right ones among samples that were not cut off, before and after."""
    reward_gain: float | None = None
    """With a reward function, the gain in the greedy answers' mean reward. `p_value` is then that of this gain, and
    `pass_at_1` the gain in the samples' mean reward."""

    def is_clear_gain(self, by_greedy: bool = True) -> bool:
        """Whether the second result is better by more than chance, in its greedy answers or else in pass@1."""
        if by_greedy:
            gain = len(self.won) - len(self.lost) if self.reward_gain is None else self.reward_gain
            return gain > 0 and self.p_value < CHANCE_LEVEL
        return self.interval is not None and self.interval[0] > 0 and mcnemar(self.tasks, 0) < CHANCE_LEVEL


def have_same_tests(*problems: Mapping[str, Any]) -> bool:
    """Whether several results judged a task alike, as far as they record it."""
    return len({problem["tests"] for problem in problems if problem.get("tests")}) <= 1


def bootstrap(differences: Sequence[float], families: Sequence[str] = ()) -> tuple[float, float]:
    """Return the 95% bootstrap interval of the mean. The tasks of one family are resampled together."""
    numbers: dict[object, int] = {}
    groups = [numbers.setdefault(family, len(numbers)) for family in families or range(len(differences))]
    sums = np.bincount(groups, differences)
    sizes = np.bincount(groups)
    resampled = np.random.default_rng(0).integers(0, len(sums), (BOOTSTRAP_DRAWS, len(sums)))
    low, high = np.percentile(sums[resampled].sum(axis=1) / sizes[resampled].sum(axis=1), [2.5, 97.5])
    return float(low), float(high)


def compare_results(first: Result, second: Result) -> ResultDifference | None:
    """The difference over common tasks; None if there are none, as in results of other programs."""
    a = first.get("problems") or {}
    b = second.get("problems") or {}
    common = [id_ for id_ in a if id_ in b and have_same_tests(a[id_], b[id_])]
    if not common:
        return None
    both = [id_ for id_ in common if a[id_]["greedy"] is not None and b[id_]["greedy"] is not None]
    won = tuple(id_ for id_ in both if b[id_]["greedy"] > a[id_]["greedy"])
    lost = tuple(id_ for id_ in both if b[id_]["greedy"] < a[id_]["greedy"])
    sampled = [id_ for id_ in common if a[id_]["samples"] and b[id_]["samples"]]
    differences = [_rate(b[id_]) - _rate(a[id_]) for id_ in sampled]
    family = get_families(first)
    wins, losses = (Counter(family[id_] for id_ in ids) for ids in (won, lost))
    difference = ResultDifference(
        tasks=len(common),
        won=won,
        lost=lost,
        p_value=mcnemar(len(wins - losses), len(losses - wins)),
        won_cut_off=sum(a[id_]["greedy_cut_off"] for id_ in won),
        pass_at_1=math.fsum(differences) / len(differences) if differences else None,
        interval=bootstrap(differences, families=[family[id_] for id_ in sampled]) if len(differences) > 1 else None,
        finished=(_rate_of_finished(a, common), _rate_of_finished(b, common)),
    )
    if not has_rewards(first):
        return difference

    # Rewards differ by any amount, so to count won and lost tasks would not do.
    before, after = (make_scores(problems[id_]["greedy"] for id_ in both) for problems in (a, b))
    gain = estimate_gain(after, before, number_groups(both))
    return replace(difference, reward_gain=gain.mean, p_value=gain.p_value, finished=(None, None))


def _rate(problem: Mapping[str, Any]) -> float:
    if problem.get("rewards"):
        return fmean(problem["rewards"])
    return float(problem["passed"]) / float(problem["samples"])


def _rate_of_finished(problems: Mapping[str, Any], ids: Sequence[str]) -> float | None:
    finished = sum(problems[id_]["samples"] - problems[id_]["cut_off"] for id_ in ids)
    return sum(problems[id_]["passed"] for id_ in ids) / finished if finished else None


def list_unlike_settings(first: Result, second: Result) -> list[str]:
    """The settings in which two results differ, so that their figures may differ for another reason than the model."""
    a, b = ({**(result.get("settings") or {})} for result in (first, second))
    for settings in (a, b):
        settings["max_new_tokens"] = settings.get("thinking_tokens") or settings.get("max_new_tokens")
    both_served = ("at_once", "not_taken", "servers_limit") if "url" in a and "url" in b else ()
    unlike = [key for key in (*COMPARED_SETTINGS, *both_served) if a.get(key) != b.get(key)]

    forms = {describe_form(first), describe_form(second)} - {""}
    if OWN_ENGINE in forms and a.get("benchmark") not in QUESTION_BUILDERS:  # no prefill, so it asks as a server does
        forms -= {"chat" if a.get("chat_template") and b.get("chat_template") else "completion"}
    if len(forms) > 1:
        unlike.append("form")
    return unlike


def describe_form(result: Result) -> str:
    """Say how the model was asked, or "" for answers from a file."""
    settings = result.get("settings") or {}
    if "dtype" not in settings:
        return str(settings.get("form", ""))
    if "functions" in result:
        return f"{OWN_ENGINE} ({settings.get('project_form', 'quoted')})"
    return OWN_ENGINE


def format_difference(first: Result, second: Result, names: tuple[str, str]) -> list[str]:
    first_name, second_name = names
    found = compare_results(first, second)
    if found is None:
        return [f"{first_name} and {second_name} have no task in common, so only their sums can be compared"]

    text = [f"{first_name} → {second_name}, {found.tasks} common tasks"]
    if unlike := list_unlike_settings(first, second):
        text.append(f"  not measured alike: {', '.join(unlike)} differ")
        if "form" in unlike:
            text.append(f"    asked by {describe_form(first)} → {describe_form(second)}")

    verdict = "more than chance" if found.p_value < CHANCE_LEVEL else "may be chance"
    gain = "" if found.reward_gain is None else f"mean reward {found.reward_gain:+.3f}, "
    text.append(f"  greedy: {gain}{len(found.won)} won, {len(found.lost)} lost ({verdict}, p = {found.p_value:.3g})")
    for what, ids in (("won", found.won), ("lost", found.lost)):
        more = f" and {len(ids) - MAX_IDS} more" if len(ids) > MAX_IDS else ""
        if ids:
            text.append(f"    {what}: {', '.join(ids[:MAX_IDS])}{more}")
    if found.won and not gain:
        text.append(f"    of the won ones, {found.won_cut_off} had been cut off before, the others were wrong")

    if found.pass_at_1 is not None:
        interval = ""
        if found.interval:
            low, high = found.interval
            interval = f", 95% interval {low:+.3f} to {high:+.3f}"
        text.append(f"  {'mean reward of the samples' if gain else 'pass@1'}: {found.pass_at_1:+.3f}{interval}")
    if None not in found.finished:
        text.append("  right among finished samples: {:.3f} → {:.3f}".format(*found.finished))
    return text
