"""Imports the rows of tasks that were mined from a project."""

from __future__ import annotations

import os
import stat
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.judge.importers.sources.files import parse_structure
from haloforge.judge.kinds.project.keys import StandIns, read_stand_ins
from haloforge.judge.tasks.values import Row, shorten
from haloforge.migrations.mining import has_project_in_row

_SHOWN_FIELDS = ("prompt", "reference", "completion", "files")


def import_place(row: Row, folder: Path) -> Row | None:
    """Return the `place` of a project's task, whose path begins in `folder`; None for other rows. Raises BadInput."""
    if row.get("tests_kind") != "project":
        return None

    value = parse_structure(row.get("place"))
    try:
        body_start, body_end = map(int, value["body"])
        start, end = map(int, value["lines"])
        first = int(value["first"])
        if 0 < first < body_start <= start <= end <= body_end:
            return {
                "project": os.path.abspath(folder / value["project"]),
                "path": str(value["path"]),
                "function": str(value["function"]),
                "first": first,
                "body": [body_start, body_end],
                "lines": [start, end],
                "prefill": str(value.get("prefill") or ""),
            }
    except (KeyError, TypeError, ValueError):
        pass
    raise BadInput(f"place is {shorten(row.get('place'))}; tests_kind project needs it as haloforge data mine wrote it")


def rebase_project(row: Row, folder: Path, file: Path) -> Row:
    """Return the row with its project's path relative to the folder of `file` instead of `folder`."""
    if not (place := import_place(row, folder)):
        return row
    return {**row, "place": place | {"project": os.path.relpath(place["project"], file.parent)}}


def hide_project_keys(row: Row, folder: Path) -> Row:
    """Return a row with stand-ins for the keys that its project still has. Others are unchanged."""
    place = import_place(row, folder)
    if place is None and not has_project_in_row(row):
        return row

    stand_ins = read_stand_ins(place["project"]) if place else None
    if stand_ins is None:  # then only the row itself tells what its keys are
        texts = {"prompt": row.get("prompt"), "reference": row.get("reference")} | dict(row.get("files") or {})
        stand_ins = StandIns({name: (stat.S_IFREG, str(text).encode(errors="replace")) for name, text in texts.items()})
    if not stand_ins.by_key:
        return row

    shown = stand_ins.replace({name: row[name] for name in _SHOWN_FIELDS if name in row})
    if isinstance(shown.get("prompt"), str):
        shown["prompt"] = stand_ins.drop_fragments(shown["prompt"])
    if place:
        shown["place"] = parse_structure(row["place"]) | {"prefill": stand_ins.replace(place["prefill"])}
    return {**row, **shown}
