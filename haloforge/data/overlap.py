"""Keeps training and evaluation data apart: splits by problem, and searches for leaks."""

from __future__ import annotations

import hashlib
import re
import sys
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence, Set
from dataclasses import dataclass

from haloforge.core.escapes import quote_text
from haloforge.core.progress import log_progress
from haloforge.data.likeness import group_near_duplicates, list_ngrams, normalise_text, squeeze_text

MIN_SHARED_WORDS = 10
"""How many consecutive words two texts must share to count as a leak."""
BOILERPLATE_SHARE = 0.1
"""A line or sentence is boilerplate, such as a schema, if this share of the texts has it."""
MIN_BOILERPLATE_TEXTS = 8
"""The minimum number of texts that must share a line or sentence for it to be boilerplate."""
_SENTENCE_END = re.compile(r"\n|(?<=[.:;?!])\s")
_TRAILING_SIGNATURE = re.compile(r"\n\n```python\ndef .*\n```\Z")
"""A function's signature after a question. MBPP's questions occur both with and without one."""


@dataclass(frozen=True, slots=True)
class Leak:
    """A text that overlaps with an evaluation text."""

    text_index: int
    reason: str
    measured_name: str
    """The name of the evaluation text."""


def group_problems(texts: Sequence[str]) -> list[int]:
    """Return a group number for each text. Texts that are alike apart from their boilerplate share one."""
    return group_near_duplicates(remove_boilerplate(texts))


def remove_boilerplate(texts: Sequence[str]) -> list[str]:
    """Return the texts without the lines and sentences that many of them have."""
    boilerplate = _find_boilerplate(texts)
    return [_remove_sentences(text, boilerplate) for text in log_progress(texts, "took boilerplate from", "texts")]


def _find_boilerplate(texts: Sequence[str]) -> set[str]:
    counts: Counter[str] = Counter()
    for text in log_progress(texts, "looked for boilerplate in", "texts"):
        counts.update({sentence.strip() for sentence in _SENTENCE_END.split(text)})

    threshold = max(MIN_BOILERPLATE_TEXTS, BOILERPLATE_SHARE * len(texts))
    return {sentence for sentence, count in counts.items() if count >= threshold}


def _remove_sentences(text: str, sentences: Set[str]) -> str:
    """Return the text without these lines and sentences, or all of it if it has no others."""
    if not sentences:
        return text
    kept = [sentence for sentence in _SENTENCE_END.split(text) if sentence.strip() not in sentences]
    return "\n".join(kept).strip() or text


def assign_groups(families: Sequence[str], shares: Sequence[float], seed: int = 0) -> list[int]:
    """Return the part number of each item, given its family. A family stays in one part.

    Args:
        shares: the share of each part; what is left belongs to part 0.
    """
    members: dict[str, list[int]] = defaultdict(list)
    for index, family in enumerate(families):
        members[family].append(index)
    shuffled = sorted(members, key=lambda family: hashlib.sha256(f"{seed}\0{family}".encode()).digest())

    # Each family goes to the first part with room for it. Part 0 takes those that fit nowhere else.
    part_of = [0] * len(families)
    room = [share * len(families) for share in shares]
    for family in shuffled:
        size = len(members[family])
        part = next((number for number in range(1, len(room)) if room[number] >= size), 0)
        room[part] -= size
        for index in members[family]:
            part_of[index] = part
    return part_of


class _EvaluationIndex:
    """An index of the evaluation texts, by their whole text and by their word n-grams."""

    def __init__(self) -> None:
        self._name_by_text: dict[str, str] = {}
        self._name_by_question: dict[str, str] = {}
        """Like `_name_by_text`, for texts that end with a signature, keyed without that signature."""
        self._squeezed: set[str] = set()
        """The keys of both without their spaces. Looking there first spares most texts the slower `normalise_text`."""
        self.names_by_ngram: dict[str, list[str]] = defaultdict(list)
        self.ngram_counts: dict[str, int] = {}
        """The number of n-grams in each text, by the text's name."""

    def add(self, name: str, text: str, ngrams: Sequence[str]) -> None:
        self._name_by_text.setdefault(normalise_text(text), name)
        self._squeezed.add(squeeze_text(text))
        if signature := _TRAILING_SIGNATURE.search(text):
            question = text[: signature.start()]
            self._name_by_question.setdefault(normalise_text(question), name)
            self._squeezed.add(squeeze_text(question))

        self.ngram_counts[name] = len(ngrams)
        for ngram in ngrams:
            self.names_by_ngram[ngram].append(name)

    def find_equal(self, text: str) -> str | None:
        """Return the name of an equal text. One of the two may have a signature that the other lacks."""
        signature = _TRAILING_SIGNATURE.search(text)
        if not signature and squeeze_text(text) not in self._squeezed:
            return None

        normalised = normalise_text(text)
        if normalised in self._name_by_text:
            return self._name_by_text[normalised]
        if normalised in self._name_by_question:
            return self._name_by_question[normalised]
        if signature:
            return self._name_by_text.get(normalise_text(text[: signature.start()]))
        return None


def find_leaks(
    texts: Sequence[str],
    measured: Iterable[tuple[str, str]],
    words: int = MIN_SHARED_WORDS,
    one_author: bool = False,
    skips_boilerplate: bool = True,
    are_distinct: Callable[[int, str], bool] | None = None,
) -> list[Leak]:
    """Find the texts that equal an evaluation text, or share an n-gram of `words` words with one.

    An n-gram that many evaluation texts have, such as a stock phrase of a contest site, is no evidence of a leak. Nor
    is one of which a half belongs to such a phrase.

    Args:
        measured: (name, text) of each evaluation text.
        one_author: both sets come from one source, whose tasks are worded alike. An n-gram that many of `texts` have is
            then no evidence either, and a leak must contain half of the evaluation text's remaining n-grams. Those that
            are half a stock phrase are kept, or so few would remain that one shared clause made a leak.
        skips_boilerplate: with `one_author`, first remove the lines and sentences that many of `texts` have.
        are_distinct: whether the text with this index and the evaluation text with this name are different problems,
            however many words they share.
    """
    boilerplate = _find_boilerplate(texts) if one_author and skips_boilerplate else set()

    def list_own_ngrams(text: str) -> frozenset[str]:
        return list_ngrams(_remove_sentences(text, boilerplate), words)

    index = _EvaluationIndex()
    for name, text in measured:
        full_length = [ngram for ngram in list_own_ngrams(text) if ngram.count(" ") >= words - 1]
        index.add(name, text, full_length)

    shared_ngrams = []
    for text in log_progress(texts, "looked for shared words in", "texts"):
        shared = index.names_by_ngram.keys() & list_own_ngrams(text)
        shared_ngrams.append(tuple(map(sys.intern, shared)))  # interned, since many texts may share one

    # Only a rare n-gram is evidence of a leak.
    max_measured = _compute_max_rare_count(len(index.ngram_counts))
    evidence = {ngram: names for ngram, names in index.names_by_ngram.items() if len(names) <= max_measured}
    if one_author:
        uses = Counter(ngram for ngrams in shared_ngrams for ngram in ngrams)
        max_uses = _compute_max_rare_count(len(texts))
        evidence = {ngram: names for ngram, names in evidence.items() if uses[ngram] <= max_uses}
    else:
        phrases = [ngram for ngram in index.names_by_ngram if ngram not in evidence]
        evidence = _drop_half_phrases(evidence, phrases, words)
    evidence_counts = Counter(name for names in evidence.values() for name in names)

    leaks = []
    for text_index, text in enumerate(log_progress(texts, "looked for leaks in", "texts")):
        equal_name = index.find_equal(text)
        if equal_name is not None:
            leaks.append(Leak(text_index, "the same text", equal_name))
            continue

        ngrams = sorted(ngram for ngram in shared_ngrams[text_index] if ngram in evidence)
        for name, count in Counter(name for ngram in ngrams for name in evidence[ngram]).most_common():
            needed = max(evidence_counts[name] / 2, min(3, index.ngram_counts[name])) if one_author else 1
            if count < needed:
                break
            if are_distinct and are_distinct(text_index, name):
                continue

            example = next(ngram for ngram in ngrams if name in evidence[ngram])
            leaks.append(Leak(text_index, f"{words} words in a row: {quote_text(example[:80])}", name))
            break
    return leaks


def _compute_max_rare_count(total: int) -> int:
    """Return how many of `total` texts may share an n-gram for it to still count as rare."""
    return max(2, total // 50)


def _drop_half_phrases(evidence: dict[str, list[str]], phrases: Iterable[str], words: int) -> dict[str, list[str]]:
    """Leave out the n-grams whose first or last half is part of one of the phrases."""
    half = (words + 1) // 2
    halves: set[tuple[str, ...]] = set()
    for phrase in phrases:
        phrase_words = tuple(phrase.split(" "))
        halves.update(phrase_words[start : start + half] for start in range(len(phrase_words) - half + 1))

    def is_half_a_phrase(ngram: str) -> bool:
        ngram_words = tuple(ngram.split(" "))
        return ngram_words[:half] in halves or ngram_words[-half:] in halves

    return {ngram: names for ngram, names in evidence.items() if not is_half_a_phrase(ngram)}
