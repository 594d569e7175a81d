"""A run's rates and counts of verified samples, as its statistics store them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable, Mapping, Sequence
from statistics import fmean

from haloforge.core.records import (
    BUILT,
    COMPILE_ERROR,
    COMPILED,
    PASSED,
    TIMEOUT,
    UNDECIDED,
    WRONG_ANSWER,
    Sample,
    Task,
    VerifiedSample,
)
from haloforge.evaluation.verified import (
    collect_outcomes,
    drop_duplicates,
    find_good,
    get_score,
    group_by_prompt,
    is_solved_leniently,
    select_decided,
)
from haloforge.judge.api.tasks import get_kind
from haloforge.run.folders.statistics import REWARD, CycleEntry, EpisodeFigures, Evaluation
from haloforge.stats.interval import estimate_mean


def name_criterion(verified: Sequence[VerifiedSample], tasks: Mapping[str, Task]) -> str:
    """Name the status that is a success on these prompts: passed, compiled, or mixed if they differ in it."""
    if any(get_kind(task).is_scored for task in tasks.values()):
        return REWARD

    # The user's own verifier, or one with test cases of its own, also tests the tasks that have none.
    results = [judged.result for judged in verified if not tasks[judged.sample.prompt_id].has_checks]
    are_tested = any(result.status in (PASSED, WRONG_ANSWER) or result.trust == "custom" for result in results)
    if are_tested and not any(result.status == COMPILED and result.success for result in results):
        return "passed"

    tested = sum(task.has_checks for task in tasks.values())
    if tested == len(tasks):
        return "passed"
    return "mixed" if tested else "compiled"


def summarise_samples(verified: Sequence[VerifiedSample], tasks: Mapping[str, Task]) -> CycleEntry:
    """Rates and counts of one cycle's training samples, for raft_statistics.json."""
    decided = select_decided(verified)
    rates: CycleEntry = {
        "pass_rate": None if name_criterion(verified, tasks) == REWARD else _compute_mean_score(decided, tasks),
        "compile_rate": _compute_compile_rate(decided, tasks),
        "outcomes": count_prompt_outcomes(decided, tasks),
        **summarise_episodes(judged.sample for judged in verified),
    }
    return tally_samples(verified, tasks) | rates


def summarise_episodes(samples: Iterable[Sample]) -> EpisodeFigures:
    """Count the calls of the samples that are episodes. There are no figures if none is."""
    episodes = [sample.episode for sample in samples if sample.episode]
    if not episodes:
        return {}

    calls = sum(episode.calls for episode in episodes)
    failures = sum((Counter(episode.failures) for episode in episodes), Counter[str]())
    return {
        "calls_per_episode": calls / len(episodes),
        "failed_call_share": failures.total() / max(1, calls),
        "failed_calls": dict(sorted(failures.items())),
    }


def _compute_mean_score(decided: Sequence[VerifiedSample], tasks: Mapping[str, Task]) -> float | None:
    scores = [get_score(judged, tasks[judged.sample.prompt_id]) for judged in decided]
    return fmean(scores) if scores else None


def tally_samples(verified: Sequence[VerifiedSample], tasks: Mapping[str, Task]) -> CycleEntry:
    """The figures of a cycle's samples that do not depend on who wrote them."""
    decided = select_decided(verified)
    results = [judged.result for judged in verified]
    good_ids = find_good(decided, tasks)
    good = [judged for judged in decided if judged.sample.id in good_ids]
    criterion = name_criterion(verified, tasks)

    return {
        "samples": len(verified),
        "verified": len(decided),
        "criterion": criterion,
        "mean_reward": _compute_mean_score(decided, tasks) if criterion == REWARD else None,
        "undecided_because": find_commonest_reason(verified),
        "statuses": _count(result.status for result in results),
        "verified_by": count_by_node(verified),
        "levels": _count(result.level for result in results),
        "finish_reasons": _count(judged.sample.finish_reason for judged in verified),
        "prompts_solved": len({judged.sample.prompt_id for judged in good}),
        "distinct_solutions": len(drop_duplicates(good)),
        "timeout_share": _compute_timeout_share(decided),
        "tokens": sum(len(judged.sample.token_ids) for judged in verified),
    }


def _count(names: Iterable[str | None]) -> dict[str, int]:
    """Count the names, and sort the result alphabetically. Empty names are left out."""
    return dict(sorted(Counter(filter(None, names)).items()))


def _compute_compile_rate(decided: Sequence[VerifiedSample], tasks: Mapping[str, Task]) -> float | None:
    programs = [judged.result for judged in decided if get_kind(tasks[judged.sample.prompt_id]).is_code]

    # A custom verifier that only reports pass or fail says nothing about compiling.
    if all(result.level == "custom" and result.status not in (COMPILED, COMPILE_ERROR) for result in programs):
        return None
    return ratio(sum(result.status in BUILT for result in programs), len(programs))


def _compute_timeout_share(decided: Sequence[VerifiedSample]) -> float | None:
    """Return the share of the verifiers' CPU time that was spent on programs that timed out."""
    uncached = [judged.result for judged in decided if not judged.result.cached]
    timeout_s = sum(result.cpu_s for result in uncached if result.status == TIMEOUT)
    return ratio(timeout_s, sum(result.cpu_s for result in uncached))


def list_prompt_rewards(
    verified: Sequence[VerifiedSample], tasks: Mapping[str, Task], counts: Mapping[str, int]
) -> list[float]:
    """List each prompt's mean reward, or the share of its `counts` requests that gave a correct, finished answer."""
    groups = group_by_prompt(select_decided(verified))
    rewards = []
    for id_, count in counts.items():
        task = tasks[id_]
        group = groups.get(id_, [])
        if not get_kind(task).is_scored:
            finished = [judged for judged in group if judged.sample.finish_reason == "stop"]
            rewards.append(sum(get_score(judged, task) for judged in finished) / count)
        elif group:
            rewards.append(fmean(get_score(judged, task) for judged in group))
    return rewards


def count_prompt_outcomes(decided: Sequence[VerifiedSample], tasks: Mapping[str, Task]) -> dict[str, int]:
    """Count the prompts that these samples solve always, sometimes and never."""
    good_ids = find_good(decided, tasks)
    groups = group_by_prompt(decided).values()
    return count_outcomes((sum(judged.sample.id in good_ids for judged in group), len(group)) for group in groups)


def count_outcomes(prompts: Iterable[tuple[int, int]]) -> dict[str, int]:
    """Count the prompts solved always, sometimes and never, given a (solved, total) pair of samples for each."""
    counts = dict.fromkeys(("always", "sometimes", "never"), 0)
    for solved, samples in prompts:
        if solved == samples:
            counts["always"] += 1
        else:
            counts["sometimes" if solved else "never"] += 1
    return counts


def find_commonest_reason(verified: Sequence[VerifiedSample]) -> str:
    """Return the commonest reason for an undecided verdict, or "" if all verdicts are decided."""
    reasons = Counter(
        judged.result.details or judged.result.error or "" for judged in verified if judged.result.status in UNDECIDED
    )
    return reasons.most_common(1)[0][0] if reasons else ""


def count_by_node(verified: Sequence[VerifiedSample]) -> dict[str, int]:
    """Count the samples by the node that verified them, leaving out verdicts from the cache."""
    return _count(judged.result.metadata.get("node") for judged in verified if not judged.result.cached)


def summarise_evaluation(
    verified: Sequence[VerifiedSample], tasks: Mapping[str, Task], groups: Mapping[str, Hashable]
) -> Evaluation:
    """Solved shares of one held-out set, by temperature, with 95% intervals over the prompts' groups.

    `greedy` is the share solved by greedy decoding, `pass_at_1` the mean over samples at T = 1.0. With a reward
    function, they are mean rewards.
    """
    by_temperature: dict[float, list[VerifiedSample]] = {}
    for judged in select_decided(verified):
        by_temperature.setdefault(judged.sample.temperature, []).append(judged)

    result: Evaluation = {
        "prompts": len({judged.sample.prompt_id for judged in verified}),
        "criterion": name_criterion(verified, tasks),
        "intervals": {},
    }
    other_temperatures = {}
    for temperature, samples in sorted(by_temperature.items()):
        estimate = estimate_mean(collect_outcomes(samples, tasks, groups).values())
        if temperature == 0:
            result |= {"greedy": estimate.mean, "greedy_ci": estimate.half_width}
            result["intervals"]["greedy"] = estimate.interval
            if any("lenient" in judged.result.metadata for judged in samples):
                result["greedy_lenient"] = sum(map(is_solved_leniently, samples)) / len(samples)
        elif temperature == 1:
            result |= {"pass_at_1": estimate.mean, "pass_at_1_ci": estimate.half_width}
            result["intervals"]["pass_at_1"] = estimate.interval
        else:
            other_temperatures[f"{temperature:g}"] = estimate.mean

    if other_temperatures:
        result["temperatures"] = other_temperatures
    return result


def ratio(part: float, whole: float) -> float | None:
    return part / whole if whole else None
