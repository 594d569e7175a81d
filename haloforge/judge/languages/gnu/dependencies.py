"""Sorts the files that C and C++ tests include: which one is the answer, and which must be on this machine.

Tests often include the answer by its file's name, such as "solution.cpp". The task's own solution may lie under that
name in a folder that `cflags` name. The tests must never get that file, or every answer would pass.
"""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Iterator
from dataclasses import replace
from pathlib import PurePosixPath

from haloforge.core.records import Task
from haloforge.judge.answers.detect import parse_language
from haloforge.judge.answers.lexing import find_identifiers, mask_literals, replace_spans
from haloforge.judge.languages.gnu.framework_code import (
    find_framework,
    is_frameworks_header,
    write_framework_code,
    write_probe,
)
from haloforge.judge.languages.gnu.frameworks.record import Framework
from haloforge.judge.languages.gnu.includes import (
    STANDARD_HEADERS,
    UNORDERED_HEADERS,
    Include,
    is_source,
    list_includes,
)
from haloforge.judge.languages.gnu.layout import is_answers_file
from haloforge.judge.verifiers.builds import Dependency, Probes, find_begun_code
from haloforge.judge.verifiers.harness import FrameworkCode, UnsupportedTests

_DEBIAN_PACKAGES = {"boost": "libboost-dev", "openssl": "libssl-dev", "gmp.h": "libgmp-dev"}
_MAIN = "int main(void) { return 0; }\n"
_USUAL_STEM = re.compile(r"(?:my|user)?_?(?:solution|sol|answer|submission|student|candidate|main|code|impl)", re.I)
"""Matches what an answer's file is usually called, without its suffix."""
_FLAG_WITH_CODE = re.compile(r"(?:^|\s)-(?:include|L)|\.(?:c|cc|cpp|cxx|o|a|so)\b")
"""Matches the compiler flags that can add the task's own code to a program."""


def list_dependencies(task: Task) -> Iterator[Dependency]:
    """Yield the tests' framework, and the non-standard headers outside any #if.

    The prompt's headers count too, because every answer gets them.
    """
    framework = find_framework(task.tests)
    if framework:
        yield _describe_framework(framework, task)
    for include in list_includes(f"{find_begun_code(task, 'cpp')}\n{task.tests}"):
        if include.is_conditional or include.name in UNORDERED_HEADERS or is_frameworks_header(include):
            continue
        if not _is_among_files(include, task) and not is_answers_file(include, task):
            yield _describe_header(include)


def find_framework_code(task: Task) -> FrameworkCode | None:
    framework = find_framework(task.tests)
    is_usable = framework and (framework.works_in_c or parse_language(task.language) != "c")
    return write_framework_code(task, framework) if framework and is_usable else None


def _describe_framework(framework: Framework, task: Task) -> Dependency:
    package = framework.package
    if package.debian:
        remedy = f"install it (apt-get install {package.debian}, or dnf install {package.fedora})"
    else:
        remedy = f"get it from {package.page}, and put it into /usr/local/include"
    remedy += ", or name its folder in the row's cflags (-I) and in verifier.mounts"
    if framework.files:
        remedy += ", or give the row its files"

    link_flags = write_framework_code(task, framework).link_flags
    return Dependency(framework.name, remedy, write_probe(task, framework) + _MAIN, shlex.join(link_flags))


def _is_among_files(include: Include, task: Task) -> bool:
    return include.is_quoted and posixpath.normpath(include.name) in task.files


def _describe_header(include: Include) -> Dependency:
    library = include.path.parts[0] if include.path.parts else ""
    command = f" (apt-get install {_DEBIAN_PACKAGES[library]})" if library in _DEBIAN_PACKAGES else ""
    remedy = (
        f"install it{command}, or name its folder in the row's cflags (-I) and in verifier.mounts; if it is the "
        "answer's file, name it in the row's code_path"
    )
    return Dependency(include.spelling, remedy, f"#if !__has_include({include.spelling})\n#error\n#endif\n{_MAIN}")


def find_answers_file(task: Task, probes: Probes) -> Task:
    """Return the task with a `code_path`, if its tests include the answer. Raises UnsupportedTests."""
    candidates = [include for include in list_includes(task.tests) if _may_be_answer(include, task)]
    present = [
        include
        for include in candidates
        if _is_among_files(include, task) or not probes.lacks(_describe_header(include))
    ]

    # A header that exists may only declare what the answer must define. Then it stays.
    likely = [include for include in candidates if _is_likely_answer(include, task)]
    chosen = [include for include in likely if include not in present or _is_named_source(include, task)]
    if not task.code_path:
        task = _name_answer(task, chosen)
        present = [include for include in present if include not in chosen]
    flags_bring_code = _FLAG_WITH_CODE.search(task.cflags or "")
    if not (present or flags_bring_code) or not probes.builds_without_answer(task):
        return task
    if not present:
        raise UnsupportedTests("tests that build without any answer, so its cflags name a solution; take it out")

    # One of the other files holds a solution.
    suspects = [include for include in present if include in likely] or present
    if not task.code_path and len({include.path.stem for include in suspects}) == 1:
        task = _name_answer(task, suspects)
        if not probes.builds_without_answer(task):
            return task
    names = " or ".join(include.spelling for include in present)
    raise UnsupportedTests(
        f"tests that build without any answer, so {names} holds a solution; include the answer's file in the tests "
        "themselves, and name it in the row's code_path"
    )


def _may_be_answer(include: Include, task: Task) -> bool:
    """Whether the file may be the answer: it is no standard header, and not known to be the answer's already."""
    if include.name in STANDARD_HEADERS or is_frameworks_header(include) or is_answers_file(include, task):
        return False
    has_own_folders = bool(re.search(r"(?:^|\s)-(?:I|isystem|idirafter)", task.cflags or ""))
    return include.is_quoted or is_source(include.name) or has_own_folders


def _is_likely_answer(include: Include, task: Task) -> bool:
    """Whether the file's name is usual for an answer, or stands in the prompt, or is that of something under test."""
    if _is_named(include, task):
        return True
    if include.is_conditional:
        return False

    stem = _squeeze(include.path.stem)
    tested_names = find_identifiers(mask_literals(task.tests, "cpp", directives=True))
    is_tested = any(_squeeze(name).startswith(stem) for name in tested_names) and "test" not in stem
    return is_source(include.name) or (include.is_quoted and is_tested and stem in _squeeze(task.text))


def _is_named_source(include: Include, task: Task) -> bool:
    return is_source(include.name) and _is_named(include, task)


def _is_named(include: Include, task: Task) -> bool:
    stem = include.path.stem
    in_prompt = re.search(rf"(?<![\w-]){re.escape(stem)}\.[ch]\w*", task.text)
    is_library = not include.is_quoted and "/" in include.name
    return (bool(_USUAL_STEM.fullmatch(stem)) and not is_library) or (bool(in_prompt) and include.is_quoted)


def _squeeze(name: str) -> str:
    """Return the same text for `ring_buffer`, `RingBuffer` and "ring buffer"."""
    return re.sub(r"[\W_]", "", name).lower()


def _name_answer(task: Task, includes: list[Include]) -> Task:
    """Return the task in which these includes of its tests mean the answer. Its one file stands for them all."""
    if not includes:
        return task
    first, *others = includes
    removals = [(other.start, other.end, "") for other in others if other.path.stem != first.path.stem]
    files = {path: text for path, text in task.files.items() if PurePosixPath(path).stem != first.path.stem}
    return replace(task, code_path=first.name, tests=replace_spans(task.tests, removals), files=files)
