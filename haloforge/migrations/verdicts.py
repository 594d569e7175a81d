"""The output of `haloforge verify`, whose record is the file NAME.from.json beside it."""

from __future__ import annotations

from haloforge.migrations.format import Files, Record


def to_2(record: Record, _files: Files) -> None:
    """Up to 0.6.0, the record did not say which judge had made the verdicts. So that counts as changed."""
    record["made_from"] = {"judge": "unrecorded"}
