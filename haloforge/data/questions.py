"""Turns a spreadsheet of questions and queries into SQL tasks, for the option `--database`.

Columns are found by their headings, or else by what they hold. Where that leaves a choice, the user is asked.
"""

from __future__ import annotations

import logging
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.core.records import Task
from haloforge.core.texts import read_any_text
from haloforge.judge.languages.sql.databases import store_database
from haloforge.judge.languages.sql.prompting import add_hint, choose_tables
from haloforge.judge.languages.sql.rows import KIND, QUERY_FIELDS
from haloforge.judge.languages.sql.text import mask
from haloforge.judge.languages.sql.verifier import SqlVerifier
from haloforge.judge.tasks import sheets
from haloforge.judge.tasks.fields import read_name
from haloforge.judge.tasks.files import PlacedRow, Row, read_rows
from haloforge.judge.tasks.prompts import parse_prompt
from haloforge.judge.verifiers.base import format_reasons

log = logging.getLogger("haloforge")

_QUERY = re.compile(r"[\s(]*(?:select\b|with\b[^(]*\().*\bfrom\b", re.I | re.S)
_QUESTION_HEADINGS = ("prompt", "question", "text", "sql_prompt", "questions", "user_question")
_HINT_HEADING = re.compile(r"(?:\w+_)?(?:hint|evidence|instruction|knowledge)s?(?:[_\d].*)?")
_REFERENCE_HEADING = re.compile(r"(?:\w+_)?(?:gold|ref|expected|correct|truth).*|sql|query|sql_query")
_ALTERNATIVE_HEADING = re.compile(r"(?:\w+_)?(?:alt(?:ernat\w+)?|also|other_references)(?:[_\d].*)?")
_ID_HEADINGS = ("id", "task_id", "question_id")
_TASK_FIELDS = {"category", "difficulty", "compare", "expected_rows", "time_limit_s", "memory_mb", "db_id"}


@dataclass(frozen=True)
class ShownDatabase:
    """A database, and what prompts show of it."""

    path: Path
    tables: tuple[str, ...] = ()
    """Empty: all tables."""
    values: bool = True


@dataclass(frozen=True)
class _Columns:
    question: str
    references: list[str]
    """The reference comes first, then other accepted queries."""
    hints: list[str]

    def make_task_row(self, row: Row) -> Row:
        question = row.get(self.question)
        hints = [str(row.get(name) or "").strip() for name in self.hints]
        cells = [row.get(name) for name in self.references]
        queries = [one for cell in cells for one in (cell if isinstance(cell, list) else [cell]) if one]
        used = (self.question, *self.references, *self.hints, *QUERY_FIELDS)
        if isinstance(question, str):
            question = question.strip() and add_hint(question.strip(), *hints)
        return {name: row[name] for name in row if name not in used} | {"prompt": question, "reference": queries}


def read_questions(file: Path, database: ShownDatabase, allow_weak: bool = False) -> list[Task]:
    """Return a task for each row, named by its id or line. Those whose query finds nothing are named and left out.

    Raises:
        BadInput: the database or a row cannot be read, the columns are unclear, or no row is left.
    """
    rows = _read_sheet(file)
    if not any("db_id" in row and "question" in row and {"query", "SQL"} & {*row} for _, row in rows):
        tables = store_database(database.path)[1] if database.path.is_file() else {}
        choose_tables(tables, database.tables)  # so that no row is blamed for the database or the flag
        columns = _find_columns([row for _, row in rows], tables, file)
        rows = [(place, columns.make_task_row(row)) for place, row in rows]
    shown = {"show_tables": [*database.tables], "show_values": database.values}
    tasks = []
    left_out = {}
    ids = {}
    for place, row in rows:
        if "prompt" in row and not row["prompt"]:
            left_out[place] = "it has no question"
        elif "reference" in row and not (row["reference"] or row.get("expected_rows")):
            left_out[place] = "it has no query"
        else:
            try:
                task = parse_prompt(row | shown | {"database": str(database.path), "tests_kind": KIND})
                ids[place] = read_name(row, *_ID_HEADINGS) or place
            except BadInput as e:
                raise BadInput(f"{file}, {place}: {e}") from e
            tasks.append(replace(task, id=place))
    left_out |= SqlVerifier(copies=False, allow_weak=allow_weak).find_unusable(tasks)
    if len(left_out) == len(rows):
        raise BadInput(f"{file} has no question with a query that finds something: {format_reasons(left_out)}")
    if left_out:
        log.warning("%s: left out, %s", file, format_reasons(left_out))
    tasks = _merge_repeats(task for task in tasks if task.id not in left_out)
    (commonest, times), *_ = Counter(ids[task.id] for task in tasks).most_common(1)
    if times > 1:
        log.warning("%s: %d questions have the id %r, so all are named by their lines", file, times, commonest)
    return tasks if times > 1 else [replace(task, id=ids[task.id]) for task in tasks]


def _merge_repeats(tasks: Iterable[Task]) -> list[Task]:
    """Make one task of the rows with the same question, which accepts each of their queries."""
    merged: dict[object, Task] = {}
    for task in tasks:
        assert task.database
        first = merged.setdefault(key := (task.text, task.before, task.database.digest), task)
        if first.database and task.reference and task.reference != first.reference:
            others = (*first.database.other_references, task.reference, *task.database.other_references)
            merged[key] = replace(first, database=replace(first.database, other_references=others))
            log.info("%s repeats the question of %s, so both queries are accepted", task.id, first.id)
    return [*merged.values()]


def _is_sentence(cell: str) -> bool:
    return " " in cell or "?" in cell or not cell.isascii()


def _is_query(cell: object) -> bool:
    cell = cell[0] if isinstance(cell, list) and cell else cell
    return isinstance(cell, str) and bool(_QUERY.match(mask(re.sub(r"^\s*```\w*", "", cell))))


def _read_sheet(file: Path) -> list[PlacedRow]:
    """Read the rows by their headings. A column without one is called "column 2"."""
    if file.suffix.lower() in sheets.WORKBOOK_SUFFIXES:
        book = sheets.read_workbook(file)
        titles = [title for title, lines in book.items() if any(_is_query(one) for _, cells in lines for one in cells)]
        if titles[1:]:
            log.warning("%s: only the sheet %r is read, and not %s", file, titles[0], _join(titles[1:]))
        lines = book[titles[0]] if titles else next(iter(book.values()), [])
    elif sheets.is_csv(file):
        text = read_any_text(file, "questions")
        lines = list(sheets.read_csv_lines(text, sheets.detect_delimiter(text, file, _is_query)[0], file))
    else:
        return list(read_rows(file, "questions"))
    if not lines:
        return []
    start = next((at for at, (_, cells) in enumerate(lines) if any(map(_is_query, cells))), 1)
    header = max(range(start), key=lambda at: _rate_header(lines[at][1]), default=-1)
    header = header if header >= 0 and _rate_header(lines[header][1]) else -1
    headings = sheets.parse_headings(lines[header], file) if header >= 0 else [""] * len(lines[-1][1])
    names = [name or f"column {number}" for number, name in enumerate(headings, start=1)]
    body = ((number, [cell.strip().replace("\r\n", "\n") for cell in cells]) for number, cells in lines[header + 1 :])
    return [sheets.name_cells(line, names, file) for line in body]


def _rate_header(cells: Sequence[str]) -> int:
    """Rate how much a row above the first query looks like the header. A title or a question gets 0."""
    filled = [cell.strip().lower() for cell in cells if cell.strip()]
    known = sum(cell in (*_QUESTION_HEADINGS, *QUERY_FIELDS) for cell in filled)
    is_question = not known and any(cell.endswith("?") and " " in cell for cell in filled)
    return 0 if len(filled) < 2 or is_question else 100 * known + len(filled)


def _find_columns(rows: Sequence[Row], tables: Iterable[str], file: Path) -> _Columns:
    cells: dict[str, list[object]] = defaultdict(list)
    for row in rows:
        for name, cell in row.items():
            cells[name] += [cell] if cell else []

    def narrow(names: list[str], test: Callable[[str], object]) -> list[str]:
        """Keep the columns of which at least half of the cells pass the test, if there are any."""
        return [name for name in names if 2 * sum(bool(test(str(c))) for c in cells[name]) >= len(cells[name])] or names

    named = [name for word in _QUESTION_HEADINGS for name in cells if name in (word, f"{word}_text") and cells[name]]
    named = narrow(named, _is_sentence)
    # A column of instructions for all questions has one text, and one of ids no sentences.
    asked = sorted(named, key=lambda name: len({*map(str, cells[name])}) == 1)[:1]
    free = [name for name in cells if cells[name] and name not in (*asked, *_ID_HEADINGS, *_TASK_FIELDS)]
    hints = [name for name in free if _HINT_HEADING.fullmatch(name)]
    queries = [name for name in free if name not in hints and 3 * sum(map(_is_query, cells[name])) >= len(cells[name])]
    if not asked and queries == free:  # a question may begin with "Select"
        queries = narrow(queries, lambda cell: any(table.lower() in cell.lower() for table in tables))
    queries = queries or [name for name in QUERY_FIELDS if name in free][:1]
    if not queries and "expected_rows" not in cells:
        raise BadInput(f"{file} has no column of queries; expected rows with a question and its SELECT statement")
    references = _choose_references(queries, file)
    free = [name for name in free if name not in queries]
    if not asked:
        candidates = [name for name in free if name not in hints] or [*{"instruction"} & {*hints}]
        asked = narrow(candidates, _is_sentence)
        asked = narrow(asked, lambda cell: cell.endswith(("?", "？")))
    if len(asked) != 1:
        which = f"{_join(asked)} could each hold" if asked else "no column seems to hold"
        raise BadInput(f"{file}: {which} the questions; give theirs the heading 'question'")
    hints = [name for name in hints if name not in asked]
    roles = {"questions": asked, "queries": references, "hints": hints}
    log.info("%s: %s", file, ", ".join(f"{role} from {_join(names)}" for role, names in roles.items() if names))
    if unused := [name for name in free if name not in (*asked, *hints)]:
        log.warning("%s: the model does not see %s; it would under the heading 'hint'", file, _join(unused))
    return _Columns(asked[0], references, hints)


def _choose_references(queries: Sequence[str], file: Path) -> list[str]:
    """Return the column of the reference, and then those of other accepted queries. Raises BadInput if unclear."""
    others = [name for name in queries if _ALTERNATIVE_HEADING.fullmatch(name)]
    rivals = [name for name in queries if name not in others]
    if len(rivals) < 2:
        return [*rivals, *others]
    named = ["reference"] if "reference" in rivals else [*filter(_REFERENCE_HEADING.fullmatch, rivals)]
    both = f"{file}: {_join(rivals)} could each be the reference"
    remedy = "give the right one the heading 'reference', and any other that is accepted 'alternative'"
    if len(named) != 1:
        raise BadInput(f"{both}; {remedy}")
    log.warning("%s, and only %r is taken; to change that, %s", both, named[0], remedy)
    return [*named, *others]


def _join(names: Iterable[str]) -> str:
    return " and ".join(map(repr, names))
