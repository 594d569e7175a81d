"""The rows of NAME.rejected.jsonl, which keeps those replies of a teacher that were of no use.

Rows of several releases can follow each other, so each row has its own number.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from pathlib import Path

from haloforge.migrations.format import Files, Record

log = logging.getLogger("haloforge")


def rejection_to_2(row: Record, _files: Files) -> None:
    """At first a failure had no `hint`: the teacher was shown the whole verdict before its second try."""
    if "failure" in row and "hint" not in row:
        row |= {"hint": "", "showed_verdict": True}


def warn_of_told_answers(answers: Sequence[Record], rejections: Sequence[Record], file: Path) -> None:
    """Warn of the answers that the teacher gave after it had seen a verdict. Later ones have the key `tries`."""
    told = {row["id"] for row in rejections if row.get("showed_verdict")}
    suspect_ids = [row["id"] for row in answers if row["id"] in told and "tries" not in row]
    if suspect_ids:
        log.warning(
            "%d rows of %s (first: %s) are second tries that an earlier version may have told the expected value: "
            "check them, or delete them to ask again",
            len(suspect_ids),
            file,
            suspect_ids[0],
        )
