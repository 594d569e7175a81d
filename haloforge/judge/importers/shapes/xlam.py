"""Reads rows in the form of xLAM as tasks with expected calls: `query`, `tools`, and calls as `answers`."""

from __future__ import annotations

import json

from haloforge.judge.importers.field_use import FieldRecord
from haloforge.judge.importers.guesses.tool_use import parse_calls, parse_schemas
from haloforge.judge.importers.shapes.common import drop_fields
from haloforge.judge.importers.sources.files import parse_structure
from haloforge.judge.kinds.calls.expectation import Call
from haloforge.judge.kinds.calls.fitting import fit_call
from haloforge.judge.kinds.calls.signatures import read_signatures
from haloforge.judge.tasks.values import Row


def is_xlam_row(row: Row) -> bool:
    """Whether `answers` is a list of calls. Beside functions it may be empty, where none of them fits the question."""
    answers = parse_structure(row.get("answers"))
    if not isinstance(answers, list) or "expected_calls" in row or row.get("tests_kind"):
        return False
    if not answers:
        return "query" in row and "tools" in row
    return all(isinstance(call, dict) and "name" in call and "arguments" in call for call in answers)


def translate_xlam_row(row: Row, record: FieldRecord) -> Row:
    signatures = read_signatures(parse_schemas(row))
    calls = [Call(call.name, json.loads(call.arguments)) for call in parse_calls(row["answers"], "answers")]

    record.move("expected_calls", "answers")
    changes = drop_fields("answers") | {"expected_calls": [fit_call(call, signatures)._asdict() for call in calls]}
    if row.get("prompt") or "query" not in row:
        return changes
    record.move("prompt", "query")
    return changes | drop_fields("query") | {"prompt": row["query"]}
