"""Filters and groups verified samples."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any

from haloforge.core.records import COMPILED, PASSED, Task, VerifiedSample


def is_solved(one: VerifiedSample, prompt: Task) -> bool:
    return solves(one.result.status, one.result.metadata, prompt.has_checks)


def is_solved_leniently(one: VerifiedSample) -> bool:
    """Whether a query is right, or right but for its presentation."""
    return one.result.success or bool(one.result.metadata.get("lenient"))


def solves(status: str, metadata: Mapping[str, Any], has_checks: bool) -> bool:
    """A prompt with tests is solved by `passed`; one without by `compiled`, where it was built and not only checked."""
    built = status == COMPILED and not metadata.get("check_only")
    return status == PASSED or (built and not has_checks)


def drop_duplicates(verified: Sequence[VerifiedSample]) -> list[VerifiedSample]:
    """Keep, for each prompt, the first sample with each distinct program."""
    first: dict[tuple[str, str], VerifiedSample] = {}
    for one in verified:
        first.setdefault((one.sample.prompt_id, one.result.code or one.sample.text), one)
    return list(first.values())


def group_by_prompt(verified: Sequence[VerifiedSample]) -> dict[str, list[VerifiedSample]]:
    groups: dict[str, list[VerifiedSample]] = defaultdict(list)
    for one in verified:
        groups[one.sample.prompt_id].append(one)
    return groups


def sort_by_prompt(verified: Sequence[VerifiedSample]) -> list[VerifiedSample]:
    return sorted(verified, key=lambda one: (one.sample.prompt_id, one.sample.index))
