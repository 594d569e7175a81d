"""Joins BFCL's answers to its questions. They are in a file of the same name, in the folder possible_answer."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from haloforge.judge.importers.sources.files import PlacedRow, read_rows


def find_answers_file(file: Path) -> Path | None:
    answers_file = file.parent / "possible_answer" / file.name
    return answers_file if answers_file.is_file() else None


def add_answers(file: Path, rows: Iterator[PlacedRow]) -> Iterator[PlacedRow]:
    """Give each row its `ground_truth`. The rows of any other file stay as they are."""
    answers_file = find_answers_file(file)
    if answers_file is None:
        return rows

    answers = {str(row.get("id")): row for _, row in read_rows(answers_file, "answers")}
    return ((place, row | answers.get(str(row.get("id")), {})) for place, row in rows)
