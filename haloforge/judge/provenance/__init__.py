"""The record of what a measurement depends on, so that no stored result outlives what made it.

Runs, benchmarks and `verify` store the record beside their results. The next command makes its own and compares the
two: outdated answers are sampled again, and outdated verdicts are judged again. The caches use the record as their key.

data_files.py keeps the files that a user's code has read, and watching.py finds out which those are.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from typing import Any

from haloforge.core.differences import list_differences
from haloforge.judge.provenance.data_files import DataFiles

ANSWER_PARTS = ("model", "prompts", "prompt_form", "tools")
"""The parts that decide what a model answers. The others decide only the verdicts on its answers."""
_MAX_NAMED = 5
"""How many changed settings and files a message names."""
_TITLES = {
    "model": "the model",
    "prompts": "the text of the prompts",
    "prompt_form": "the way of asking",
    "tools": "a tool",
    "tasks": "the input",
    "reward": "the reward",
    "judge": "haloforge's judge",
    "packages": "an installed compiler or package",
}


@dataclass(frozen=True)
class Provenance:
    """Each part is plain JSON, and is empty where it does not apply."""

    model: Mapping[str, Any] = field(default_factory=dict)
    """A digest of the weights, or what a server says of its model."""
    prompts: str = ""
    """A digest of what the tasks show to the model."""
    prompt_form: Mapping[str, Any] = field(default_factory=dict)
    """The settings by which the model is prompted and sampled."""
    tools: Mapping[str, Any] = field(default_factory=dict)
    """The limits of an episode, and a digest of the code of its tools and environment."""
    tasks: str = ""
    """A digest of the whole tasks, with their tests."""
    reward: Mapping[str, Any] = field(default_factory=dict)
    """The verifier, its arguments, and a digest of the user's code in it."""
    judge: str = ""
    """A digest of haloforge's own code that decides verdicts."""
    packages: Mapping[str, Any] = field(default_factory=dict)
    """The compilers, libraries and packages that answers and tests can use."""
    data_files: DataFiles = field(default_factory=DataFiles, compare=False)
    """What the reward and the tools have read. It grows during a measurement."""

    @classmethod
    def from_json(cls, stored: Mapping[str, Any]) -> Provenance:
        parts = {part.name: stored[part.name] for part in fields(cls) if part.name in stored}
        parts["data_files"] = DataFiles(**stored.get("data_files", {}))
        return cls(**parts)

    def to_json(self) -> dict[str, Any]:
        parts = {**vars(self), "data_files": vars(self.data_files)}
        return dict(json.loads(json.dumps(parts, default=repr)))

    def find_changes(self, current: Provenance) -> Changes:
        """Compare this stored record with that of the current command, and its data files with those on the disk."""
        details = self._compare_parts(current)
        for part, path in self.data_files.list_changed():
            details.setdefault(part, []).append(path)
        return Changes(details)

    def list_differing_parts(self, other: Provenance) -> list[str]:
        """Compare the records of two stored results. The disk is not read."""
        parts = {*self._compare_parts(other), *self.data_files.list_differing_parts(other.data_files)}
        return [part for part in _TITLES if part in parts]

    def _compare_parts(self, other: Provenance) -> dict[str, list[str]]:
        """Return the parts that differ, each with the settings in it that do."""
        ours = self.to_json()
        theirs = other.to_json()

        details: dict[str, list[str]] = {}
        for part in _TITLES:
            if ours[part] == theirs[part]:
                continue
            if isinstance(ours[part], str):
                details[part] = []
            elif lines := list_differences(ours[part], theirs[part]):
                details[part] = [line.partition(": ")[0] for line in lines]
        return details


@dataclass(frozen=True)
class Changes:
    """What has changed since a stored measurement. Any change outdates its verdicts."""

    details: Mapping[str, list[str]] = field(default_factory=dict)
    """The name of each changed part → the settings and files in it that have changed."""

    def __bool__(self) -> bool:
        return bool(self.details)

    def __contains__(self, part: str) -> bool:
        return part in self.details

    @property
    def outdates_answers(self) -> bool:
        return any(part in self for part in ANSWER_PARTS)

    @property
    def subject(self) -> str:
        """The changed parts in words, such as "a tool and the reward"."""
        *others, last = [title for part, title in _TITLES.items() if part in self]
        return f"{', '.join(others)} and {last}" if others else last

    def describe(self) -> str:
        """Return a clause such as "the reward has changed (words.txt)"."""
        clause = f"{self.subject} {'have' if len(self.details) > 1 else 'has'} changed"
        names = [name for names in self.details.values() for name in names]
        return f"{clause} ({', '.join(names[:_MAX_NAMED])})" if names else clause


def digest_values(*values: object) -> str:
    """Return a short digest of values that JSON can hold. Any other value counts by its repr."""
    return hashlib.sha256(json.dumps(values, default=repr).encode()).hexdigest()[:16]
