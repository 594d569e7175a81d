"""Records which field of a row became what, while the importers decide it, and reports that for whole files."""

from __future__ import annotations

import logging
from collections import Counter, defaultdict
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from haloforge.core.escapes import quote_text

_log = logging.getLogger(__name__)

UNREAD = ""
_MAX_LISTED_FIELDS = 30


class FieldRecord:
    """What became of the fields of one row. A field that no importer notes is unread."""

    def __init__(self) -> None:
        self.became: dict[str, str] = {}
        self.unread_inside: dict[str, None] = {}
        """The unread keys of the row's test cases, in order, such as `tests.explanation`."""
        self._replaced: set[str] = set()

    def note(self, became: str, *names: str) -> None:
        """Note that these fields are used as `became`. The first note of a field counts."""
        for name in names:
            if name not in self._replaced:
                self.became.setdefault(name, became)

    def keep(self, *names: str) -> None:
        """Note that these fields are used under their own names."""
        for name in names:
            self.note(name, name)

    def move(self, target: str, *names: str) -> None:
        """Note that the field `target` is made from these fields, and so replaces what the row had under that name."""
        self.note(target, *names)
        self._replaced.add(target)


class FieldReport:
    """Counts, for each file, the rows in which a field was used in a certain way."""

    def __init__(self) -> None:
        self._rows: dict[str, Counter[tuple[tuple[str, str], ...]]] = defaultdict(Counter)

    def add(self, path: str | Path, row: Mapping[str, Any], record: FieldRecord) -> None:
        """Count a row as it was written. An empty field says nothing, so it is left out."""
        uses = [(name, record.became.get(name, UNREAD)) for name, value in row.items() if value not in (None, "", [])]
        uses += [(name, UNREAD) for name in record.unread_inside]
        self._rows[str(path)][tuple(uses)] += 1

    def lines(self) -> list[str]:
        """Return a line for each file with the fields that were used, and another if some were not."""
        lines = []
        for path in self._rows:
            used, unread = self._describe(path)
            lines.append(f"fields of {path}: {used}")
            if unread:
                lines.append(f"unread in {path}: {unread}")
        return lines

    def log_unread(self) -> None:
        for path in self._rows:
            if unread := self._describe(path)[1]:
                _log.info("unread in %s: %s", path, unread)

    def _describe(self, path: str) -> tuple[str, str]:
        counts: Counter[tuple[str, str]] = Counter()
        for uses, rows in self._rows[path].items():
            counts.update(dict.fromkeys(uses, rows))

        total = self._rows[path].total()
        used: list[str] = []
        unread: list[str] = []
        for (name, became), rows in counts.items():
            text = name if str(name).replace(".", "_").isidentifier() else quote_text(name)
            if became not in (name, UNREAD):
                text += f" → {became}"
            if rows < total:
                text += f" ({rows} of {total} rows)"
            (used if became else unread).append(text)
        return _join(used), _join(unread)


def _join(texts: list[str]) -> str:
    more = len(texts) - _MAX_LISTED_FIELDS
    return ", ".join(texts[:_MAX_LISTED_FIELDS]) + (f" and {more} more" if more > 0 else "")
