"""Reads and writes the `place` of a task mined from a project: where the answer goes, and where the project is."""

from __future__ import annotations

import os
from dataclasses import asdict
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.core.records import Place
from haloforge.judge.importers.sources.files import Row, parse_structure, shorten


def parse_place(row: Row, folder: Path) -> Place | None:
    """Parse the `place` of a project's task. `folder` is the folder of the row's file. Raises BadInput."""
    if row.get("tests_kind") != "project":
        return None

    raw_value = row.get("place")
    value = parse_structure(raw_value)
    try:
        body_start, body_end = map(int, value["body"])
        start, end = map(int, value["lines"])
        first = int(value["first"])
        if 0 < first < body_start <= start <= end <= body_end:
            return Place(
                project=os.path.abspath(folder / value["project"]),
                path=str(value["path"]),
                function=str(value["function"]),
                first=first,
                body=(body_start, body_end),
                lines=(start, end),
                prefill=str(value.get("prefill") or ""),
            )
    except (KeyError, TypeError, ValueError):
        pass
    raise BadInput(f"place is {shorten(raw_value)}; tests_kind project needs it as haloforge data mine wrote it")


def format_place(place: Place) -> Row:
    return asdict(place) | {"body": list(place.body), "lines": list(place.lines)}


def rebase_project(row: Row, folder: Path, file: Path) -> Row:
    """Return the row with its project's path relative to the folder of `file` instead of `folder`."""
    if not (place := parse_place(row, folder)):
        return row
    return {**row, "place": format_place(place) | {"project": os.path.relpath(place.project, file.parent)}}
