"""Paired significance tests between two benchmark results, over the tasks that they share."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from statistics import fmean
from typing import Any

import numpy as np

from haloforge.benchmark.forms import QUESTION_BUILDERS
from haloforge.benchmark.results import Result, get_families, has_rewards
from haloforge.run.rollout.significance import mcnemar
from haloforge.stats.paired_gain import CHANCE_LEVEL, estimate_gain, make_scores, number_groups

BOOTSTRAP_DRAWS = 10_000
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


@dataclass(frozen=True, slots=True)
class ResultDifference:
    """What changed from one result to another, over the tasks of both."""

    tasks: int
    won: tuple[str, ...]
    """Tasks whose greedy answer is right only in the second, or has a higher reward there."""
    lost: tuple[str, ...]
    p_value: float
    """The p-value of the exact McNemar test on won and lost tasks.

    The tasks of one family count once, as won or lost by majority.
    """
    won_cut_off: int
    """The number of won tasks whose answer in the first result was truncated at the token limit."""
    pass_at_1: float | None
    """The change in pass@1, or None if either result has no samples."""
    interval: tuple[float, float] | None
    """The 95% interval of `pass_at_1`, bootstrapped over tasks."""
    finished: tuple[float | None, float | None]
    """The pass rate among samples that were not truncated, in the first and in the second result."""
    reward_gain: float | None = None
    """The gain in the greedy answers' mean reward, if a reward function scored them.

    `p_value` then refers to this gain, and `pass_at_1` is the gain in the samples' mean reward.
    """

    def is_clear_gain(self, by_greedy: bool = True) -> bool:
        """Whether the second result is significantly better: in greedy accuracy if `by_greedy`, otherwise in pass@1."""
        if by_greedy:
            gain = len(self.won) - len(self.lost) if self.reward_gain is None else self.reward_gain
            return gain > 0 and self.p_value < CHANCE_LEVEL
        has_enough_tasks = mcnemar(self.tasks, 0) < CHANCE_LEVEL  # winning all of them would be significant
        return has_enough_tasks and self.interval is not None and self.interval[0] > 0


def have_same_tests(*problems: Mapping[str, Any]) -> bool:
    """Whether these entries of one task have the same digest of tests. Entries without a digest match any."""
    return len({problem["tests"] for problem in problems if problem.get("tests")}) <= 1


def bootstrap(differences: Sequence[float], families: Sequence[str] = ()) -> tuple[float, float]:
    """Return the 95% bootstrap interval of the mean. The tasks of one family are resampled together."""
    group_numbers: dict[object, int] = {}
    labels = families or range(len(differences))
    groups = [group_numbers.setdefault(label, len(group_numbers)) for label in labels]
    sums = np.bincount(groups, differences)
    sizes = np.bincount(groups)

    resampled = np.random.default_rng(0).integers(0, len(sums), (BOOTSTRAP_DRAWS, len(sums)))
    means = sums[resampled].sum(axis=1) / sizes[resampled].sum(axis=1)
    low, high = np.percentile(means, [2.5, 97.5])
    return float(low), float(high)


def compare_results(first: Result, second: Result) -> ResultDifference | None:
    """Compare two results on their common tasks. Return None if there are none, as with other programs' results."""
    old = first.get("problems") or {}
    new = second.get("problems") or {}
    common_ids = [id_ for id_ in old if id_ in new and have_same_tests(old[id_], new[id_])]
    if not common_ids:
        return None

    # Greedy answers: a family counts once, as won or lost by majority.
    family = get_families(first)
    greedy_ids = [id_ for id_ in common_ids if old[id_]["greedy"] is not None and new[id_]["greedy"] is not None]
    won = tuple(id_ for id_ in greedy_ids if new[id_]["greedy"] > old[id_]["greedy"])
    lost = tuple(id_ for id_ in greedy_ids if new[id_]["greedy"] < old[id_]["greedy"])
    wins = Counter(family[id_] for id_ in won)
    losses = Counter(family[id_] for id_ in lost)

    # Samples: the mean change of the tasks' pass rates.
    sampled = [id_ for id_ in common_ids if old[id_]["samples"] and new[id_]["samples"]]
    differences = [_rate(new[id_]) - _rate(old[id_]) for id_ in sampled]
    mean_difference = fmean(differences) if differences else None
    interval = None
    if len(differences) > 1:
        interval = bootstrap(differences, families=[family[id_] for id_ in sampled])

    difference = ResultDifference(
        tasks=len(common_ids),
        won=won,
        lost=lost,
        p_value=mcnemar(len(wins - losses), len(losses - wins)),
        won_cut_off=sum(old[id_]["greedy_cut_off"] for id_ in won),
        pass_at_1=mean_difference,
        interval=interval,
        finished=(_rate_of_finished(old, common_ids), _rate_of_finished(new, common_ids)),
    )
    if not has_rewards(first):
        return difference

    # Rewards are continuous, so test their mean gain instead of counting won and lost tasks.
    before = make_scores(old[id_]["greedy"] for id_ in greedy_ids)
    after = make_scores(new[id_]["greedy"] for id_ in greedy_ids)
    gain = estimate_gain(after, before, number_groups(greedy_ids))
    return replace(difference, reward_gain=gain.mean, p_value=gain.p_value, finished=(None, None))


def _rate(problem: Mapping[str, Any]) -> float:
    if problem.get("rewards"):
        return fmean(problem["rewards"])
    return float(problem["passed"]) / float(problem["samples"])


def _rate_of_finished(problems: Mapping[str, Any], ids: Sequence[str]) -> float | None:
    finished = sum(problems[id_]["samples"] - problems[id_]["cut_off"] for id_ in ids)
    return sum(problems[id_]["passed"] for id_ in ids) / finished if finished else None


def list_differing_settings(first: Result, second: Result) -> list[str]:
    """Return the settings that differ between two results, and so could explain a difference in their metrics."""
    old = dict(first.get("settings") or {})
    new = dict(second.get("settings") or {})
    for settings in (old, new):
        settings["max_new_tokens"] = settings.get("thinking_tokens") or settings.get("max_new_tokens")

    are_both_served = "url" in old and "url" in new
    server_keys = ("at_once", "not_taken", "servers_limit") if are_both_served else ()
    differing = [key for key in (*COMPARED_SETTINGS, *server_keys) if old.get(key) != new.get(key)]

    forms = {describe_form(first), describe_form(second)} - {""}
    # Outside the public benchmarks our engine uses no prefill, so its prompts equal a server's chat or completion form.
    if OWN_ENGINE in forms and old.get("benchmark") not in QUESTION_BUILDERS:
        have_templates = old.get("chat_template") and new.get("chat_template")
        forms.discard("chat" if have_templates else "completion")
    if len(forms) > 1:
        differing.append("form")
    return differing


def describe_form(result: Result) -> str:
    """Describe how the model was prompted, or return "" for answers from a file."""
    settings = result.get("settings") or {}
    # Only results of our own engine record a dtype.
    if "dtype" not in settings:
        return str(settings.get("form", ""))
    if "functions" in result:
        return f"{OWN_ENGINE} ({settings.get('project_form', 'quoted')})"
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

    verdict = "significant" if change.p_value < CHANCE_LEVEL else "not significant"
    gain = "" if change.reward_gain is None else f"mean reward {change.reward_gain:+.3f}, "
    lines.append(
        f"  greedy: {gain}{len(change.won)} won, {len(change.lost)} lost ({verdict}, p = {change.p_value:.3g})"
    )
    for label, ids in (("won", change.won), ("lost", change.lost)):
        more_note = f" and {len(ids) - MAX_IDS} more" if len(ids) > MAX_IDS else ""
        if ids:
            lines.append(f"    {label}: {', '.join(ids[:MAX_IDS])}{more_note}")
    if change.won and not gain:
        lines.append(f"    of the won ones, {change.won_cut_off} had been cut off before, the others were wrong")

    if change.pass_at_1 is not None:
        interval = ""
        if change.interval:
            low, high = change.interval
            interval = f", 95% interval {low:+.3f} to {high:+.3f}"
        lines.append(f"  {'mean reward of the samples' if gain else 'pass@1'}: {change.pass_at_1:+.3f}{interval}")
    if None not in change.finished:
        lines.append("  right among finished samples: {:.3f} → {:.3f}".format(*change.finished))
    return lines
