"""Finds the questions and the queries in a spreadsheet.

Columns are identified by the user's mapping, by their headings, or else by their content. If that is ambiguous, an
error tells the user which heading to add.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text
from haloforge.core.texts import read_text
from haloforge.judge.importers.columns import Columns, check_columns, map_columns, refuse_missing_columns
from haloforge.judge.importers.guesses.fields import read_name
from haloforge.judge.importers.guesses.sql import QUERY_FIELDS
from haloforge.judge.importers.sources import sheets
from haloforge.judge.importers.sources.files import PlacedRow
from haloforge.judge.importers.sources.sources import read_source_rows
from haloforge.judge.kinds.sql.prompting import add_hint
from haloforge.judge.kinds.sql.text import mask
from haloforge.judge.tasks.values import Row

log = logging.getLogger("haloforge")

_QUERY = re.compile(r"[\s(]*(?:select\b|with\b[^(]*\().*\bfrom\b", re.I | re.S)
"""Matches a SELECT or WITH query that has a FROM."""
_QUESTION_HEADINGS = ("prompt", "question", "text", "sql_prompt", "questions", "user_question")
_HINT_HEADING = re.compile(r"(?:\w+_)?(?:hint|evidence|instruction|knowledge)s?(?:[_\d].*)?")
_REFERENCE_HEADING = re.compile(r"(?:\w+_)?(?:gold|ref|expected|correct|truth).*|sql|query|sql_query")
_ALTERNATIVE_HEADING = re.compile(r"(?:\w+_)?(?:alt(?:ernat\w+)?|also|other_references)(?:[_\d].*)?")
_ID_HEADINGS = ("id", "task_id", "question_id")
_TASK_FIELDS = {"category", "difficulty", "compare", "expected_rows", "time_limit_s", "memory_mb", "db_id"}


@dataclass(frozen=True)
class _Roles:
    question: str
    references: list[str]
    """The reference comes first, then other accepted queries."""
    hints: list[str]

    def make_task_row(self, row: Row) -> Row:
        question = row.get(self.question)
        if isinstance(question, str):
            question = question.strip()
            hints = [str(row.get(name) or "").strip() for name in self.hints]
            question = add_hint(question, *hints) if question else ""

        queries: list[object] = []
        for name in self.references:
            cell = row.get(name)
            queries += cell if isinstance(cell, list) else [cell]

        used = (self.question, *self.references, *self.hints, *QUERY_FIELDS)
        other_fields = {name: value for name, value in row.items() if name not in used}
        return {**other_fields, "prompt": question, "reference": [query for query in queries if query]}


def import_spreadsheet(file: Path, tables: Collection[str], columns: Columns) -> list[PlacedRow]:
    """Return the sheet's rows with `prompt` and `reference`. `tables` are those of its database. Raises BadInput."""
    check_columns(columns)
    rows = _read_sheet(file)
    headings = {name: None for _, row in rows for name in row}
    columns = {field: name if name in headings else _tidy_heading(name, file) for field, name in columns.items()}
    refuse_missing_columns(columns, headings, file)

    rows = [(place, map_columns(row, columns)) for place, row in rows]
    if any(_has_benchmark_fields(row) for _, row in rows):
        return rows
    roles = _find_columns([row for _, row in rows], tables, file, columns)
    return [(place, roles.make_task_row(row)) for place, row in rows]


def _tidy_heading(name: str, file: Path) -> str:
    return name and sheets.parse_headings((1, [name]), file)[0]


def read_sheet_id(row: Row) -> str | None:
    return read_name(row, *_ID_HEADINGS)


def _has_benchmark_fields(row: Row) -> bool:
    """Return whether the row is in the form of Spider or BIRD, which `parse_prompt` reads as it is."""
    return "db_id" in row and "question" in row and ("query" in row or "SQL" in row)


def _is_sentence(cell: str) -> bool:
    return " " in cell or "?" in cell or not cell.isascii()


def _is_query(cell: object) -> bool:
    if isinstance(cell, list) and cell:
        cell = cell[0]
    if not isinstance(cell, str):
        return False
    unfenced = re.sub(r"^\s*```\w*", "", cell)
    return bool(_QUERY.match(mask(unfenced)))


def _read_sheet(file: Path) -> list[PlacedRow]:
    """Read the rows by their headings. A column without one is called "column 2"."""
    if file.is_file() and file.suffix.lower() in sheets.WORKBOOK_SUFFIXES:
        lines = _read_sheet_with_queries(file)
    elif file.is_file() and sheets.is_csv(file):
        text = read_text(file, "questions")
        delimiter = sheets.detect_delimiter(text, file, _is_query)[0]
        lines = list(sheets.read_csv_lines(text, delimiter, file))
    else:
        return list(read_source_rows(file, "questions"))
    if not lines:
        return []

    header = _find_header([cells for _, cells in lines])
    if header is None:
        _, last_cells = lines[-1]
        headings = [""] * len(last_cells)
        body = lines
    else:
        headings = sheets.parse_headings(lines[header], file)
        body = lines[header + 1 :]
    names = [heading or f"column {number}" for number, heading in enumerate(headings, start=1)]

    rows = []
    for number, cells in body:
        tidied = [cell.strip().replace("\r\n", "\n") for cell in cells]
        rows.append(sheets.name_cells((number, tidied), names, file))
    return rows


def _read_sheet_with_queries(file: Path) -> list[tuple[int, list[str]]]:
    """Return the numbered lines of the workbook's first sheet that has a query, or else of its first sheet."""
    book = sheets.read_workbook(file)
    titles = [title for title, lines in book.items() if any(_has_query(cells) for _, cells in lines)]
    if not titles:
        return next(iter(book.values()), [])

    first, *others = titles
    if others:
        log.warning("%s: only the sheet %r is read, and not %s", file, first, _join(others))
    return book[first]


def _has_query(cells: Sequence[str]) -> bool:
    return any(_is_query(cell) for cell in cells)


def _find_header(rows: Sequence[Sequence[str]]) -> int | None:
    """Return the index of the row above the first query that looks most like a header; None if none does."""
    first_query = next((index for index, cells in enumerate(rows) if _has_query(cells)), 1)
    ratings = [_rate_header(cells) for cells in rows[:first_query]]
    return ratings.index(max(ratings)) if any(ratings) else None


def _rate_header(cells: Sequence[str]) -> int:
    """Rate how much a row above the first query looks like the header. A title or a question gets 0."""
    filled = [cell.strip().lower() for cell in cells if cell.strip()]
    known = sum(cell in (*_QUESTION_HEADINGS, *QUERY_FIELDS) for cell in filled)
    is_question = not known and any(cell.endswith("?") and " " in cell for cell in filled)
    if len(filled) < 2 or is_question:
        return 0
    return 100 * known + len(filled)


_FilledCells = dict[str, list[object]]
"""A column's name → its cells that are not empty."""


def _find_columns(rows: Sequence[Row], tables: Iterable[str], file: Path, mapped: Columns) -> _Roles:
    cells: _FilledCells = {}
    for row in rows:
        for name, cell in row.items():
            column = cells.setdefault(name, [])
            if cell:
                column.append(cell)

    # Go by the headings first.
    questions = ["prompt"] if mapped.get("prompt") else _find_headed_questions(cells)
    assigned = {*questions, *_ID_HEADINGS, *_TASK_FIELDS}
    unassigned = [name for name in cells if cells[name] and name not in assigned]
    hints = [name for name in unassigned if _HINT_HEADING.fullmatch(name)]

    queries = [name for name in unassigned if name not in hints and _holds_queries(cells[name])]
    if not questions and queries == unassigned:  # a question may begin with "Select"
        queries = _narrow(queries, cells, lambda cell: any(table.lower() in cell.lower() for table in tables))
    if not queries:
        queries = [name for name in QUERY_FIELDS if name in unassigned][:1]
    if not queries and "expected_rows" not in cells:
        raise BadInput(f"{file} has no column of queries; expected rows with a question and its SELECT statement")
    if mapped.get("reference"):
        queries = ["reference", *filter(_ALTERNATIVE_HEADING.fullmatch, queries)]
    references = _choose_references(queries, file)
    unassigned = [name for name in unassigned if name not in queries]

    if not questions:
        questions = _guess_questions(unassigned, hints, cells)
    if len(questions) != 1:
        problem = f"{_join(questions)} could each hold" if questions else "no column seems to hold"
        raise BadInput(f"{file}: {problem} the questions; give theirs the heading 'question'")
    hints = [name for name in hints if name not in questions]

    roles = {"questions": questions, "queries": references, "hints": hints}
    sources = [f"{role} from {_join(names)}" for role, names in roles.items() if names]
    log.info("%s: %s", file, ", ".join(sources))
    unused = [name for name in unassigned if name not in (*questions, *hints)]
    if unused:
        log.warning("%s: the model does not see %s; it would under the heading 'hint'", file, _join(unused))
    return _Roles(questions[0], references, hints)


def _holds_queries(column: Sequence[object]) -> bool:
    """Whether at least a third of the cells look like a query."""
    return 3 * sum(map(_is_query, column)) >= len(column)


def _find_headed_questions(cells: _FilledCells) -> list[str]:
    """List the best column whose heading says that it holds the questions, if there is one."""
    headed = []
    for heading in _QUESTION_HEADINGS:
        headed += [name for name in cells if name in (heading, f"{heading}_text") and cells[name]]

    def is_constant(name: str) -> bool:
        return len({str(cell) for cell in cells[name]}) == 1

    # Prefer a column of sentences, unlike ids, and with varying texts, unlike a shared instruction.
    return sorted(_narrow(headed, cells, _is_sentence), key=is_constant)[:1]


def _guess_questions(unassigned: list[str], hints: list[str], cells: _FilledCells) -> list[str]:
    """List the columns whose cells read most like questions."""
    candidates = [name for name in unassigned if name not in hints]
    if not candidates and "instruction" in hints:
        candidates = ["instruction"]
    candidates = _narrow(candidates, cells, _is_sentence)
    return _narrow(candidates, cells, lambda cell: cell.endswith(("?", "？")))


def _narrow(names: list[str], cells: _FilledCells, test: Callable[[str], bool]) -> list[str]:
    """Keep the columns in which at least half of the cells pass the test. If there are none, keep all."""
    kept = []
    for name in names:
        passing = sum(test(str(cell)) for cell in cells[name])
        if 2 * passing >= len(cells[name]):
            kept.append(name)
    return kept or names


def _choose_references(queries: Sequence[str], file: Path) -> list[str]:
    """Return the column of the reference, and then those of other accepted queries. Raises BadInput if unclear."""
    alternatives = [name for name in queries if _ALTERNATIVE_HEADING.fullmatch(name)]
    candidates = [name for name in queries if name not in alternatives]
    if len(candidates) < 2:
        return [*candidates, *alternatives]

    headed_as_reference = [name for name in candidates if _REFERENCE_HEADING.fullmatch(name)]
    if "reference" in candidates:
        headed_as_reference = ["reference"]

    problem = f"{file}: {_join(candidates)} could each be the reference"
    remedy = "give the right one the heading 'reference', and any other that is accepted 'alternative'"
    if len(headed_as_reference) != 1:
        raise BadInput(f"{problem}; {remedy}")
    log.warning("%s, and only %r is taken; to change that, %s", problem, headed_as_reference[0], remedy)
    return [*headed_as_reference, *alternatives]


def _join(names: Iterable[str]) -> str:
    return " and ".join(map(quote_text, names))
