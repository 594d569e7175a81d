"""Reads the cells of CSV files and workbooks. Which row has the headings is left to the caller."""

from __future__ import annotations

import csv
import io
import re
import zipfile
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text
from haloforge.core.texts import check_unpacked_size

Line = tuple[int, list[str]]
"""The number of a row's first line, and its cells."""
WORKBOOK_SUFFIXES = (".xlsx", ".xlsm", ".xls", ".ods")
MAX_CELL_CHARACTERS = 1 << 30
_HEAD_CHARACTERS = 1 << 16
"""How much of a file's beginning is searched for its header and its delimiter."""


def is_csv(path: Path) -> bool:
    return any(suffix.lower() in (".csv", ".tsv") for suffix in path.suffixes[-2:])


def read_csv_lines(text: str, delimiter: str, path: Path) -> Iterator[Line]:
    """Yield the non-empty rows. If the header has a space after each delimiter, such spaces are skipped in all rows."""
    first_lines = text[:_HEAD_CHARACTERS].split("\n")
    header = next((line for line in first_lines if delimiter in line), "").rstrip()
    is_spaced = 0 < header.count(delimiter) == header.count(f"{delimiter} ")
    reader = csv.reader(io.StringIO(text, newline=""), delimiter=delimiter, strict=True, skipinitialspace=is_spaced)

    line_number = 1
    try:
        for cells in reader:
            if any(map(str.strip, cells)):
                yield line_number, cells
            line_number = reader.line_num + 1
    except csv.Error as e:
        raise BadInput(f"{path}, line {line_number}: not CSV ({e})") from e


def detect_delimiter(text: str, path: Path, is_wanted: Callable[[str], bool] = lambda cell: False) -> tuple[str, int]:
    """Return the delimiter (tab, comma or semicolon), and the most common number of cells that it gives a row.

    Cells may contain commas and semicolons, so the delimiters are rated on the first rows. In order of priority: it
    splits off a cell that `is_wanted`; it is the tab of a `.tsv` file; it gives all rows the same width; it gives the
    most cells.
    """
    csv.field_size_limit(MAX_CELL_CHARACTERS)
    head = text[:_HEAD_CHARACTERS]

    ratings = {}
    for delimiter in "\t,;":
        rows = [row for row in csv.reader(io.StringIO(head, newline=""), delimiter=delimiter) if row][:20]
        widths = [*map(len, rows)]
        width = max(widths, key=widths.count, default=0)
        split_rows = [row for row in rows if any(row[1:])]
        has_wanted_cell = any(is_wanted(cell) for row in split_rows for cell in row)
        fits_suffix = width > 1 and delimiter == "\t" and ".tsv" in path.name.lower()
        is_rectangular = width > 1 and set(widths) == {width}
        last_column_is_empty = all(not row[-1].strip() for row in rows)  # a semicolon may just end an SQL query
        used_width = width - 1 if last_column_is_empty else width
        ratings[delimiter, width] = (has_wanted_cell, fits_suffix, is_rectangular, used_width)
    return max(ratings, key=ratings.__getitem__)


def read_workbook(path: Path) -> dict[str, list[Line]]:
    """Return the rows that are not empty, by the name of their sheet. A formula gives its stored value."""
    from python_calamine import CalamineError, CalamineWorkbook

    try:
        if zipfile.is_zipfile(path):
            with zipfile.ZipFile(path) as archive:
                check_unpacked_size(sum(part.file_size for part in archive.infolist()), "workbook", path)
        with CalamineWorkbook.from_path(path) as book:
            sheets = {
                name: book.get_sheet_by_name(name, load_merged_cells=False).to_python(skip_empty_area=False)
                for name in book.sheet_names
            }
    except (CalamineError, OSError, zipfile.BadZipFile) as e:
        raise BadInput(f"cannot read the workbook {path} ({e}); save it again, without a password, or as CSV") from e

    return {name: _list_sheet_lines(rows) for name, rows in sheets.items()}


def _list_sheet_lines(rows: Sequence[Sequence[object]]) -> list[Line]:
    lines = []
    for number, row in enumerate(rows, start=1):
        cells = [_format_cell(value) for value in row]
        if any(map(str.strip, cells)):
            lines.append((number, cells))
    return lines


def _format_cell(value: object) -> str:
    if isinstance(value, float) and value.is_integer():  # workbooks store 7 as 7.0
        return str(int(value))
    return str(value)


def parse_headings(line: Line, path: Path) -> list[str]:
    """Return the headings as names of fields. Raises BadInput if two are the same."""
    number, cells = line
    names = [re.sub(r"[\s-]+", "_", cell.strip().lower()) for cell in cells]
    for name in names:
        if name and names.count(name) > 1:
            raise BadInput(f"{path}, line {number}: the header names {quote_text(name)} twice")
    return names


def name_cells(line: Line, names: Sequence[str], path: Path) -> tuple[str, dict[str, str]]:
    """Return a row's place and its cells by name, without the empty ones. Raises BadInput if it has too many."""
    number, cells = line
    if any(map(str.strip, cells[len(names) :])):
        raise BadInput(
            f"{path}, line {number} has {len(cells)} cells, but the header has {len(names)}; put cells with "
            "delimiters in quotation marks"
        )
    row = {name: cell for name, cell in zip(names, cells, strict=False) if name and cell}
    return f"line {number}", row
