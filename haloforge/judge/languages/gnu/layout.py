"""Arranges a C or C++ answer and its tests into the files that are compiled.

The answer precedes the tests in one file. If the task names the answer's file (`code_path`), it gets a file of its own,
which stands where the tests include it. The source file of an answer that also has a header is compiled separately.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import PurePosixPath

from haloforge.core.records import Task
from haloforge.judge.answers.lexing import find_declarations, find_identifiers, mask_literals, replace_spans
from haloforge.judge.languages.gnu.includes import STANDARD_HEADERS, Include, is_header, is_source, list_includes
from haloforge.judge.languages.gnu.own_headers import split_header_and_source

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
    shared_code: str
    """The part of the answer that the tests see."""
    files: dict[str, str] = field(default_factory=dict)
    """The answer's header, and the task's files."""
    source: str = ""
    """The answer's source file, if it is compiled separately."""


def is_answers_path(path: str, task: Task) -> bool:
    """Whether `path` is `code_path`, or the header or source file of the same name, in any folder."""
    is_code = is_header(path) or is_source(path)
    return bool(task.code_path) and is_code and PurePosixPath(path).stem == PurePosixPath(task.code_path or "").stem


def is_answers_file(include: Include, task: Task) -> bool:
    """Whether the include means the answer. `<string.h>` does not, even if the answer is called string.c."""
    if not is_answers_path(include.name, task):
        return False
    is_library = include.name in STANDARD_HEADERS or ("/" in include.name and include.name != task.code_path)
    return include.is_quoted or is_source(include.name) or not is_library


def lay_out(code: str, tests: str, task: Task) -> Layout:
    """Return the layout of the answer `code` and its `tests`."""
    task_files = {path: text for path, text in task.files.items() if not is_answers_path(path, task)}
    if not task.code_path:
        code = _replace_own_includes(code, task, "").rstrip("\n")
        return Layout("", code, tests, code, task_files)

    includes = [include for include in list_includes(tests) if is_answers_file(include, task)]
    name = next((include.path.name for include in includes), f"{PurePosixPath(task.code_path).stem}.h")
    header, source = _divide(code, task)
    header = _replace_own_includes(header, task, "")
    if any(is_source(include.name) for include in includes):
        header += "\n" + _replace_own_includes(source, task, "")
        source = ""

    # The pragma lets the task's own headers include the answer again. At the end, it shifts no line numbers.
    path = f"{ANSWER_FOLDER}/{name}"
    files = {**task_files, path: f"{header}\n\n#pragma once\n"}
    directive = f'#include "{path}"'
    before, answer, rest = _split_tests(tests, includes, directive)
    return Layout(before, answer, rest, header, files, _replace_own_includes(source, task, directive))


def _divide(code: str, task: Task) -> tuple[str, str]:
    """Return the answer's header and its source file. An answer of one file that needs no header is itself the header.

    An answer that is only a source file gets the task's header.
    """
    header, source = split_header_and_source(code)
    if source:
        return header, source

    given_headers = [text for path, text in task.files.items() if is_answers_path(path, task) and is_header(path)]
    includes_header = any(is_answers_file(include, task) for include in list_includes(code))
    return (given_headers[0], code) if given_headers and includes_header else (code, "")


def _split_tests(tests: str, includes: list[Include], directive: str) -> tuple[str, str, str]:
    """Return the tests before their first include of the answer, `directive` in its place, and the rest."""
    if not includes:
        return "", directive, tests

    first, *others = includes
    tests = replace_spans(tests, [(other.start, other.end, "") for other in others])
    mask = mask_literals(tests, "cpp", directives=True)
    earlier = [item for item in find_declarations(mask, "cpp") if item.start < first.start]
    if first.is_conditional or any("main" in find_identifiers(item.head) for item in earlier):
        return "", directive, tests[: first.start] + tests[first.end :]

    # The include may stand inside braces, as in `extern "C" { … }`. They close before the rest of the tests.
    end = max([first.end, *(item.end for item in earlier)])
    return tests[: first.start], directive + tests[first.end : end], tests[end:]


def _replace_own_includes(code: str, task: Task, directive: str) -> str:
    """Put `directive` in place of the answer's includes of itself.

    Includes of other source files are removed, because such a file could only be the task's solution.
    """
    edits = []
    for include in list_includes(code):
        if is_source(include.name):
            edits.append((include.start, include.end, ""))
        elif is_answers_file(include, task):
            edits.append((include.start, include.end, directive))
    return replace_spans(code, edits)
