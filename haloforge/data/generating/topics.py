"""The topics of generated tasks: the built-in ones, and those from a user's YAML file."""

from __future__ import annotations

import dataclasses
import difflib
import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.core.strict_yaml import parse_yaml
from haloforge.core.texts import read_text
from haloforge.judge.api.answers import parse_language


@dataclass(frozen=True)
class TopicSpec:
    """A topic of tasks. `language` is found in the name ("rust_async") if it is missing."""

    name: str
    description: str
    categories: Sequence[str]
    complexity_levels: Sequence[str] = ("beginner", "intermediate", "advanced")
    examples_per_category: int = 20
    """The number of tasks per category, spread over the levels."""
    required_patterns: Sequence[str] = ()
    """Regular expressions that each solution must match."""
    forbidden_patterns: Sequence[str] = ()
    """Regular expressions that no solution may match."""
    style_guide: str = ""
    system_prompt: str = ""
    """If empty, a default that names the language is used."""
    language: str = ""

    def __post_init__(self) -> None:
        language = parse_language(self.language or self.name.split("_")[0])
        if language is None:
            raise BadInput(f'topic {self.name!r} names no language; give it "language", such as python')

        for key in ("categories", "complexity_levels", "required_patterns", "forbidden_patterns"):
            value = getattr(self, key)
            if value and isinstance(value, str):
                raise BadInput(f"topic {self.name!r}: {key} is {value!r}; expected a list")
            object.__setattr__(self, key, value or ())  # YAML has None for a key without a value
        if not self.categories or not self.complexity_levels:
            raise BadInput(f"topic {self.name!r} has no {'complexity_levels' if self.categories else 'categories'}")

        for pattern in (*self.required_patterns, *self.forbidden_patterns):
            try:
                re.compile(pattern)
            except (re.error, TypeError) as e:
                raise BadInput(f"topic {self.name!r} has the pattern {pattern!r}, which is not valid: {e}") from e
        object.__setattr__(self, "language", language)


TOPICS = {
    spec.name: spec
    for spec in (
        TopicSpec(
            "rust_async",
            "asynchronous Rust with nothing but the standard library",
            (
                "futures written by hand with std::future and Poll",
                "a small executor with std::task::Wake",
                "channels between threads and tasks",
                "timeouts and cancellation",
                "joining and selecting futures",
            ),
            forbidden_patterns=(r"\b(?:tokio|async_std|futures|smol)::",),
            style_guide="Use only the standard library: no crates such as tokio or futures.",
        ),
        TopicSpec(
            "python_testing",
            "Python functions whose edge cases matter",
            ("parsing text", "dates and times", "collections", "numbers and rounding", "iterators and generators"),
            style_guide="Use only the standard library.",
        ),
        TopicSpec(
            "cpp_algorithms",
            "algorithms and data structures in C++17",
            ("graphs", "dynamic programming", "strings", "sorting and searching", "trees and heaps"),
            style_guide="Use only the standard library.",
        ),
        TopicSpec(
            "go_concurrency",
            "concurrent Go",
            ("channels", "worker pools", "context and cancellation", "mutexes and atomics", "pipelines"),
            style_guide="Use only the standard library. Tests must not depend on timing.",
        ),
    )
}


def find_topic(name: str) -> TopicSpec:
    """Return a built-in topic, or read one from a YAML file with the fields of TopicSpec. Raises BadInput."""
    if name in TOPICS:
        return TOPICS[name]

    file = Path(name).expanduser()
    if not name.endswith((".yaml", ".yml")):
        close_matches = difflib.get_close_matches(name, TOPICS, n=1)
        suggestion = f"; did you mean {close_matches[0]}?" if close_matches else ""
        raise BadInput(
            f"there is no topic {name!r}{suggestion}; choose one of "
            f"{', '.join(TOPICS)}, or name a YAML file (docs/guides/data.md#synthetic-tasks)"
        )

    values = parse_yaml(read_text(file, "topic"), str(file))
    known_fields = {field.name for field in dataclasses.fields(TopicSpec)}
    required = {"name", "description", "categories"}
    if not isinstance(values, dict) or not required <= set(values) <= known_fields:
        raise BadInput(
            f"{file} must have name, description and categories, and nothing besides {', '.join(sorted(known_fields))}"
        )
    return TopicSpec(**values)
