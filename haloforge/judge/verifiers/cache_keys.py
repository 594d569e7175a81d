"""Serialises what decides a verdict, for the caches of verdicts and of references."""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Mapping
from typing import Any

from haloforge.core.records import Task
from haloforge.judge.code_digest import digest_verifier_code
from haloforge.judge.kinds import get_kind
from haloforge.judge.provenance import Provenance

POOL_SETTINGS = ("max_workers", "allow_weak")
"""Verifier arguments that do not affect verdicts. `allow_weak` only changes the level, which is in the fingerprint."""


def describe_verifier(kind: str, arguments: Mapping[str, Any], machine: Mapping[str, Any]) -> Provenance:
    """Return the record of what decides a verdict besides answer and task. `machine` is from `describe_machine`."""
    settings = {name: value for name, value in arguments.items() if name not in POOL_SETTINGS}
    return Provenance(reward={"verifier": kind, "args": settings}, judge=digest_verifier_code(), packages=machine)


def describe_circumstances(kind: str, arguments: Mapping[str, Any], machine: Mapping[str, Any]) -> str:
    """Return the record of `describe_verifier` as a cache's key."""
    return json.dumps(describe_verifier(kind, arguments, machine).to_json(), sort_keys=True)


def serialise_deciding_fields(task: Task) -> bytes:
    """Serialise the fields of a task that decide a verdict, which leaves out its id and metadata."""
    row = {name: getattr(task, name) for name in _DECIDING_FIELDS}
    row["cases"] = [(case.stdin, case.expected_stdout) for case in task.cases]
    row["checker"] = task.checker and dataclasses.astuple(task.checker)
    row["images"] = [image.digest for image in task.images]
    row["of_kind"] = get_kind(task).flatten(task, by_digest=True) | {"tests": None}  # `tests` or `cases` has them
    if task.graded_as:
        row["graded_as"] = task.graded_as, task.origin.solution
    return json.dumps(row, sort_keys=True).encode()


# Fields that do not affect a verdict, or that `serialise_deciding_fields` converts separately.
_EXCLUDED_FIELDS = (
    "id", "metadata", "origin", "before", "few_shot", "images", "asked_as", "tool_use", "reference_turns",
    "solution", "place", "graded_as", "database", "repair",
)  # fmt: skip
_DECIDING_FIELDS = [field.name for field in dataclasses.fields(Task) if field.name not in _EXCLUDED_FIELDS]
