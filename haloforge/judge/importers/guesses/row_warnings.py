"""Reports rows that can be read, but probably not as their author meant: missing tests, and ignored keys.

If a verdict would depend on such a key, the row is refused.
"""

from __future__ import annotations

import difflib
import logging
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain
from pathlib import Path
from typing import Any, Literal

from haloforge.core.errors import BadInput
from haloforge.core.records import Task
from haloforge.judge.importers.guesses import checks
from haloforge.judge.kinds import get_kind
from haloforge.judge.tasks.fields import OWN_FIELDS
from haloforge.judge.tasks.values import Row

_log = logging.getLogger(__name__)

_ANSWER_FIELDS = ("code", "completion", "prompt_id")
_COMPARING_FIELDS = ("compare", "validator_flags", "checker")
MIN_KEY_LIKENESS = 0.86
"""The similarity (difflib's ratio) from which an unknown key counts as a misspelling: about one letter in six."""


class UntestedRows:
    """Counts rows whose answers would only be compiled, although the rows do not ask for that."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._tested = 0
        self._missing: list[str] = []
        self._empty: list[str] = []

    def add(self, place: str, row: Row, task: Task) -> None:
        if task.has_checks:
            self._tested += 1
        elif not checks.says_no_tests(row):
            group = self._empty if task.origin.empty_field else self._missing
            group.append(place)

    def report(self, how: Literal["allow", "warn", "refuse"]) -> None:
        """Warn of the untested rows, or raise BadInput, as `how` says."""
        # Rows without any test field are suspicious only if other rows do have tests.
        places = self._empty + (self._missing if self._tested else [])
        if not places or how == "allow":
            return

        reason = "their tests are empty" if places == self._empty else "they have no tests, unlike the others"
        total = self._tested + len(self._empty) + len(self._missing)
        examples = ", ".join(places[:3]) + (", …" if len(places) > 3 else "")
        text = (
            f"{self._path}: answers to {len(places)} of {total} rows are only compiled, because {reason} ({examples})"
        )
        if how == "refuse":
            raise BadInput(
                f'{text}. Add tests, remove these rows, or add "tests_kind": "compile_only" to them; to accept all of '
                "them, set verifier.untested: true"
            )
        _log.warning("%s", text)


def refuse_misspelt_keys(row: Row, task: Task) -> None:
    """Raise BadInput if the row lacks a field that decides verdicts, and has an unread key of nearly that name."""
    if get_kind(task).is_scored:  # only the reward function knows what its columns mean
        return

    missing = [] if task.has_checks else ["tests", "test_cases"]
    if task.cases:
        missing += [name for name in _COMPARING_FIELDS if not row.get(name)]
        if not any(case.stdin for case in task.cases):
            missing += checks.INPUT_NAMES
    _refuse_similar_keys(task.metadata, missing)

    for case in _list_cases(row):
        if task.cases and not any(name in case for name in checks.INPUT_NAMES):
            _refuse_similar_keys(case, checks.INPUT_NAMES)


def _refuse_similar_keys(unread: Mapping[str, Any], missing: Sequence[str]) -> None:
    for key, value in unread.items():
        if value and key not in missing and (similar := _find_similar(key, missing)):
            raise BadInput(f"the key {key!r} is not read; rename it to {similar!r}, or remove it")


def _find_similar(key: str, known: Sequence[str]) -> str | None:
    return next(iter(difflib.get_close_matches(key.lower(), known, 1, MIN_KEY_LIKENESS)), None)


def _list_cases(row: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    tests = row.get("tests") or row.get("test_cases")
    return [case for case in tests if isinstance(case, Mapping)] if isinstance(tests, list) else []


class UnknownKeys:
    """Warns of keys that look like misspellings of known ones, once for each."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._seen: set[tuple[str, Sequence[str]]] = set()

    def add(self, place: str, row: Mapping[str, Any], unread: Iterable[str]) -> None:
        """Check `unread`, the row's unused keys, and the keys of its test cases."""
        other_keys = [key for key in unread if "tests" not in row or row.get(key) != row["tests"]]
        self._warn(place, other_keys, (*OWN_FIELDS, *_ANSWER_FIELDS))
        self._warn(place, chain.from_iterable(_list_cases(row)), checks.CASE_FIELDS)

    def _warn(self, place: str, keys: Iterable[str], known: Sequence[str]) -> None:
        for key in keys:
            if key in known or (key, known) in self._seen:
                continue
            self._seen.add((key, known))
            if similar := _find_similar(key, known):
                _log.warning("%s, %s: key %r is ignored; did you mean %r?", self._path, place, key, similar)
