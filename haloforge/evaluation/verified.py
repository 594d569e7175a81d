"""Scores, filters and groups verified samples."""

from __future__ import annotations

import hashlib
import statistics
from collections import defaultdict
from collections.abc import Hashable, Mapping, Sequence
from typing import Any

from haloforge.core.records import COMPILED, PASSED, SCORED, UNDECIDED, Task, VerifiedSample
from haloforge.judge.api.tasks import get_kind
from haloforge.stats.outcomes import Outcome, make_outcomes


def is_solved(judged: VerifiedSample, task: Task) -> bool:
    return solves(judged.result.status, judged.result.metadata, task.has_checks)


def is_solved_leniently(judged: VerifiedSample) -> bool:
    """Whether an SQL query is correct, or differs from a correct one only in how it presents its result."""
    return judged.result.success or bool(judged.result.metadata.get("lenient"))


def solves(status: str, metadata: Mapping[str, Any], has_checks: bool) -> bool:
    """Whether a verdict solves its prompt: `passed`, or without tests `compiled` by a full build, not just a check."""
    built = status == COMPILED and not metadata.get("check_only")
    return status == PASSED or (built and not has_checks)


def compute_score(status: str, reward: float | None, metadata: Mapping[str, Any], has_checks: bool) -> float:
    """Return the score that all metrics use: a reward function's value, or else 1 if solved and 0 if not."""
    if status == SCORED and reward is not None:
        return reward
    return float(solves(status, metadata, has_checks))


def get_score(judged: VerifiedSample, task: Task) -> float:
    result = judged.result
    return compute_score(result.status, result.reward, result.metadata, task.has_checks)


def find_good(verified: Sequence[VerifiedSample], tasks: Mapping[str, Task]) -> set[str]:
    """Return the ids of the samples that solve their prompt, or whose reward is above their prompt's mean."""
    good_ids = set()
    for id_, group in group_by_prompt(select_decided(verified)).items():
        scores = [get_score(judged, tasks[id_]) for judged in group]
        # `statistics.mean` is exact. With a rounded mean, equal rewards could all lie above it.
        threshold = statistics.mean(scores) if get_kind(tasks[id_]).is_scored else 0.0
        good_ids |= {judged.sample.id for judged, score in zip(group, scores, strict=True) if score > threshold}
    return good_ids


def select_decided(verified: Sequence[VerifiedSample]) -> list[VerifiedSample]:
    """Leave out the samples whose status is `unknown` or `infra_error`, which count in no rate."""
    return [judged for judged in verified if judged.result.status not in UNDECIDED]


def hash_sample(seed: int, judged: VerifiedSample) -> str:
    """Return a sort key that gives a seeded random order."""
    return hashlib.sha256(f"{seed}\0{judged.sample.id}".encode()).hexdigest()


def drop_duplicates(verified: Sequence[VerifiedSample]) -> list[VerifiedSample]:
    """Keep, for each prompt, the first sample with each distinct program. Episodes also differ by their calls."""
    first_by_program: dict[tuple[str, str], VerifiedSample] = {}
    for judged in verified:
        sample = judged.sample
        content = repr(sample.episode.messages) if sample.episode else judged.result.code or sample.text
        first_by_program.setdefault((sample.prompt_id, content), judged)
    return list(first_by_program.values())


def group_by_prompt(verified: Sequence[VerifiedSample]) -> dict[str, list[VerifiedSample]]:
    groups: dict[str, list[VerifiedSample]] = defaultdict(list)
    for judged in verified:
        groups[judged.sample.prompt_id].append(judged)
    return groups


def sort_by_prompt(verified: Sequence[VerifiedSample]) -> list[VerifiedSample]:
    return sorted(verified, key=lambda judged: (judged.sample.prompt_id, judged.sample.index))


def collect_outcomes(
    verified: Sequence[VerifiedSample], tasks: Mapping[str, Task], groups: Mapping[str, Hashable]
) -> dict[str, Outcome]:
    """Return the outcome of each prompt that has a verdict. Its samples are correlated, so their mean is its score."""
    scores = {}
    for id_, samples in group_by_prompt(select_decided(verified)).items():
        scores[id_] = statistics.fmean(get_score(judged, tasks[id_]) for judged in samples)
    return make_outcomes(scores, groups)
