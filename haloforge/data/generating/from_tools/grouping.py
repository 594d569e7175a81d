"""Divides many functions into groups, each of which fits into a teacher's request and into a task's prompt."""

from __future__ import annotations

import json
from collections.abc import Sequence

from haloforge.core.secrecy import split_name
from haloforge.data.generating.from_tools.questions import Function

MAX_GROUP_CHARACTERS = 12_000
"""About 3,000 tokens. A teacher may take more, but the model in training reads them before every request."""
_COMMON_VERBS = {"get", "list", "search", "read", "write", "create", "add", "update", "set", "delete", "remove"}


def group_functions(functions: Sequence[Function], max_characters: int) -> list[list[int]]:
    """Return the indices of each group's functions. A function that is too large by itself is a group of one.

    Functions with similar names stay together, because a model must learn to tell just those apart.
    """
    room_per_group = min(max_characters, MAX_GROUP_CHARACTERS)
    sizes = [len(json.dumps(function, ensure_ascii=False)) for function in functions]
    subjects = [_list_subject_words(function["name"]) for function in functions]

    groups = []
    remaining = list(range(len(functions)))
    while remaining:
        group = []
        room = room_per_group
        likeness = dict.fromkeys(remaining, 0.0)  # of each candidate, to the nearest member
        while likeness:
            member = max(likeness, key=likeness.__getitem__)
            group.append(member)
            remaining.remove(member)
            room -= sizes[member]
            likeness = {
                index: max(best, _rate_likeness(subjects[index], subjects[member]))
                for index, best in likeness.items()
                if index != member and sizes[index] <= room
            }
        groups.append(sorted(group))
    return groups


def _list_subject_words(name: str) -> set[str]:
    return {word.removesuffix("s") for word in split_name(name).split("_") if word} - _COMMON_VERBS


def _rate_likeness(first: set[str], second: set[str]) -> float:
    return len(first & second) / max(1, len(first | second))
