"""Arranges a C or C++ answer and its tests into the files that are compiled.

The answer precedes the tests in one file. If the tests include it by its name (`code_path`), it gets a file of its own,
and stands where they include it.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import PurePosixPath

from haloforge.core.records import Task
from haloforge.judge.answers.lexing import find_declarations, find_identifiers, mask_literals, replace_spans
from haloforge.judge.languages.gnu.includes import Include, is_source, list_includes

ANSWER_FOLDER = "answer"
"""The answer's files have a folder of their own, because one may be called main.cpp."""


@dataclass(frozen=True, slots=True)
class Layout:
    """The main file in three parts, and the other files."""

    before: str
    """The part of the tests that precedes the answer."""
    answer: str
    """The answer, or the lines that include it."""
    tests: str
    """The rest of the tests."""
    files: dict[str, str] = field(default_factory=dict)


def is_answers_file(include: Include, task: Task) -> bool:
    """Whether the include names `code_path`, or the header or source file of the same name, in any folder."""
    if not task.code_path:
        return False
    path = PurePosixPath(task.code_path)
    if include.path.name == path.name and "/" not in include.name:
        return include.is_quoted or is_source(path.name) or not _is_among_quoted(path.name, task)
    return include.is_quoted and include.path.stem == path.stem


def _is_among_quoted(name: str, task: Task) -> bool:
    """Whether the tests include this file in quotes. Then `<name>` is another file, as with "string.h"."""
    return any(include.is_quoted and include.path.name == name for include in list_includes(task.tests))


def lay_out(code: str, tests: str, task: Task) -> Layout:
    """Return the layout of the answer `code` and its `tests`."""
    code = _remove_own_includes(code, task)
    includes = [include for include in list_includes(tests) if is_answers_file(include, task)]
    if not includes:
        return Layout("", code.rstrip("\n"), tests)

    first, *others = includes
    path = f"{ANSWER_FOLDER}/{first.path.name}"
    files = {path: code.rstrip("\n") + "\n"}
    directive = f'#include "{path}"'
    tests = replace_spans(tests, [(other.start, other.end, "") for other in others])
    before = tests[: first.start]
    after = tests[first.end :]

    mask = mask_literals(tests, "cpp", directives=True)
    earlier = [item for item in find_declarations(mask, "cpp") if item.start < first.start]
    if first.is_conditional or any("main" in find_identifiers(item.head) for item in earlier):
        return Layout("", directive, before + after, files)

    # The include may stand inside braces, as in `extern "C" { … }`. They close before the rest of the tests.
    end = max([first.end, *(item.end for item in earlier)])
    return Layout(before, directive + tests[first.end : end], tests[end:], files)


def _remove_own_includes(code: str, task: Task) -> str:
    """Remove the answer's includes of itself, and of any source file: that could only be the task's solution."""
    own = [include for include in list_includes(code) if is_answers_file(include, task) or is_source(include.name)]
    return replace_spans(code, [(include.start, include.end, "") for include in own])
