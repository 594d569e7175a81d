"""Compares calls with the expected ones by meaning.

The order of keys does not count, and 1 equals 1.0. An argument that is left out has its schema's default, or else null.
"""

from __future__ import annotations

import json
import re
import unicodedata
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from haloforge.judge.kinds.calls.expectation import ANY_OF, OPTIONAL, Call, Expectation, is_choice
from haloforge.judge.kinds.calls.signatures import Schema, Signature
from haloforge.judge.kinds.calls.validating import explain_misfit

_NO_BREAK_SPACES = re.compile("[\u00a0\u2007\u202f]")
_IGNORED_IN_LOOSE_TEXTS = re.compile(r"[ ,./\-_*^]")


def find_mismatch(calls: Sequence[Call], expectation: Expectation, signatures: Mapping[str, Signature]) -> str:
    """Return what is wrong with the calls, or "" if they are right."""
    expected = expectation.calls
    if expected is None:
        misfits = (explain_misfit(call, signatures) for call in calls if signatures)
        return next(filter(None, misfits), "") if calls else "no function is called; expected a call"
    if sorted(call.name for call in calls) != sorted(call.name for call in expected):
        return f"the answer calls {_list_names(calls)}; expected {_list_names(expected)}"

    def compare(call: Call, wanted: Call) -> str:
        if call.name != wanted.name:
            return f"{call.name} is called in place of {wanted.name}"
        signature = signatures.get(call.name, Signature({}))
        missing = [name for name in signature.list_required() if name not in call.arguments]
        if missing:
            return f"{call.name}.{missing[0]} is required, but missing"
        comparer = _Comparer(signature, expectation.has_loose_texts)
        return comparer.compare(call.arguments, wanted.arguments, signature.root, call.name)

    mismatches = [[compare(call, wanted) for call in calls] for wanted in expected]
    partners = _pair_up(mismatches)
    for position, wanted in enumerate(expected):
        if position not in partners.values():
            left = next(index for index, call in enumerate(calls) if call.name == wanted.name and index not in partners)
            return mismatches[position][left]

    is_out_of_order = any(row[position] for position, row in enumerate(mismatches))
    return "the calls are right, but not in the expected order" if expectation.is_ordered and is_out_of_order else ""


def make_text_plain(text: str) -> str:
    """Remove the differences that nobody can see: no-break spaces, and accents as characters of their own."""
    return unicodedata.normalize("NFC", _NO_BREAK_SPACES.sub(" ", text))


def _quote(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False)[:80]


def _list_names(calls: Sequence[Call]) -> str:
    return ", ".join(call.name[:80] for call in calls[:8]) or "nothing"


def _pair_up(mismatches: Sequence[Sequence[str]]) -> dict[int, int]:
    """Return the expected call's position for as many calls as possible, by the call's position.

    A call may fit several expected ones, so an earlier pair gives way if it has another partner (Kuhn's algorithm).
    """
    partners: dict[int, int] = {}

    def find_partner(wanted: int, visited: set[int]) -> bool:
        for call, mismatch in enumerate(mismatches[wanted]):
            if mismatch or call in visited:
                continue
            visited.add(call)
            if call not in partners or find_partner(partners[call], visited):
                partners[call] = wanted
                return True
        return False

    for wanted in range(len(mismatches)):
        find_partner(wanted, set())
    return partners


@dataclass(frozen=True)
class _Comparer:
    signature: Signature
    has_loose_texts: bool

    def compare(self, value: Any, expected: Any, schema: Schema, path: str) -> str:
        """Return the first difference, or "". `path` names the value in it."""
        if is_choice(expected):
            differences = [self.compare(value, choice, schema, path) for choice in expected[ANY_OF]]
            return next(iter(differences), f"{path} is not expected") if all(differences) else ""

        if isinstance(value, dict) and isinstance(expected, dict):
            return self._compare_objects(value, expected, schema, path)
        if isinstance(value, list) and isinstance(expected, list) and len(value) == len(expected):
            return self._compare_lists(value, expected, schema, path)

        is_same_type = isinstance(value, bool) == isinstance(expected, bool)  # in Python, True == 1
        if is_same_type and self._normalise(value) == self._normalise(expected):
            return ""
        return f"{path} is {_quote(value)}; expected {_quote(expected)}"

    def _compare_lists(self, value: list[Any], expected: list[Any], schema: Schema, path: str) -> str:
        for position, (item, wanted) in enumerate(zip(value, expected, strict=True)):
            if difference := self.compare(item, wanted, self.signature.find_item(schema, position), f"{path}[]"):
                return difference
        return ""

    def _compare_objects(self, value: Schema, expected: Schema, object_schema: Schema, path: str) -> str:
        for name in {**expected, **value}:
            schema = self.signature.find_member(object_schema, name)
            default = self.signature.find_default(schema)
            wanted = expected.get(name, default)
            inner_path = f"{path}.{name[:80]}"

            if name in value:
                difference = self.compare(value[name], wanted, schema, inner_path)
                if difference and name not in expected:
                    difference = f"{inner_path} is not expected"
            else:
                is_default_right = not self.compare(default, wanted, schema, "")
                is_right = wanted.get(OPTIONAL, is_default_right) if is_choice(wanted) else is_default_right
                difference = "" if is_right else f"{inner_path} is missing"
            if difference:
                return difference
        return ""

    def _normalise(self, value: Any) -> Any:
        if not isinstance(value, str):
            return value
        text = make_text_plain(value)
        return _IGNORED_IN_LOOSE_TEXTS.sub("", text).lower().replace("'", '"') if self.has_loose_texts else text
