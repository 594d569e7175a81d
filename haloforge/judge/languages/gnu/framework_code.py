"""Finds the framework that tests use, and writes the code that joins it to the harness.

The framework's header is included first of all, so that it can be precompiled, and no answer can change it.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import PurePosixPath

from haloforge.core.records import Task
from haloforge.judge.answers.lexing import mask_literals, replace_spans
from haloforge.judge.languages.gnu.frameworks import FRAMEWORKS
from haloforge.judge.languages.gnu.frameworks.record import INTERFACE, Framework
from haloforge.judge.languages.gnu.includes import Include, list_includes
from haloforge.judge.verifiers.harness import FrameworkCode

_DEFINITION = re.compile(r"^[ \t]*#[ \t]*define[ \t]+(\w+).*", re.M)
_ASKS_FOR_IMPLEMENTATION = re.compile(r"_(?:MAIN|RUNNER|IMPLEMENT)$")
"""Matches the settings that would compile the whole framework into the tests, such as CATCH_CONFIG_MAIN."""
_REPORT = """
#include <stdio.h>
static haloforge_reporter the_reporter;
void haloforge_watch(haloforge_reporter reporter) { the_reporter = reporter; }
static void report(const char *event, const char *test) {
    fflush(stdout);  // the framework's message about a test must precede the event that ends it
    if (the_reporter) the_reporter(event, test);
}
"""


def find_framework(tests: str) -> Framework | None:
    """Return the framework whose header the tests include. Of alternatives in an `#if`, the task's own copy wins."""
    includes = list_includes(tests)
    preferred = [include for include in includes if include.is_quoted or not include.is_conditional]
    for candidates in (preferred, includes):
        for framework in FRAMEWORKS:
            if any(re.fullmatch(framework.header, include.name) for include in candidates):
                return framework
    return None


def is_frameworks_header(include: Include) -> bool:
    return any(re.fullmatch(framework.header, include.name) for framework in FRAMEWORKS)


def remove_framework(tests: str, framework: Framework) -> str:
    """Return the tests without the framework's includes and settings, which `write_framework_code` moves to the top."""
    spans = [(include.start, include.end) for include in list_includes(tests) if is_frameworks_header(include)]
    spans += [setting.span() for setting in _list_settings(tests, framework)]
    return replace_spans(tests, [(start, end, "") for start, end in sorted(spans)])


def write_framework_code(task: Task, framework: Framework) -> FrameworkCode:
    """Return the header and the library for the task's tests. Tasks with the same framework get equal ones."""
    files = _find_own_files(task.files, framework)
    settings = [
        task.tests[setting.start() : setting.end()]
        for setting in _list_settings(task.tests, framework)
        if not _ASKS_FOR_IMPLEMENTATION.search(setting[1])
    ]
    includes = _write_includes(task, framework)

    header = "\n".join([*settings, includes, INTERFACE, framework.declarations])
    guarded_header = f"#ifndef HALOFORGE_FRAMEWORK\n#define HALOFORGE_FRAMEWORK\n{header}\n#endif\n"

    has_own_copy = _has_own_copy(task, framework)
    sources = framework.sources if has_own_copy else ""
    reporter = f"{INTERFACE}{_REPORT}{framework.reporter}"
    library = "\n".join([*settings, framework.implementation, includes, sources, reporter])
    link_flags = framework.link_flags if has_own_copy else (*framework.libraries, *framework.link_flags)
    return FrameworkCode(framework.name, guarded_header, library, tuple(sorted(files.items())), link_flags)


def write_probe(task: Task, framework: Framework) -> str:
    """Return directives that fail if neither the task nor this machine has the framework's header."""
    if _has_own_copy(task, framework):
        return ""
    spelling = _list_spellings(task.tests, framework)[0]
    return f"#if !__has_include({spelling}) && !__has_include(<{framework.system_header}>)\n#error\n#endif\n"


def _write_includes(task: Task, framework: Framework) -> str:
    """Return code that includes the framework: the task's copy, else as the tests spell it, else the system's."""
    if _has_own_copy(task, framework):
        return f'#include "{framework.files[0]}"'
    return "\n".join(
        f"#if __has_include({spelling})\n#include {spelling}\n#else\n#include <{framework.system_header}>\n#endif"
        for spelling in _list_spellings(task.tests, framework)
    )


def _list_spellings(tests: str, framework: Framework) -> list[str]:
    """List how the tests include the framework. Conditional includes are alternatives, of which one is enough."""
    headers = _list_headers(tests, framework)
    needed = [include for include in headers if not include.is_conditional] or headers[:1]
    return sorted({include.spelling for include in needed})


def _list_headers(tests: str, framework: Framework) -> list[Include]:
    return [include for include in list_includes(tests) if re.fullmatch(framework.header, include.name)]


def _list_settings(tests: str, framework: Framework) -> list[re.Match[str]]:
    definitions = _DEFINITION.finditer(mask_literals(tests, "cpp"))
    setting = re.compile(rf"{framework.settings}|_\w+_SOURCE")  # _GNU_SOURCE and its like must precede every header
    return [definition for definition in definitions if setting.fullmatch(definition[1])]


def _has_own_copy(task: Task, framework: Framework) -> bool:
    return bool(framework.files) and any(PurePosixPath(name).match(framework.files[0]) for name in task.files)


def _find_own_files(files: Mapping[str, str], framework: Framework) -> dict[str, str]:
    """Return the framework's files among a task's, each under the end of its path that `framework.files` matches."""
    own_files = {}
    for name, text in files.items():
        path = PurePosixPath(name)
        for pattern in filter(path.match, framework.files):
            depth = len(PurePosixPath(pattern).parts)
            own_files["/".join(path.parts[-depth:])] = text
    return own_files
