"""Keeps training and evaluation data apart: splits by problem, and searches for leaks."""

from __future__ import annotations

import hashlib
import re
import sys
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence, Set
from dataclasses import dataclass

from haloforge.data.likeness import group_alike, list_word_runs, normalise_text

MIN_SHARED_WORDS = 10
"""How many consecutive words two texts must share to count as a leak."""
BOILERPLATE_SHARE, MIN_BOILERPLATE_TEXTS = 0.1, 8
"""A line or sentence is boilerplate, such as a schema, if this share of the texts has it, and at least so many."""
_SENTENCE_END = re.compile(r"\n|(?<=[.:;?!])\s")
_HEAD = re.compile(r"\n\n```python\ndef .*\n```\Z")
"""A function's signature after a question. MBPP's questions occur both with and without one."""


@dataclass(frozen=True, slots=True)
class Leak:
    """A text that overlaps with an evaluation text."""

    text_index: int
    reason: str
    measured_name: str
    """The name of the evaluation text."""


def assign_parts(texts: Sequence[str], shares: Sequence[float], seed: int = 0) -> list[int]:
    """Return the part number of each text. Near-duplicates go into the same part.

    Args:
        shares: the share of each part, together at most 1; what is left belongs to part 0.
    """
    numbers = group_alike(texts)
    if 2 * max(Counter(numbers).values(), default=0) > len(texts):  # they may be alike only in their boilerplate
        numbers = group_problems(texts)
    first: dict[int, str] = {}
    families = [first.setdefault(number, text) for text, number in zip(texts, numbers, strict=True)]
    return assign_groups(families, shares, seed)


def group_problems(texts: Sequence[str]) -> list[int]:
    """Return a group number for each text. Texts that are alike apart from their boilerplate share one."""
    boilerplate = _find_boilerplate(texts)
    return group_alike([_remove_sentences(text, boilerplate) for text in texts])


def _find_boilerplate(texts: Sequence[str]) -> set[str]:
    counts = Counter(part for text in texts for part in {*map(str.strip, _SENTENCE_END.split(text))})
    least = max(MIN_BOILERPLATE_TEXTS, BOILERPLATE_SHARE * len(texts))
    return {part for part, count in counts.items() if count >= least}


def _remove_sentences(text: str, sentences: Set[str]) -> str:
    """Return the text without these lines and sentences, or all of it if it has no others."""
    if not sentences:
        return text
    return "\n".join(part for part in _SENTENCE_END.split(text) if part.strip() not in sentences).strip() or text


def assign_groups(families: Sequence[str], shares: Sequence[float], seed: int = 0) -> list[int]:
    """Return the part number of each item, given its family. A family stays in one part."""
    groups: dict[str, list[int]] = defaultdict(list)
    for at, family in enumerate(families):
        groups[family].append(at)
    order = sorted(groups, key=lambda name: hashlib.sha256(f"{seed}\0{name}".encode()).digest())
    part_of = [0] * len(families)
    room = [share * len(families) for share in shares]
    for group in (groups[name] for name in order):
        fitting = next((part for part in range(1, len(room)) if room[part] >= len(group)), 0)
        room[fitting] -= len(group)
        for at in group:
            part_of[at] = fitting
    return part_of


def find_leaks(
    texts: Sequence[str],
    measured: Iterable[tuple[str, str]],
    words: int = MIN_SHARED_WORDS,
    one_author: bool = False,
    skips_boilerplate: bool = True,
) -> list[Leak]:
    """Find the texts that equal a measured one, or share a run of `words` words with it.

    A run that many measured texts have, such as a phrase of every problem of a site, says nothing; nor does a run that
    is half such a phrase.

    Args:
        measured: (name, text) of each.
        one_author: both come from one source, whose tasks are worded alike. Then a run that many of `texts` have says
            nothing either, and half of what is left of the measured text must be in the other one. Runs that are half
            a phrase count there, or so little would be left that one shared clause made a leak.
        skips_boilerplate: with `one_author`, no run reaches into a line or sentence that many of `texts` have.
    """
    boilerplate = _find_boilerplate(texts) if one_author and skips_boilerplate else set()

    def list_runs(text: str) -> frozenset[str]:
        return list_word_runs(_remove_sentences(text, boilerplate), words)

    exact: dict[str, str] = {}
    headless: dict[str, str] = {}
    known: dict[str, list[str]] = defaultdict(list)
    length: dict[str, int] = {}
    for name, text in measured:
        exact.setdefault(normalise_text(text), name)
        if head := _HEAD.search(text):
            headless.setdefault(normalise_text(text[: head.start()]), name)
        found_here = [run for run in list_runs(text) if run.count(" ") >= words - 1]
        length[name] = len(found_here)
        for run in found_here:
            known[run].append(name)
    common = max(2, len(length) // 50)
    in_common = [tuple(sys.intern(run) for run in list_runs(text) if run in known) for text in texts]
    own = Counter(run for runs in in_common for run in runs) if one_author else Counter()
    often = max(2, len(texts) // 50)
    half = (words + 1) // 2
    phrases = [run.split(" ") for run, names in known.items() if len(names) > common]
    halves = {tuple(phrase[at : at + half]) for phrase in phrases for at in range(len(phrase) - half + 1)}

    def is_mostly_a_phrase(run: str) -> bool:
        parts = tuple(run.split(" "))
        return parts[:half] in halves or parts[-half:] in halves

    rare = {run: names for run, names in known.items() if len(names) <= common and own[run] <= often}
    left = Counter(name for names in rare.values() for name in names)
    telling = rare if one_author else {run: names for run, names in rare.items() if not is_mostly_a_phrase(run)}
    found = []
    for at, text in enumerate(texts):
        plain = normalise_text(text)
        other = exact.get(plain, headless.get(plain))
        if other is None and (head := _HEAD.search(text)):
            other = exact.get(normalise_text(text[: head.start()]))
        if other is not None:
            found.append(Leak(at, "the same text", other))
            continue
        shared = sorted(run for run in in_common[at] if run in telling)
        counts = Counter(name for run in shared for name in telling[run])
        for name, count in counts.most_common(1):
            if not one_author or count >= max(left[name] / 2, min(3, length[name])):
                run = next(run for run in shared if name in telling[run])
                found.append(Leak(at, f"{words} words in a row: {run[:80]!r}", name))
    return found
