"""Rates and counts of verified samples, and a clock that measures how long something was busy."""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from statistics import fmean

from haloforge.core.records import BUILT, COMPILE_ERROR, COMPILED, TIMEOUT, UNDECIDED, Task, VerifiedSample
from haloforge.run.folders.statistics import REWARD, CycleEntry, Evaluation
from haloforge.run.rollout.significance import compute_wilson_interval
from haloforge.run.rollout.verified import (
    drop_duplicates,
    find_good,
    get_score,
    group_by_prompt,
    is_solved_leniently,
    select_decided,
)


def name_criterion(prompts: Mapping[str, Task]) -> str:
    """Name the status that solves these prompts: passed, compiled, or mixed if they differ in it."""
    if any(prompt.is_scored for prompt in prompts.values()):
        return REWARD
    kinds = {prompt.has_checks for prompt in prompts.values()}
    return "mixed" if len(kinds) > 1 else "passed" if kinds != {False} else "compiled"


def summarise_samples(verified: Sequence[VerifiedSample], prompts: Mapping[str, Task]) -> CycleEntry:
    """Rates and counts of one cycle's training samples, for raft_statistics.json."""
    decided = select_decided(verified)
    programs = [one for one in decided if prompts[one.sample.prompt_id].tests_kind != "answers"]
    if all(one.result.level == "custom" and one.result.status not in (COMPILED, COMPILE_ERROR) for one in programs):
        programs = []  # a user's class that only says pass or fail tells nothing about compiling
    good_ids = find_good(decided, prompts)
    good = [scored for scored in decided if scored.sample.id in good_ids]
    criterion = name_criterion(prompts)
    scores = [get_score(scored, prompts[scored.sample.prompt_id]) for scored in decided]
    mean_score = fmean(scores) if scores else None
    cpu = sum(one.result.cpu_s for one in decided if not one.result.cached)
    lost = sum(one.result.cpu_s for one in decided if one.result.status == TIMEOUT and not one.result.cached)
    return {
        "samples": len(verified),
        "verified": len(decided),
        "criterion": criterion,
        "pass_rate": None if criterion == REWARD else mean_score,
        "mean_reward": mean_score if criterion == REWARD else None,
        "compile_rate": ratio(sum(one.result.status in BUILT for one in programs), len(programs)),
        "undecided_because": find_commonest_reason(verified),
        "statuses": dict(sorted(Counter(one.result.status for one in verified).items())),
        "verified_by": count_by_node(verified),
        "levels": dict(sorted(Counter(one.result.level for one in verified if one.result.level).items())),
        "refused": count_refused(verified),
        "finish_reasons": dict(sorted(Counter(one.sample.finish_reason for one in verified).items())),
        "prompts_solved": len({one.sample.prompt_id for one in good}),
        "outcomes": count_prompt_outcomes(decided, prompts),
        "distinct_solutions": len(drop_duplicates(good)),
        "timeout_share": ratio(lost, cpu),
        "tokens": sum(len(one.sample.token_ids) for one in verified),
    }


def list_prompt_rewards(
    verified: Sequence[VerifiedSample], prompts: Mapping[str, Task], counts: Mapping[str, int]
) -> list[float]:
    """List each prompt's mean reward, or the share of its `counts` requests that gave a right, finished answer."""
    groups = group_by_prompt(select_decided(verified))
    rewards = []
    for id_, count in counts.items():
        prompt = prompts[id_]
        group = groups.get(id_, [])
        if not prompt.is_scored:
            finished = [scored for scored in group if scored.sample.finish_reason == "stop"]
            rewards.append(sum(get_score(scored, prompt) for scored in finished) / count)
        elif group:
            rewards.append(fmean(get_score(scored, prompt) for scored in group))
    return rewards


def count_prompt_outcomes(decided: Sequence[VerifiedSample], prompts: Mapping[str, Task]) -> dict[str, int]:
    """Count the prompts that these samples solve always, sometimes and never."""
    good = find_good(decided, prompts)
    groups = group_by_prompt(decided).values()
    return count_outcomes((sum(scored.sample.id in good for scored in group), len(group)) for group in groups)


def count_outcomes(prompts: Iterable[tuple[int, int]]) -> dict[str, int]:
    """Count prompts as solved always, sometimes and never, given each one's numbers of solving and of all samples."""
    counts = dict.fromkeys(("always", "sometimes", "never"), 0)
    for solved, samples in prompts:
        counts["always" if solved == samples else "sometimes" if solved else "never"] += 1
    return counts


def find_commonest_reason(verified: Sequence[VerifiedSample]) -> str:
    """Return the commonest reason for an undecided verdict, or "" if all verdicts are decided."""
    reasons = Counter(
        one.result.details or one.result.error or "" for one in verified if one.result.status in UNDECIDED
    )
    return reasons.most_common(1)[0][0] if reasons else ""


def count_refused(verified: Sequence[VerifiedSample]) -> dict[str, int]:
    """Count by prompt the samples from which its Python tests needed more than plain data, the largest count first.

    Prompts that some sample passes are left out, because there the fault lies with the samples.
    """
    passed = {one.sample.prompt_id for one in verified if one.result.success}
    counts = Counter(one.sample.prompt_id for one in verified if one.result.metadata.get("refused"))
    return {prompt_id: count for prompt_id, count in counts.most_common() if prompt_id not in passed}


def count_by_node(verified: Sequence[VerifiedSample]) -> dict[str, int]:
    """Count the samples by the node that verified them, leaving out verdicts from the cache."""
    nodes = (one.result.metadata.get("node") for one in verified if not one.result.cached)
    return dict(sorted(Counter(node for node in nodes if node).items()))


def summarise_evaluation(verified: Sequence[VerifiedSample], prompts: Mapping[str, Task]) -> Evaluation:
    """Solved shares of one held-out set, by temperature, with 95% intervals over the prompts.

    Returns {"prompts", "greedy", "greedy_ci", "pass_at_1", "pass_at_1_ci", "temperatures": {"0.3": …}, "refused"}:
    `greedy` is the share solved by greedy decoding, `pass_at_1` the mean over samples at T = 1.0. With a
    reward function, they are mean rewards.
    """
    by_temperature: dict[float, list[VerifiedSample]] = {}
    for one in select_decided(verified):
        by_temperature.setdefault(one.sample.temperature, []).append(one)
    result: Evaluation = {
        "prompts": len({one.sample.prompt_id for one in verified}),
        "criterion": name_criterion(prompts),
    }
    others = {}
    for temperature, group in sorted(by_temperature.items()):
        shares = [
            sum(get_score(scored, prompts[p]) for scored in of_prompt) / len(of_prompt)
            for p, of_prompt in group_by_prompt(group).items()
        ]
        mean, half = compute_mean_with_interval(shares)
        if temperature == 0:
            result |= {"greedy": mean, "greedy_ci": half}
            if any("lenient" in one.result.metadata for one in group):
                result["greedy_lenient"] = sum(map(is_solved_leniently, group)) / len(group)
        elif temperature == 1:
            result |= {"pass_at_1": mean, "pass_at_1_ci": half}
        else:
            others[f"{temperature:g}"] = mean
    if others:
        result["temperatures"] = others
    if found := count_refused(verified):
        result["refused"] = found
    return result


def compute_mean_with_interval(values: Sequence[float], families: Sequence[str] = ()) -> tuple[float, float | None]:
    """Return the mean of some shares and half of its 95% interval, which is None for a single observation.

    The interval is 1.96 standard errors. If every share is 0, or every share is 1, that would claim certainty, so
    Wilson's interval is taken instead.

    Args:
        families: the family of each value. A family counts as one observation (a clustered standard error).
    """
    mean = math.fsum(values) / len(values)
    deviations: dict[object, float] = {}
    for family, value in zip(families or range(len(values)), values, strict=True):
        deviations[family] = deviations.get(family, 0.0) + value - mean
    n = len(deviations)
    if n < 2:
        return mean, None
    if set(values) in ({0}, {1}):
        return mean, compute_wilson_interval(0.0, n)[1]
    variance = math.fsum(deviation**2 for deviation in deviations.values()) / (n - 1)
    return mean, 1.96 * math.sqrt(variance / n) * (n / len(values))


def ratio(part: float, whole: float) -> float | None:
    return part / whole if whole else None


class BusyClock:
    """Counts the seconds during which at least one thing is being done."""

    def __init__(self) -> None:
        self._before = 0.0
        self._going = 0
        self._since = 0.0

    def __enter__(self) -> BusyClock:
        if self._going == 0:
            self._since = time.monotonic()
        self._going += 1
        return self

    def __exit__(self, *_: object) -> None:
        self._going -= 1
        if self._going == 0:
            self._before += time.monotonic() - self._since

    @property
    def seconds(self) -> float:
        return self._before + (time.monotonic() - self._since if self._going else 0.0)
