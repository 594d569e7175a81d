"""Handles rows that cannot be read or verified: lists them all in one error, or skips and counts them."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from dataclasses import dataclass, field

from haloforge.core.errors import BadInput

_log = logging.getLogger(__name__)

MAX_REFUSED_ROWS = 200
"""Unless bad rows are skipped, the search for them stops after this many."""
_MAX_LISTED_ROWS = 10
_FEW_ROWS = 20
"""No early notice is given with at most this many rows left, because the full list follows soon."""


@dataclass
class BadRows:
    """A command's policy for bad rows (refuse or skip), and the rows that it has skipped."""

    skip: bool = False
    hint: str = "--skip-bad leaves such rows out"
    reasons: dict[str, str] = field(default_factory=dict)
    """Maps each skipped row, named by its file and line or by its task's id, to the reason."""

    def is_enough(self, found: Mapping[str, str]) -> bool:
        """Whether the search for bad rows can stop, because enough were `found` and the command will fail anyway."""
        return not self.skip and len(found) >= MAX_REFUSED_ROWS

    def settle(self, found: Mapping[str, str]) -> None:
        """Skip these rows with a warning if `skip` is set. Otherwise raise BadInput with their names and the `hint`."""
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
            message = lines[0] if len(found) == 1 else "\n  ".join([f"{count} cannot be used:", *lines])
            raise BadInput(f"{message}\n{self.hint}")
        _log.warning("%s", "\n  ".join([f"left out {count}:", *lines]))
        self.reasons |= found

    def leave_out(self, found: Mapping[str, str]) -> None:
        """Leave these rows out with a warning, even if `skip` is off."""
        BadRows(skip=True, reasons=self.reasons).settle(found)

    def summarise(self) -> list[str]:
        """Return a line for the end of a command, if rows were left out."""
        return [f"rows that could not be read or verified: {len(self.reasons)}"] if self.reasons else []


class EarlyNotice:
    """Warns of the first bad row of a long check at once, because the full list may take minutes."""

    def __init__(self, rows: int) -> None:
        self._rows_left = rows
        self._has_warned = False

    def count(self, reason: str) -> bool:
        """Count a checked row, which is bad if there is a `reason`. Return whether the notice has been given."""
        self._rows_left -= 1
        if reason and self._rows_left > _FEW_ROWS and not self._has_warned:
            self._has_warned = True
            _log.warning("%s\nchecking the other %s rows, to name all that cannot be used", reason, self._rows_left)
        return self._has_warned
