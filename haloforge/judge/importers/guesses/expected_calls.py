"""Reads the calls that a row expects, in the forms that a message's tool calls may have."""

from __future__ import annotations

import json

from haloforge.core.errors import BadInput
from haloforge.judge.importers.field_use import FieldRecord
from haloforge.judge.importers.guesses.fields import read_bool_field
from haloforge.judge.importers.guesses.tool_use import parse_calls
from haloforge.judge.importers.sources.files import parse_structure
from haloforge.judge.kinds.calls.expectation import ANY_CALL, FIELDS, read_expectation
from haloforge.judge.kinds.calls.fitting import write_example
from haloforge.judge.tasks.values import Row, shorten

EXPECTED_CALLS, *_SWITCHES = FIELDS
_OTHER_CHECKS = ("tests", "test_cases", "answer", "answers")
_CALL_KEYS = {"name", "arguments", "parameters", "function", "type", "id"}


def import_expected_calls(row: Row, has_reference: bool, record: FieldRecord) -> Row:
    """Return the fields of the kind `calls`, and the calls as a reference unless the row has one. Raises BadInput."""
    for name in _OTHER_CHECKS:
        if row.get(name):
            raise BadInput(f"the row has both {EXPECTED_CALLS} and {name}, but only its calls are judged; remove one")

    own: Row = {"tests_kind": "calls", EXPECTED_CALLS: _parse_expected(row.get(EXPECTED_CALLS))}
    own |= {name: True for name in _SWITCHES if read_bool_field(row, name)}
    record.keep(*FIELDS)

    calls = read_expectation(own).calls
    if calls and not has_reference:
        own["reference"] = write_example(calls)
    return own


def _parse_expected(value: object) -> str | list[Row]:
    if value == ANY_CALL:
        return ANY_CALL
    written = parse_structure(value)
    if not isinstance(written, list | dict):
        raise BadInput(f"{EXPECTED_CALLS} is {shorten(value)}; expected a list of calls, which may be empty")

    # Under another key, such as `args`, the arguments would be taken for none.
    for call in written if isinstance(written, list) else [written]:
        function = call.get("function", call) if isinstance(call, dict) else None
        if isinstance(function, dict) and "name" in function and (unknown := function.keys() - _CALL_KEYS):
            raise BadInput(f'a call in {EXPECTED_CALLS} has the key {min(unknown)!r}; expected "name" and "arguments"')

    calls = parse_calls(written, EXPECTED_CALLS)
    return [{"name": call.name, "arguments": json.loads(call.arguments)} for call in calls]
