"""Reads a row's checks (test cases, test code or a project), and detects which kind it has."""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import PurePosixPath
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.judge.answers.detect import detect_main_language, parse_language
from haloforge.judge.answers.lexing import explain_syntax_error, parse_python
from haloforge.judge.importers.field_use import FieldRecord
from haloforge.judge.importers.guesses import fields
from haloforge.judge.importers.guesses.further_tests import add_further_tests
from haloforge.judge.importers.guesses.stated_output import find_stated_output
from haloforge.judge.importers.guesses.unread_tests import find_unfilled_field, refuse_unread_tests
from haloforge.judge.kinds import list_kind_names
from haloforge.judge.languages import LANGUAGES
from haloforge.judge.tasks.values import Row, shorten

INPUT_NAMES = ("input", "stdin")
OUTPUT_NAMES = ("output", "expected_output", "expected_stdout")
CASE_FIELDS = (*INPUT_NAMES, *OUTPUT_NAMES, "name")
_UNSUPPORTED_CASE_FIELDS = ("args", "argv", "arguments", "exit_code", "expected_exit_code", "returncode")
PROTOCOLS = ("testlib", "kattis", "open-r1")


def find_empty_field(row: Row) -> str:
    """For a row without tests, return the field that should have held them, or "" if none was meant to."""
    return "" if says_no_tests(row) else find_unfilled_field(row)


def import_checks(row: Row, read: tuple[str, ...], record: FieldRecord) -> Row:
    """Return the fields of haloforge's own row that say how an answer is checked.

    Args:
        read: the names of the fields that haloforge reads. Any other field may hold tests that would be overlooked.

    Raises:
        BadInput: the row has tests that cannot be read, or two fields that contradict each other.
    """
    test_fields = [name for name in ("tests", "test_cases") if row.get(name) not in (None, "", [], {})]
    if len(test_fields) > 1 and row["tests"] != row["test_cases"]:
        raise BadInput(
            "the row has tests and test_cases with different values, but both mean the same; remove one of them"
        )
    tests = row[test_fields[0]] if test_fields else None

    kind = _detect_tests_kind(row, tests, read)
    if kind in ("compile_only", "project", "line_repair"):
        return {"tests_kind": kind}
    if kind not in KINDS_WITH_TESTS:
        raise BadInput(f"tests_kind is {kind!r}, but the row lacks what that kind needs (docs/reference/tasks.md)")

    tests = add_further_tests(row, read, tests, kind, record)
    if kind == "files":
        record.keep("files", "code_path", "cmd")
        return {"tests_kind": kind, **_parse_project(row), **_parse_tests_output(row, "", record)}

    record.note("tests", *test_fields)
    if kind == "stdio":
        if not isinstance(tests, list):
            raise BadInput(f"tests is {shorten(tests)}; expected a list of cases")
        return {"tests_kind": kind, "tests": _parse_cases(row, tests, record)}

    test_code = _parse_test_code(row, tests, kind)
    tests_output = _parse_tests_output(row, test_code, record)
    return {"tests_kind": kind, "tests": test_code, **tests_output, **_parse_included_files(row, record)}


def _parse_cases(row: Row, tests: list[Any], record: FieldRecord) -> list[Row]:
    """Read the cases of `tests`, and one more if the row itself states an output that none of them has."""
    cases = [import_case(case, index) for index, case in enumerate(tests, 1)]
    record.unread_inside |= {f"tests.{key}": None for case in tests for key in case if key not in CASE_FIELDS}

    output = find_stated_output(row, record=record)
    outputs = [case["output"] for case in cases]
    if output is None or output.split() in [text.split() for text in (*outputs, "\n".join(outputs))]:
        return cases

    record.note("tests", *INPUT_NAMES)
    own_case = import_case({name: row.get(name) for name in INPUT_NAMES} | {"output": output}, len(cases) + 1)
    if not own_case["input"] and any(case["input"] for case in cases):
        raise BadInput(
            f"the row expects the output {shorten(output)}, but has no input for it; move it into a case of "
            '"tests", or remove it'
        )
    return [*cases, own_case]


def _parse_tests_output(row: Row, test_code: str, record: FieldRecord) -> Row:
    """Return the field with what the test code must print, if the row says so. Raises BadInput."""
    output = find_stated_output(row, test_code, record)
    input_name = next((name for name in INPUT_NAMES if row.get(name)), "")
    if output is not None and input_name:
        raise BadInput(
            f"the row has test code, and also {input_name} and an expected output, but test code gets no input; "
            f'remove {input_name}, or write "tests" as a list of cases'
        )
    return {} if output is None else {"expected_output": output}


def _parse_included_files(row: Row, record: FieldRecord) -> Row:
    """Read the files that C or C++ tests may include, and the name by which they include the answer."""
    if not _has_c_tests(row):
        return {}
    record.keep("files", "code_path")
    code_path = fields.read_text_field(row, "code_path")
    return {"files": _parse_files(row, code_path)} | ({"code_path": code_path} if code_path else {})


def _has_c_tests(row: Row) -> bool:
    tests = row.get("tests") or row.get("test_cases")
    return (
        isinstance(tests, str) and detect_main_language(tests) in ("c", "cpp") and "#include" in tests.replace(" ", "")
    )


def _parse_test_code(row: Row, tests: Any, kind: str) -> str:
    """Return the tests as one text. Raises BadInput if they are not code of this kind."""
    is_list_of_lines = isinstance(tests, list) and all(isinstance(line, str) for line in tests)
    if is_list_of_lines and kind in ("python", "append_main"):
        tests = "\n".join(tests)
    if not isinstance(tests, str) or not tests.strip():
        raise BadInput(f"tests is {shorten(tests)}; expected a text, because tests_kind is {kind}")
    tests = tests.replace("\r\n", "\n")

    syntax_error = explain_syntax_error(tests) if kind == "python" else ""
    if syntax_error:
        raise BadInput(f"tests is not valid Python: {syntax_error}")
    if kind == "python" and "testmod()" in tests and ">>>" not in tests:
        raise BadInput(
            "tests runs doctests, but has no example (>>>) itself; those in an answer are the answer's own and decide "
            "nothing. Write the examples as asserts"
        )

    is_judged_by_output = kind == "python" and find_stated_output(row, tests) is not None
    fits_kind = (
        _MATCHES_KIND[kind](tests) or is_judged_by_output or (kind == "append_main" and _has_test_code(row, tests))
    )
    if not fits_kind:
        raise BadInput(f"tests is {shorten(tests)}; tests_kind {kind} needs {_KIND_DESCRIPTIONS[kind]}")
    return tests


def says_no_tests(row: Row) -> bool:
    """Whether the row asks for answers that are only compiled."""
    return str(row.get("tests_kind") or "").startswith("compile_only")


_CAN_FAIL = re.compile(r"\bassert|\bcheck\s*\(|\braise\b|\b(?:self|pytest)\.fail|\bunittest\b|\b(?:raises|warns)\s*\(")
"""Matches something that can make Python tests fail: an assert, a `raise`, a `check(…)` or a test framework."""
_GO_TEST = re.compile(r"^func\s+Test\w*\s*\(\s*\w+\s*\*\s*testing\.T", re.M)


def _is_python_test_code(tests: str) -> bool:
    """Whether the tests are Python with something that can fail when run or called (docs/reference/tasks.md)."""
    return bool(_CAN_FAIL.search(tests)) and (not explain_syntax_error(tests) or parse_python(tests) is not None)


def _has_test_code(row: Row, tests: str) -> bool:
    """Whether `tests` is test code in the row's language, and that language needs no main function for it."""
    language = LANGUAGES.get(parse_language(fields.read_text_field(row, "language")) or "")
    return bool(language and language.test_code and re.search(language.test_code, tests))


_MATCHES_KIND = {
    "python": _is_python_test_code,
    "append_main": lambda tests: detect_main_language(tests) is not None,
    "append_cfg_test": lambda tests: bool(re.search(r"#\s*\[\s*test\s*\]", tests)),
    "go_test": lambda tests: bool(re.search(r"^\s*package\s", tests, re.M) and _GO_TEST.search(tests)),
    "append_go_test": lambda tests: bool(_GO_TEST.search(tests)) and not re.search(r"^\s*package\s", tests, re.M),
}
_KIND_DESCRIPTIONS = {
    "python": "Python statements with an assert or a check",
    "append_main": "a main function, or statements that assert, in a language other than Python",
    "append_cfg_test": "a Rust module with #[test] functions",
    "go_test": "a Go test file with a package line and Test functions",
    "append_go_test": "Go Test functions without a package line",
}
KINDS_WITH_TESTS = ("stdio", "files", *_MATCHES_KIND)
_FOREIGN_FRAMEWORK = re.compile(
    r"\b(?:boost/test|cppunit|CppUTest|criterion(?=/)|NUnit|Xunit|Microsoft\.VisualStudio\.TestTools)\b"
)
_DETECTION_ORDER = ("append_cfg_test", "go_test", "append_go_test", "append_main", "python")


def _detect_tests_kind(row: Row, tests: Any, read_fields: tuple[str, ...]) -> str:
    """Return the row's `tests_kind`, or infer one from its fields."""
    declared = fields.read_text_field(row, "tests_kind")
    if declared is not None:
        kind = declared.partition("+")[0]  # in "compile_only+stdout_contains", the output is not checked
        if kind not in list_kind_names():
            raise BadInput(f"tests_kind is {declared!r}; choose one of {', '.join(list_kind_names())}")
        if kind == "stdio" and tests is None:
            raise BadInput("tests_kind is 'stdio', but the row has no tests; expected a list of cases")
        return kind
    if row.get("cmd") or (row.get("files") and not _has_c_tests(row)):
        return "files"
    if tests is None:
        refuse_unread_tests(row, read_fields)
        return "compile_only"

    # Infer the kind from the form of the tests.
    if isinstance(tests, list):
        if not all(isinstance(test, str) for test in tests):
            return "stdio"
        return "append_main" if _has_test_code(row, "\n".join(tests)) else "python"

    if isinstance(tests, str):
        if _has_test_code(row, tests):
            return "append_main"
        for kind in _DETECTION_ORDER:
            if _MATCHES_KIND[kind](tests):
                return kind
        language = parse_language(fields.read_text_field(row, "language") or "")
        only_prints = find_stated_output(row, tests) is not None and not explain_syntax_error(tests)
        if language == "python" or (only_prints and not language):
            return "python"
        if framework := _FOREIGN_FRAMEWORK.search(tests):
            raise BadInput(
                f"tests is written for {framework[0]}, which haloforge does not run; write a main function that checks "
                "the answer (docs/reference/languages.md)"
            )
        raise BadInput(
            f"tests is a text ({shorten(tests)}) that fits no tests_kind; expected a list of cases, or name the "
            f"tests_kind: one of {', '.join(list_kind_names())}"
        )
    raise BadInput(f"tests is {shorten(tests)}; expected a list of cases, or a text in the answer's language")


def _parse_project(row: Row) -> dict[str, Any]:
    code_path = fields.read_text_field(row, "code_path")
    files = _parse_files(row, code_path)
    cmd = fields.read_text_field(row, "cmd")
    if not code_path or not cmd:
        raise BadInput(f"{'cmd' if code_path else 'code_path'} is missing; a project has files, code_path and cmd")
    return {"files": files, "code_path": code_path, "cmd": cmd}


def _parse_files(row: Row, code_path: str | None) -> dict[str, str]:
    """Read the row's `files`. Raises BadInput if one of them, or `code_path`, is no relative path."""
    files = row.get("files") or {}
    if not isinstance(files, dict):
        raise BadInput(f"files is {shorten(files)}; expected an object")

    answer_file = {code_path: ""} if code_path else {}
    for name, text in (answer_file | files).items():
        if not isinstance(text, str):
            raise BadInput(f"files: {name} is {shorten(text)}; expected a text")
        path = PurePosixPath(name)
        is_outside = path.is_absolute() or ".." in path.parts
        is_malformed = not path.parts or "\0" in name
        if is_outside or is_malformed:
            raise BadInput(f"files: {shorten(name)} is outside of the project; expected a relative path")
    return dict(files)


def import_checker(row: Row) -> Row | None:
    """Parse the row's checker, the program that decides whether an output is right. Raises BadInput."""
    value = row.get("checker")
    if value is None:
        return None
    has_source = isinstance(value, Mapping) and all(isinstance(value.get(key), str) for key in ("language", "code"))
    if not has_source:
        raise BadInput(f"checker is {shorten(value)}; expected an object with language, code and protocol")
    if value.get("protocol") not in PROTOCOLS:
        raise BadInput(f"checker: protocol is {shorten(value.get('protocol'))}; choose one of {', '.join(PROTOCOLS)}")
    if parse_language(value["language"]) is None:
        raise BadInput(f"checker: language is {shorten(value['language'])}, which haloforge does not know")
    full_score = fields.read_positive_field(dict(value), "full_score", float)
    return {name: value[name] for name in ("language", "code", "protocol")} | {"full_score": full_score}


def import_case(case: Any, index: int) -> Row:
    """Parse one stdin/stdout test case. `index` counts from 1 and is for the message of BadInput."""
    if not isinstance(case, Mapping):
        raise BadInput(f"test {index} is {shorten(case)}; expected an object with input and output")
    if unsupported := next((name for name in _UNSUPPORTED_CASE_FIELDS if case.get(name)), ""):
        raise BadInput(
            f"test {index} has {unsupported}, but a program only gets standard input, and must exit with 0; remove it"
        )

    input_and_output = {}
    for names in (INPUT_NAMES, OUTPUT_NAMES):
        present = [name for name in names if case.get(name) is not None]
        if not present and names is OUTPUT_NAMES:  # a program may need no input
            raise BadInput(f"test {index} has no expected output; add {' or '.join(names)} (it has {', '.join(case)})")
        value = case[present[0]] if present else ""
        other = next((name for name in present if case[name] != value), "")
        if other:
            raise BadInput(
                f"test {index} has {present[0]} and {other} with different values, but both mean the same; remove one"
            )

        if isinstance(value, int) and not isinstance(value, bool):  # not floats, whose original formatting is lost
            value = str(value)
        if not isinstance(value, str):
            raise BadInput(f"test {index}: {present[0]} is {shorten(value)}; expected a text")
        input_and_output[names[0]] = value
    return input_and_output
