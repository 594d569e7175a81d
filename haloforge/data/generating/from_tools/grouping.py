"""Divides many functions into groups, each of which fits into a teacher's request and into a task's prompt."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Sequence

from haloforge.core.secrecy import split_name
from haloforge.data.generating.from_tools.questions import Function

MAX_GROUP_CHARACTERS = 12_000
"""About 3,000 tokens. A teacher may take more, but the model in training reads them before every request."""


def group_functions(functions: Sequence[Function], max_characters: int) -> list[list[int]]:
    """Return the indices of each group's functions. A function that is too large by itself is a group of one.

    Functions with similar names stay together, because a model must learn to tell just those apart.
    """
    room_per_group = min(max_characters, MAX_GROUP_CHARACTERS)
    sizes = [len(json.dumps(function, ensure_ascii=False)) for function in functions]
    words = [_list_words(function["name"]) for function in functions]
    frequency = Counter(word for own_words in words for word in own_words)

    groups = []
    remaining = list(range(len(functions)))
    while remaining:
        first, *others = remaining
        # A rare word such as "gist" says more than a common one such as "get".
        likeness = {index: sum(1 / frequency[word] for word in sorted(words[first] & words[index])) for index in others}

        group = [first]
        room = room_per_group - sizes[first]
        for index in sorted(others, key=likeness.__getitem__, reverse=True):
            if sizes[index] <= room:
                group.append(index)
                room -= sizes[index]

        groups.append(sorted(group))
        remaining = sorted(set(remaining) - set(group))
    return groups


def _list_words(name: str) -> set[str]:
    return {word.removesuffix("s") for word in split_name(name).split("_") if word}
