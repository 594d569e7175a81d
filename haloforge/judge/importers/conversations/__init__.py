"""Turns data sets for SFT, in their many formats, into one `SftRow` for each answer to train on.

This module reads a source and reports what is left out. rows.py converts one row, formats.py finds its messages, and
quality.py the columns that call its answer bad.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.core.spilling import collect, select
from haloforge.judge.importers.columns import Columns, check_columns, refuse_missing_columns
from haloforge.judge.importers.conversations.formats import (
    EXPECTED_FORMS,
    apply_columns,
    find_pair,
)
from haloforge.judge.importers.conversations.quality import list_quality_labels
from haloforge.judge.importers.conversations.rows import (
    NO_QUESTION,
    TrainOn,
    add_sql_schema,
    is_task,
    list_thought_fields,
    parse_sft_row,
)
from haloforge.judge.importers.field_use import FieldRecord, FieldReport
from haloforge.judge.importers.guesses.fields import read_first_field
from haloforge.judge.importers.guesses.messages import (
    CONVERSATION_FIELDS,
)
from haloforge.judge.importers.shapes import find_set_format, report_sets
from haloforge.judge.importers.sources.sources import fetch_if_on_hub, find_base_folder, read_source_rows
from haloforge.judge.importers.task_files import refuse_evaluation_data
from haloforge.judge.tasks.fields import EVALUATION_KEY
from haloforge.judge.tasks.sft_rows import SftRow
from haloforge.judge.tasks.values import Row

__all__ = ["parse_sft_row", "read_sft_rows"]

_log = logging.getLogger(__name__)


@dataclass
class _Findings:
    """Statistics and warnings about a file, which are reported once all of its rows have been read."""

    rows: int = 0
    marked: int = 0
    """The rows that are marked for evaluation only."""
    measured: int = 0
    """The rows that were left out because they are test tasks of a public benchmark."""
    has_instructions: bool = False
    """Whether any row has Alpaca's field `instruction`."""
    have_only_input: list[bool] = field(default_factory=list)
    """For each answer, whether all of its question is the field `input`."""
    left_out: Counter[str] = field(default_factory=Counter)
    sets: Counter[str] = field(default_factory=Counter)
    """The number of rows from each public dataset. The key "" counts all other rows."""
    unclear_labels: dict[str, str] = field(default_factory=dict)
    """For each quality column with a value that is not understood, where in the file that first occurs."""
    thought_fields: set[str] = field(default_factory=set)
    columns: Row = field(default_factory=dict)
    """Has the name of each column that some row has."""

    def report(self, path: Path) -> None:
        report_sets(path, self.sets)
        if self.thought_fields:
            names = " and ".join(sorted(self.thought_fields))
            _log.info("%s: the thoughts in %s are learnt with their answers", path, names)
        for name, place in self.unclear_labels.items():
            _log.warning(
                '%s, %s: "%s" may say how good an answer is, but haloforge does not understand its value and trains on '
                'such rows. Remove the bad ones, or mark them with "label": false',
                path,
                place,
                name,
            )
        for reason, count in self.left_out.items():
            _log.warning("%s: %s is not trained on (in %d of the rows)", path, reason, count)


def read_sft_rows(
    path: str | Path,
    train_on: TrainOn = "all",
    evaluation_data: bool = True,
    *,
    columns: Columns | None = None,
    hidden: Collection[str] = (),
    report: FieldReport | None = None,
) -> Sequence[SftRow]:
    """Read a file, or any other source of rows, into one SftRow for each answer to train on.

    Args:
        train_on: whether all answers of a conversation are trained on, or only the last.
        evaluation_data: whether to accept rows that are marked for evaluation only.
        columns: says in which column a field is, such as {"prompt": "input", "completion": "target"}.
        hidden: which of a row's `context`, a task's `system` and a database's `values` the prompts leave out.
        report: gets what became of each field.

    Raises:
        BadInput: the file is unreadable or empty, or a row has none of the known formats.
    """
    columns = columns or {}
    check_columns(columns)
    path = fetch_if_on_hub(path)
    folder = find_base_folder(path)
    findings = _Findings()

    def parse_answers() -> Iterator[SftRow]:
        for place, written in read_source_rows(path, "training data"):
            record = FieldRecord()
            record.keep(EVALUATION_KEY)
            row = apply_columns(written, columns, record)
            findings.columns |= written
            findings.rows += 1
            if _is_marked_for_evaluation(row):
                findings.marked += 1

            try:
                row = add_sql_schema(row, folder, hidden, record)
                set_format = find_set_format(row)
                if set_format and not evaluation_data and set_format.is_measured(row):
                    findings.left_out[f"a task that {set_format.name} measures with"] += 1
                    findings.measured += 1
                    continue

                set_name = set_format.name if set_format and is_task(row) else ""
                findings.sets[set_name] += 1
                has_only_input = _has_only_input(row)
                findings.has_instructions |= not _is_blank(row.get("instruction"))
                for answer in parse_sft_row(row, train_on, findings.left_out, hidden, record):
                    findings.have_only_input.append(has_only_input)
                    yield answer
                for name, is_good in list_quality_labels(row):
                    if is_good is None:
                        findings.unclear_labels.setdefault(name, place)
                findings.thought_fields |= list_thought_fields(row)
            except BadInput as e:
                raise BadInput(f"{path}, {place}: {e}") from e
            if report:
                report.add(path, written, record)

    parsed = collect(parse_answers())
    if findings.rows:
        refuse_missing_columns(columns, findings.columns, path)

    # Beside rows with an instruction, `input` is only an addition such as "in Python". Elsewhere it is the question.
    rows = parsed
    if findings.has_instructions and any(findings.have_only_input):
        rows = select(parsed, [position for position, is_so in enumerate(findings.have_only_input) if not is_so])
        findings.left_out['an answer to an "input" without its "instruction"'] = len(parsed) - len(rows)
    findings.report(path)

    if not evaluation_data:
        refused = findings.marked if rows else max(findings.marked, findings.measured)
        refuse_evaluation_data(refused, findings.rows, path, "train_on_evaluation_data")
    if not rows and findings.rows:
        raise BadInput(f"training data {path} has no rows to learn from; left out: {'; '.join(findings.left_out)}")
    if not rows:
        raise BadInput(f"training data {path} has no rows; {EXPECTED_FORMS}")
    return rows


def _has_only_input(row: Row) -> bool:
    """Whether all of the row's question is its field `input`."""
    pair = find_pair(row)
    if pair is None or read_first_field(row, CONVERSATION_FIELDS) or _is_blank(row.get("input")):
        return False
    question_field, _ = pair
    return question_field == "input" or _is_blank(row[question_field])


def _is_blank(value: object) -> bool:
    return value is None or (isinstance(value, str) and bool(NO_QUESTION.fullmatch(value)))


def _is_marked_for_evaluation(row: Row) -> bool:
    metadata = row.get("metadata")
    return bool(row.get(EVALUATION_KEY) or (isinstance(metadata, dict) and metadata.get(EVALUATION_KEY)))
