"""Chooses which tasks to ask for: every section and public name, alone and in combinations.

The choice depends only on the docs and the names, and a larger count only extends it. So a repeated command makes
the same requests, and finds their stored replies.
"""

from __future__ import annotations

import itertools
import random
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from haloforge.data.docs.names import PublicName, count_mentions
from haloforge.data.docs.reading import Section

DEFAULT_TASK_COUNT = 750
"""Docs that need more, to have each feature once alone and once combined, get more."""
CHARACTERS_PER_TASK = 400
"""A pass over the docs asks for one task for so much text."""
_NOTHING_TO_ASK = re.compile(
    r"(?i)(?:licen[cs]e|copyright|install(?:ation|ing)?|change ?log|changes|release notes|contribut(?:ing|ions|ors)"
    r"|code.of.conduct|authors?|credits|acknowledge?ments|(?:table of )?contents|name|bugs|see also)"
    r"(?:\.(?:md|rst|txt))?(?: \(part \d+\))?"
)
_UNDER_A_CHANGELOG = re.compile(r"(?i)(?:change ?log|release notes) > ")
_PASSAGE_START = re.compile(r"(?:\A|\n\n)(?:```.*\n)?\s*(?!```)(\S.{19,79})(?!\S)")
"""Matches the first words of a paragraph or of an example."""
_GOLDEN_RATIO = 0.618
"""Its multiples, modulo 1, are spread evenly however many are taken."""


@dataclass(frozen=True, slots=True)
class RequestSize:
    tasks: int
    characters: int
    """How much of the docs or schemas a request shows."""

    @property
    def is_for_small_teacher(self) -> bool:
        return self.tasks == 1


LARGE = RequestSize(tasks=10, characters=18_000)
SMALL = RequestSize(tasks=1, characters=5_000)
"""For a teacher whose context has 4096 tokens."""


def choose_request_size(backend: str) -> RequestSize:
    """Our own engine and, by default, Ollama give a teacher 4096 tokens."""
    return SMALL if backend in ("local", "ollama") else LARGE


@dataclass(frozen=True, slots=True)
class Wish:
    """One task to ask for. It has a section, a name, or both."""

    section: Section | None
    name: PublicName | None = None
    partner: Section | None = None
    """A second section, whose feature the task combines with the first."""
    passage: str = ""
    """The first words of the place in the section that the task is about."""

    @property
    def sections(self) -> list[Section]:
        return [section for section in (self.section, self.partner) if section]


@dataclass(frozen=True, slots=True)
class Batch:
    """The tasks of one request."""

    wishes: tuple[Wish, ...]
    pass_number: int
    """Counts the passes over the docs from 0. Each words its tasks differently."""


def has_features(section: Section) -> bool:
    """Whether a section may teach something, unlike a licence or a changelog."""
    if _UNDER_A_CHANGELOG.match(section.title):
        return False
    file_name = section.source.rpartition("/")[2]
    return not any(map(_NOTHING_TO_ASK.fullmatch, (section.title.rpartition(" > ")[2], file_name)))


def plan_batches(
    sections: Sequence[Section], names: Sequence[PublicName], size: RequestSize, count: int | None
) -> list[Batch]:
    """Plan `count` tasks, or the default number. Passes with single features and with combinations take turns."""
    wishes = _list_wishes(sections, names)
    documented = [wish for wish in wishes if wish.section]
    remaining = count or max(DEFAULT_TASK_COUNT, len(wishes) + len(documented))

    batches = []
    visits = Counter[Section]()
    for number in itertools.count():
        rng = random.Random(number)
        # What the docs never mention matters little to the library's users, so it is asked for only once.
        groups = list(group_wishes(documented if number else wishes, size))
        rng.shuffle(groups)  # a pass that the count cuts short is still spread over the docs
        for group in groups:
            group = tuple(_add_passage(wish, visits) for wish in group)
            if number % 2:
                group = _add_partners(group, sections, size, rng)
            batches.append(Batch(group[:remaining], number))
            remaining -= len(group)
            if remaining <= 0:
                return batches
    raise AssertionError


def _list_wishes(sections: Sequence[Section], names: Sequence[PublicName]) -> list[Wish]:
    """List the tasks of one pass. A name belongs to the section that mentions it most."""
    names_by_section: dict[Section | None, list[PublicName]] = {}
    for name in names:
        mentions = [count_mentions(name.word, section.text) for section in sections]
        home = sections[mentions.index(max(mentions))] if any(mentions) else None
        names_by_section.setdefault(home, []).append(name)

    wishes = []
    for section in sections:
        named = [Wish(section, name) for name in names_by_section.get(section, ())]
        share = 1 + len(section.text) // CHARACTERS_PER_TASK
        # Operators and options have no name, so even a section with many names gets open wishes.
        wishes += named + [Wish(section)] * max(share - len(named), (share + 1) // 2)
    return wishes + [Wish(None, name) for name in names_by_section.get(None, ())]


def group_wishes(wishes: Sequence[Wish], size: RequestSize) -> Iterator[tuple[Wish, ...]]:
    """Group neighbours into requests, so that their sections take at most half of a request's room."""
    group: list[Wish] = []
    for wish in wishes:
        if group and (len(group) == size.tasks or _measure([*group, wish]) > size.characters // 2):
            yield tuple(group)
            group = []
        group.append(wish)
    if group:
        yield tuple(group)


def _add_passage(wish: Wish, visits: Counter[Section]) -> Wish:
    """Point a wish without a name to the next place in its section. A teacher would pick the same feature each time."""
    if wish.name or not wish.section:
        return wish
    passages = _PASSAGE_START.findall(wish.section.text)
    if len(passages) < 3:
        return wish

    position = visits[wish.section] * _GOLDEN_RATIO % 1
    visits[wish.section] += 1
    return replace(wish, passage=passages[int(position * len(passages))].strip())


def _add_partners(
    group: tuple[Wish, ...], sections: Sequence[Section], size: RequestSize, rng: random.Random
) -> tuple[Wish, ...]:
    candidates = sections[1:] or sections  # the first is an introduction, with no feature of its own
    combined = list(group)
    for index, wish in enumerate(group):
        # Docs begin with the basics, which real code combines with everything. The power favours them.
        drawn = [candidates[int(len(candidates) * rng.random() ** 1.5)] for _ in range(4)]
        shown = [section for other in combined for section in other.sections]
        for partner in (*drawn, *reversed(shown)):
            candidate = replace(wish, partner=partner)
            fits = partner in shown or _measure([*combined, candidate]) <= size.characters * 0.9
            if partner != wish.section and fits:
                combined[index] = candidate
                break
    return tuple(combined)


def _measure(wishes: Sequence[Wish]) -> int:
    return sum(len(section.text) for section in {section for wish in wishes for section in wish.sections})
