"""Rows of a file that cannot be read or verified: refused together by name, or left out and counted."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from dataclasses import dataclass, field

from haloforge.core.errors import BadInput

_log = logging.getLogger(__name__)

MAX_REFUSED_ROWS = 200
"""The search for bad rows ends at this many, if they will be refused anyway."""
_MAX_LISTED_ROWS = 10
_FEW_ROWS = 20
"""So many rows are checked before anybody waits for it."""


@dataclass
class BadRows:
    """What one command does with bad rows, and those that it has left out."""

    skip: bool = False
    hint: str = "--skip-bad leaves such rows out"
    reasons: dict[str, str] = field(default_factory=dict)
    """A row's file and line, or its task's id → why it was left out."""

    def is_enough(self, found: Mapping[str, str]) -> bool:
        """Whether the search for bad rows may end, because these will be refused."""
        return not self.skip and len(found) >= MAX_REFUSED_ROWS

    def settle(self, found: Mapping[str, str]) -> None:
        """Leave these rows out with a warning, or raise BadInput, which names them and the flag."""
        if not found:
            return

        lines = [f"{name}: {reason}" for name, reason in found.items()]
        for line in lines[_MAX_LISTED_ROWS:]:
            _log.debug("also %s", line)
        if len(lines) > _MAX_LISTED_ROWS:
            lines[_MAX_LISTED_ROWS:] = [f"and {len(lines) - _MAX_LISTED_ROWS} more (--debug lists them)"]

        if len(found) == 1:
            count = "1 row"
        elif self.is_enough(found):
            count = f"at least {len(found)} rows"
        else:
            count = f"{len(found)} rows"

        if not self.skip:
            named = lines[0] if len(found) == 1 else "\n  ".join([f"{count} cannot be used:", *lines])
            raise BadInput(f"{named}\n{self.hint}")
        _log.warning("%s", "\n  ".join([f"left out {count}:", *lines]))
        self.reasons |= found

    def leave_out(self, found: Mapping[str, str]) -> None:
        """Leave these rows out with a warning, even if `skip` is off."""
        BadRows(skip=True, reasons=self.reasons).settle(found)

    def summarise(self) -> list[str]:
        """Return a line for the end of a command, if rows were left out."""
        return [f"rows that could not be read or verified: {len(self.reasons)}"] if self.reasons else []


class EarlyNotice:
    """Names the first bad row of a long check at once. The list of all may take minutes."""

    def __init__(self, rows: int) -> None:
        self._rows_left = rows
        self._is_given = False

    def count(self, reason: str) -> bool:
        """Count a checked row, which is bad if there is a `reason`. Return whether the notice has been given."""
        self._rows_left -= 1
        if reason and self._rows_left > _FEW_ROWS and not self._is_given:
            self._is_given = True
            _log.warning("%s\nchecking the other %s rows, to name all that cannot be used", reason, self._rows_left)
        return self._is_given
