"""Detects the language of a program. Each language's record lists its aliases and its telltale patterns (marks).

Verifiers go by the task's `language`, then the fence's tag, then the tests, and last the program's content.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterable
from itertools import chain
from pathlib import PurePosixPath

from haloforge.core.records import Task
from haloforge.judge.answers.lexing import parse_python
from haloforge.judge.kinds import get_kind
from haloforge.judge.kinds.record import Layout
from haloforge.judge.languages import LANGUAGES

_NAMES = {row.name: (row.name, *row.called.split()) for row in LANGUAGES.values()}


def _index_aliases() -> dict[str, str]:
    aliases = {}
    for row in LANGUAGES.values():
        for word in (*_NAMES[row.name], *row.also.split()):
            aliases[word] = row.name
    return aliases


ALIASES = _index_aliases()
"""Maps each lower-case alias to its language."""

_VERSIONABLE_NAMES = sorted(chain(*_NAMES.values()), key=len, reverse=True)
_VERSIONED = re.compile(
    rf"(?:gnu |ms |microsoft |visual |mono )?({'|'.join(map(re.escape, _VERSIONABLE_NAMES))})[ \d]*(?:$|[ \d.(+-].*)"
)
"""Matches the compiler names of contest sites: "GNU C++17 7.3.0", "Python 3.11", "Rust 2021"."""
_PYTHON_2 = re.compile(r"(?:python|pypy) ?2")
"""Python 2 counts as a separate, unsupported language."""


def parse_language(name: str | None) -> str | None:
    """Return the language that `name` means, or None if it is empty, "any" or unknown."""
    spelling = (name or "").strip().lower()
    if spelling in ALIASES:
        return ALIASES[spelling]

    versioned = _VERSIONED.fullmatch(spelling)
    if not versioned or _PYTHON_2.match(spelling):
        return None
    return ALIASES[versioned[1]]


def parse_other_language(name: str | None) -> str | None:
    """Return the name in lower case if it means a language that is not built in, such as one of `languages`."""
    spelling = (name or "").strip().lower()
    return None if spelling in ("", "any") or parse_language(spelling) else spelling


_LITERALS = re.compile(r"(^[ \t]*#[ \t]*include[^\n]*)|\"\"\".*?\"\"\"|'''.*?'''|\"(?:\\.|[^\"\\\n])*\"", re.S | re.M)
"""Matches a string literal, or in group 1 an #include line, whose quoted file name must be kept."""
_MARKS = {
    name: [(weight, re.compile(pattern, re.M)) for weight, pattern in row.marks]
    for name, row in LANGUAGES.items()
    if row.marks
}
_WINDOWS_HEADER = re.compile(
    r"^[ \t]*#[ \t]*include[ \t]*[<\"](?:windows|winsock2?|ws2tcpip|tchar|winternl|psapi|tlhelp32|winnt|winbase"
    r"|winuser|processthreadsapi|shlobj|shellapi|wininet|winhttp|dbghelp|iphlpapi|sddl|aclapi|wincrypt|bcrypt|ntstatus"
    r"|evntrace|winioctl|wtsapi32|userenv|lm|objbase|comdef|winevt|winsvc|fltuser|conio)\.h[>\"]",
    re.M | re.I,
)
_BRACED_COMMENT = re.compile(r"/\*.*?(?:\*/|\Z)|//[^\n]*", re.S)
_HASH_COMMENT = re.compile(
    r"^[ \t]*#(?![ \t]*(?:include|define|if|ifdef|ifndef|endif|pragma|undef|else|elif|!|\[)).*$", re.M
)
"""Matches a `#` comment line, but no preprocessor directive, shebang or Rust attribute."""
_C_HEADER = re.compile(r"^[ \t]*#[ \t]*include[ \t]*[<\"][\w/]+\.h[>\"]", re.M)
_MIN_SCORE = 4
"""Below this score, the marks indicate no language."""
_MIN_CPP_SCORE = 3
"""A program counts as C++ rather than C once its C++-only marks reach this score."""
_MAX_SCANNED_CHARACTERS = 16_384
"""Only the start of a program is searched for marks, so that a long answer cannot make the search slow."""


def detect_language(code: str) -> str | None:
    """Detect a program's language from its content. Return None if nothing indicates one.

    C and C++ share most of their syntax, so they first compete with the other languages as one family. Within it,
    C++-only marks mean C++, and otherwise a `.h` header means C. A program that includes a Windows header is
    "cpp-windows".
    """
    code = code[:_MAX_SCANNED_CHARACTERS].replace("\r\n", "\n")

    # Strings and comments may hold words of any language. The name in an #include stays.
    without_strings = _LITERALS.sub(lambda match: match[1] or '""', code)
    braced_text = _BRACED_COMMENT.sub(" ", without_strings)
    script_text = _HASH_COMMENT.sub("", without_strings)
    if _WINDOWS_HEADER.search(braced_text):
        return "cpp-windows"

    scores = {}
    for name, marks in _MARKS.items():
        text = script_text if name in ("python", "powershell") else braced_text
        scores[name] = sum(_score(weight, len(pattern.findall(text))) for weight, pattern in marks)

    c_family_score = scores["c"] + scores["cpp"]
    others = [name for name in scores if name not in ("c", "cpp")]
    best_other = max(others, key=lambda name: scores[name])
    if max(c_family_score, scores[best_other]) < _MIN_SCORE:
        return "python" if _is_python(code) else None
    if scores[best_other] > c_family_score:
        return best_other

    if scores["cpp"] >= _MIN_CPP_SCORE:
        return "cpp"
    return "c" if _C_HEADER.search(braced_text) else None


def _is_python(code: str) -> bool:
    """Return whether the code parses as Python and has more than bare names and constants."""
    tree = parse_python(code)
    return tree is not None and not all(map(_is_bare_value, tree.body))


def _is_bare_value(node: ast.stmt) -> bool:
    return isinstance(node, ast.Expr) and isinstance(node.value, ast.Name | ast.Constant)


def _score(weight: int, times: int) -> float:
    """Return a mark's weight, and a quarter more for each repetition, up to twice the weight."""
    if not times:
        return 0.0
    return weight * (1 + min(times - 1, 4) / 4)


def detect_tests_language(task: Task) -> str | None:
    """Return the language of a task's tests, or None if they do not show it."""
    if language := _KIND_LANGUAGE.get(task.tests_kind):
        return language
    if get_kind(task).layout is Layout.MAIN:
        return detect_main_language(task.tests)
    if task.code_path:
        return parse_language(PurePosixPath(task.code_path).suffix.lstrip("."))
    return None


def languages_of(tasks: Iterable[Task]) -> list[str]:
    """Return the languages that answers to these tasks may have; C and C++ for a task that indicates none."""
    languages: set[str] = set()
    for task in tasks:
        if not get_kind(task).is_code:
            continue
        language = _read_named_language(task) if task.names_language else detect_tests_language(task)
        languages |= {language} if language else {"c", "cpp"}
    return sorted(languages)


def _read_named_language(task: Task) -> str:
    """Return the language that the task names. An unknown one keeps its spelling, in lower case."""
    spelling = (task.language or "").strip().lower()
    return parse_language(spelling) or spelling


_KIND_LANGUAGE = {kind: name for name, row in LANGUAGES.items() for kind in row.tests_kinds}
_MAINS = {name: re.compile(row.main, re.M) for name, row in LANGUAGES.items() if row.main}


def detect_main_language(tests: str) -> str | None:
    """Return the language whose entry point the tests define, or None."""
    return next((name for name, pattern in _MAINS.items() if pattern.search(tests)), None)


def choose_language(code: str, fence: str | None = None, task: Task | None = None) -> str | None:
    """Return the language in which to judge `code`: the task's, else the fence's, the tests', or the detected one.

    The task always wins, even if it asks for C++ and the answer is fenced as C, or the other way round.
    """
    if task and task.language and task.names_language:
        return _read_named_language(task)
    if fence:
        return fence

    tests_language = detect_tests_language(task) if task else None
    return tests_language or detect_language(code)
