"""Finds the sections and public names that the kept tasks do not cover."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass

from haloforge.data.docs.names import PublicName
from haloforge.data.docs.reading import Section
from haloforge.data.generating.from_docs.checks import NOTHING_TO_ASK, list_used_words
from haloforge.data.generating.from_docs.questions import Subject
from haloforge.data.generating.from_docs.wishes import Wish
from haloforge.data.generating.store import Store


@dataclass(frozen=True, slots=True)
class Coverage:
    subject: Subject
    wishes: Mapping[str, Wish]
    """What has been asked for so far, by id. Other stored tasks do not count, so a resumed command sees the same."""
    store: Store

    def list_uncovered_sections(self) -> list[Section]:
        # A teacher is free to replace a partner, so only a wish's own section counts.
        covered = {wish.section for wish_id, wish in self.wishes.items() if wish_id in self.store.kept}
        return [section for section in self.subject.sections if section not in covered]

    def list_unused_names(self) -> list[PublicName]:
        """Code does not show whose `.add` it calls. So a word that several names share counts for the wished one."""
        words = set()
        wished = set()
        for wish_id, wish in self.wishes.items():
            if self.subject.names and wish_id in self.store.kept:
                used = list_used_words(self.store.kept[wish_id]["reference"])
                words |= used
                if wish.name and wish.name.word in used:
                    wished.add(wish.name)

        owners = Counter(name.word for name in self.subject.names)
        unambiguous = {word for word in words if owners[word] == 1}
        return [name for name in self.subject.names if name not in wished and name.word not in unambiguous]

    def find_declined(self) -> set[Section | PublicName | None]:
        """Return the sections and names of which the teacher has skipped every task."""
        skipped: set[Section | PublicName | None] = set()
        others: set[Section | PublicName | None] = set()
        for wish_id, wish in self.wishes.items():
            is_skipped = self.store.reasons.get(wish_id) == NOTHING_TO_ASK
            (skipped if is_skipped else others).update((wish.section, wish.name))
        return skipped - others

    def list_missing_wishes(self) -> list[Wish]:
        """Return a wish for each uncovered section and unused name that the teacher has not declined."""
        declined = self.find_declined()
        homes = {wish.name: wish.section for wish in self.wishes.values()}
        for_sections = [Wish(section) for section in self.list_uncovered_sections() if section not in declined]
        for_names = [Wish(homes.get(name), name) for name in self.list_unused_names() if name not in declined]
        return for_sections + for_names
