"""Counts the rows, tests or places that are left out, by reason."""

from __future__ import annotations

import logging
from collections import Counter
from dataclasses import dataclass, field

log = logging.getLogger("haloforge")


@dataclass
class Reasons:
    counts: Counter[str] = field(default_factory=Counter)
    first: dict[str, str] = field(default_factory=dict)
    """The first example of each reason."""

    def add(self, reason: str, example: str) -> None:
        self.counts[reason] += 1
        self.first.setdefault(reason, " ".join(example.split())[:240])
        log.debug("%s left out: %s", example, reason)

    def describe(self) -> list[str]:
        """Return a line for each reason, the commonest first."""
        return [f"{count} {reason} (first: {self.first[reason]})" for reason, count in self.counts.most_common()]
