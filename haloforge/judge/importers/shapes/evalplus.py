"""Reads EvalPlus's own files. They have inputs but no outputs, so the tests compare an answer with the solution."""

from __future__ import annotations

import json
import re
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.judge.importers.field_use import FieldRecord
from haloforge.judge.importers.shapes.common import drop_fields, read_text_field
from haloforge.judge.importers.sources.files import parse_structure
from haloforge.judge.tasks.values import Row, shorten

_INPUT_FIELDS = ("base_input", "plus_input")
_SEVERAL_RIGHT_RESULTS = ("HumanEval/32", "Mbpp/164", "Mbpp/295", "Mbpp/558", "Mbpp/581")
"""Tasks for which EvalPlus also accepts results other than its solution's. They are judged by their own asserts."""
_COMPARED_AS_SETS = tuple(f"Mbpp/{number}" for number in (2, 7, 111, 140, 232, 249, 579, 769))
_COMPARED_BY_TRUTH = ("Mbpp/737", "Mbpp/787", "Mbpp/794")
"""Tasks that are compared by truth value, because their solutions return a regex match or None."""
_MBPP_TASKS_BY_TYPES = {
    "t": (2, 116, 132, 143, 222, 261, 273, 394, 399, 421, 424, 429, 470, 560, 579, 596, 616, 630, 726, 740, 744, 809),
    "lt": (63, 64, 70, 94, 120, 237, 272, 299, 400, 409, 417, 438, 473, 614, 780),
    "t l": (250, 307, 405, 446, 617, 720, 763, 808), "lt l": (75, 413, 444, 722, 753), "l t": (106, 750),
    "tt": (259, 401, 445), "T": (278, 580, 615, 791), "ls": (115,), "f c": (124,), "c": (252,),
}  # fmt: skip
"""The MBPP tasks whose argument types JSON cannot express, by a code that says how to restore them.

A code has one word per argument, and its last word also covers any further arguments. A word has one letter per nesting
level, outermost first: l (unchanged), t (tuple), T (tuples at all levels), s (set), f (float), c (complex). For
example, "lt l" is a list of tuples, followed by unchanged arguments.
"""
_ARGUMENT_TYPES = {f"Mbpp/{number}": kinds for kinds, numbers in _MBPP_TASKS_BY_TYPES.items() for number in numbers}

_COMPARISON = """
def _compare_with_solution(candidate):
    import json, math

    def restore(value, kinds):
        if isinstance(value, dict):
            return {{key: restore(one, kinds[1:]) for key, one in value.items()}}
        if isinstance(value, list):
            value = [restore(one, kinds if kinds == "T" else kinds[1:]) for one in value]
        elif kinds == "T":
            return value
        make = dict(t=tuple, T=tuple, f=float, c=complex, s=lambda v: set(v) if v and type(v) is list else dict())
        return make[kinds[0]](value) if kinds[:1] in make else value

    def is_found(value):
        return value is not None and value is not False

    def agree(got, wanted):
        if isinstance(wanted, float) and isinstance(got, (int, float)):
            return math.isclose(got, wanted, rel_tol=1e-7, abs_tol={tolerance!r}) or (got != got and wanted != wanted)
        if isinstance(wanted, (list, tuple)) and type(got) is type(wanted) and len(got) == len(wanted):
            return got == wanted or all(map(agree, got, wanted))
        return got == wanted

    right, kinds = dict(), {kinds!r}
    exec({solution!r}, right)
    for given in {inputs!r}.split("\\n"):
        ours, theirs = ([*map(restore, json.loads(given), kinds + kinds[-1:] * len(given))] for _ in range(2))
        assert agree({seen}(candidate(*theirs)), {seen}(right[{name!r}](*ours))), given[:200]


_compare_with_solution({name})
"""


def read_task(row: Row, record: FieldRecord) -> Row:
    """Read {prompt, entry_point, canonical_solution, base_input, plus_input, atol}, and `test` or `assertion`."""
    name = read_text_field(row, "entry_point")
    body = read_text_field(row, "canonical_solution")
    if not name.isidentifier() or not body:
        raise BadInput(
            "base_input has inputs without outputs, as EvalPlus's files do, so the row needs entry_point and "
            "canonical_solution; haloforge data prepare --dataset humaneval_plus, or mbpp_plus, fetches whole tasks"
        )

    tests = read_text_field(row, "test", "assertion")
    task_id = str(row.get("task_id"))
    inputs = [json.dumps(arguments) for field in _INPUT_FIELDS for arguments in _list_inputs(row, field)]
    if inputs and task_id not in _SEVERAL_RIGHT_RESULTS:
        if task_id in _COMPARED_AS_SETS:
            normalizer = "set"
        elif task_id in _COMPARED_BY_TRUTH:
            normalizer = "is_found"
        else:
            normalizer = ""

        has_signature = re.search(rf"^def\s+{name}\b", body, re.M)
        record.move("tests", *_INPUT_FIELDS, "atol")
        tests = _COMPARISON.format(
            name=name,
            solution=body if has_signature else read_text_field(row, "prompt") + body,
            inputs="\n".join(inputs),
            kinds=_ARGUMENT_TYPES.get(task_id, "l").split(),
            tolerance=float(row.get("atol") or 1e-6),
            seen=normalizer,
        )
    else:
        record.move("tests", "test" if row.get("test") else "assertion")

    dropped_fields = drop_fields(*_INPUT_FIELDS, "test", "assertion", "atol", "contract")
    return {**dropped_fields, "tests": tests, "tests_kind": "python"}


def _list_inputs(row: Row, field: str) -> list[Any]:
    value = parse_structure(row.get(field)) or []
    if not isinstance(value, list) or not all(isinstance(arguments, list) for arguments in value):
        raise BadInput(f"{field} is {shorten(value)}; expected a list of arguments for each call")
    return value
