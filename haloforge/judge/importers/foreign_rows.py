"""Reads rows as they were written, for commands that count, select or copy them, and writes such rows of tasks."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.core.files import format_json_line, replace_file
from haloforge.core.records import ImageFile, Task
from haloforge.judge.importers.columns import Columns, check_columns, map_columns, refuse_missing_columns
from haloforge.judge.importers.folders.layouts import has_tasks, read_folder
from haloforge.judge.importers.guesses.images import parse_images, rebase_paths
from haloforge.judge.importers.guesses.projects import hide_project_keys, rebase_project
from haloforge.judge.importers.guesses.sql import rebase_database
from haloforge.judge.importers.shapes import find_set_format, report_sets
from haloforge.judge.importers.shapes.image_questions import gather_images
from haloforge.judge.importers.sources.files import PlacedRow
from haloforge.judge.importers.sources.sources import find_base_folder, read_source_rows
from haloforge.judge.tasks.bad_rows import BadRows
from haloforge.judge.tasks.values import Row
from haloforge.judge.tasks.writing import format_prompt_row


def read_all_rows(path: Path, columns: Columns | None = None) -> list[Row]:
    """Return the rows of a source unchanged. Raises BadInput if there are none, or the mapping does not fit them."""
    check_columns(columns or {})
    rows = [row for _, row in read_placed_rows(path)]
    if not rows:
        raise BadInput(f"{path} has no rows")
    refuse_missing_columns(columns or {}, {name: None for row in rows for name in row}, path)
    report_sets(path, Counter(shape.name if shape else "" for shape in map(find_set_format, rows)))
    return rows


def read_joined_rows(paths: Sequence[Path], columns: Columns) -> list[Row]:
    """Return the rows of several sources, with their columns renamed, and their relative paths based on the first."""
    renamed = {field: column for field, column in columns.items() if column}
    base = find_base_folder(paths[0])
    joined: list[Row] = []
    for path in paths:
        rows = [map_columns(row, renamed) for row in read_all_rows(path, columns)]
        folder = find_base_folder(path)
        joined += rows if folder == base else [rebase_row(row, folder, base / path.name) for row in rows]
    return joined


def read_placed_rows(path: Path) -> Iterator[PlacedRow]:
    """Yield (place, row). A published folder may have tasks of an unsupported kind, so these are only warned of."""
    if not (path.is_dir() and has_tasks(path)):
        yield from read_source_rows(path, "input")
        return

    unreadable: dict[str, str] = {}
    yield from read_folder(path, unreadable.__setitem__)
    BadRows().leave_out(unreadable)


def rebase_row(row: Row, folder: Path, file: Path) -> Row:
    """Return the row with its relative paths, which begin in `folder`, as they would be in `file`."""
    rebased = rebase_paths(gather_images(row), folder, file)
    rebased = rebase_project(hide_project_keys(rebased, folder), folder, file)
    return rebase_database(rebased, folder, file)


def list_images(row: Row, folder: Path) -> tuple[ImageFile, ...]:
    return parse_images(gather_images(row), folder)


def write_prompts(path: str | Path, tasks: Iterable[Task]) -> None:
    """Write one row per task, atomically."""
    with replace_file(Path(path)) as file:
        for task in tasks:
            row = rebase_project(format_prompt_row(task), Path(), Path(path))
            row = rebase_database(row, Path(), Path(path))
            if not task.has_checks:
                row = row | {"tests_kind": "compile_only"}
            file.write(format_json_line(row))
