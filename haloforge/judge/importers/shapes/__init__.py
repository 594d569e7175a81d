"""Translates rows of public datasets into haloforge's own fields (docs/reference/datasets.md).

Each code dataset has a profile. Rows that no verifier could check are refused with the reason: problems that use files
instead of stdin, interactive problems, and tests in modules that are not available.
"""

from __future__ import annotations

import logging
import re
from collections import Counter
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from functools import lru_cache, partial
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.judge.answers.detect import parse_language
from haloforge.judge.importers.field_use import FieldRecord
from haloforge.judge.importers.guesses.checks import says_no_tests
from haloforge.judge.importers.guesses.fields import read_bool_field, read_first_field
from haloforge.judge.importers.guesses.messages import is_conversation
from haloforge.judge.importers.shapes import bfcl, cases, functions, image_questions, image_sets, xlam
from haloforge.judge.importers.shapes.common import drop_fields, has_fields, parse_limits, read_text_field
from haloforge.judge.importers.shapes.packed import unpack_json
from haloforge.judge.importers.sources.files import parse_structure
from haloforge.judge.profiles import PROFILES, Profile, get_profile
from haloforge.judge.tasks.hints import add_starter
from haloforge.judge.tasks.values import Row

_log = logging.getLogger(__name__)

OWN_KEY = "own_fields"
"""Set this key to true in a row that resembles a public dataset's, but must not be read as one."""
_SOLUTION_LANGUAGES = {3: "python", 2: "cpp", "PYTHON3": "python", "CPP": "cpp"}
"""CodeContests' codes for the solution languages that can be judged."""


@dataclass(frozen=True, slots=True)
class RowFormat:
    name: str
    matches: Callable[[Row], bool]
    translate: Callable[[Row, FieldRecord], Row]
    """Returns the new and changed fields of a row. A value of None removes the field."""

    def is_measured(self, row: Row) -> bool:
        """Whether the row is one of the benchmark's evaluation tasks, and does not merely share their format."""
        return self.name in _IS_BENCHMARK_TASK and _IS_BENCHMARK_TASK[self.name](row)


def find_set_format(row: Row) -> RowFormat | None:
    """Return the format of the public dataset that the row matches, unless the row opts out with OWN_KEY."""
    if read_bool_field(row, OWN_KEY):
        return None
    return next((shape for shape in _list_possible_formats(frozenset(row)) if shape.matches(row)), None)


@lru_cache(maxsize=256)
def _list_possible_formats(names: frozenset[str]) -> list[RowFormat]:
    """Rule out the sets whose marks a row with these fields lacks. The rows of one file have few sets of fields."""

    def has_mark(mark: str) -> bool:
        return all(path.partition(".")[0] in names for path in mark.split())

    return [
        shape for shape in ROW_FORMATS if shape.name not in PROFILES or any(map(has_mark, PROFILES[shape.name].marks))
    ]


def find_origin(row: Row, shape: RowFormat | None, record: FieldRecord) -> Row:
    """Return the fields of the row's Origin. It has none if the row belongs to no public dataset."""
    if shape is None:
        return {}

    profile = get_profile(shape.name)
    solution, solution_language = find_solution(profile, row)
    if solution:
        record.note("solution to learn from", profile.solutions)
    return {
        "set_name": shape.name,
        "is_measured": shape.is_measured(row),
        "starter": functions.find_mbpp_head(row) if shape.name == "MBPP" else "",
        "solution": solution,
        "solution_language": solution_language,
    }


def report_sets(path: Path, names: Counter[str]) -> None:
    """Log which datasets a file's rows were read as. `names` counts the rows of each; "" stands for none."""
    for name in filter(None, names):
        profile = get_profile(name)
        if profile.name and not (profile.tests or profile.reader):
            continue  # its rows have haloforge's own fields
        tests = ", ".join(path for path in profile.tests if "." in path)  # nested fields, easily overlooked
        _log.info(
            '%s: %d of %d rows are read as %s%s; "%s": true in a row prevents that',
            path,
            names[name],
            names.total(),
            name,
            f" (tests in {tests})" if tests else "",
            OWN_KEY,
        )


def translate_row(row: Row, shape: RowFormat | None, record: FieldRecord, mapped: Row, hidden: Collection[str]) -> Row:
    """Translate a row of this format, or of none, into haloforge's own fields.

    Args:
        mapped: the fields that the user's mapping of columns has set. No format overrules them.
        hidden: see `ImportOptions`.

    Raises:
        BadInput: the row matches a known dataset, but is malformed or cannot be checked.
    """
    if shape is None:
        shape = next((form for form in _TEST_FORMATS if form.matches(row)), None)
    if shape:
        try:
            changes = shape.translate(_drop_other_questions(row, shape) if "prompt" in mapped else row, record)
        except (KeyError, TypeError, AttributeError, IndexError, ValueError) as e:
            reason = f"{e} is missing" if isinstance(e, KeyError) else f"one of {', '.join(row)} has another form ({e})"
            raise BadInput(f"the row looks like {shape.name}, but cannot be read as such: {reason}") from e

        # A format may still add starter code to a mapped prompt, or rewrite mapped tests.
        kept = {name: value for name, value in mapped.items() if name not in ("prompt", "tests")}
        row = {key: value for key, value in (row | changes | kept).items() if value is not None}

    row = image_questions.read_question(_parse_structures(row), record)
    if "choices" not in hidden:
        row = image_questions.show_text_options(row, record)
    return _add_question(row, record)


def _drop_other_questions(row: Row, shape: RowFormat) -> Row:
    other_questions = set(get_profile(shape.name).question) - {"prompt"}
    return row | drop_fields(*(path.partition(".")[0] for path in other_questions))


_STRUCTURED_FIELDS = ("tests", "test_cases", "files", "checker", "messages", "prompt")


def _parse_structures(row: Row) -> Row:
    """Parse the lists and objects that the row holds as strings, as CSV files do."""
    parsed = {name: parse_structure(row[name]) for name in _STRUCTURED_FIELDS if isinstance(row.get(name), str)}
    if not is_conversation(parsed.get("prompt")):
        parsed.pop("prompt", None)
    return {**row, **parsed}


_QUESTION_FIELDS = ("messages", "question", "problem", "Problem", "instruction", "description")
"""The fields in which other datasets hold the prompt."""


def _add_question(row: Row, record: FieldRecord) -> Row:
    """Return `row` with its question under `prompt`."""
    if row.get("prompt") or row.get("text"):
        return row
    name = next((name for name in _QUESTION_FIELDS if row.get(name)), None)
    if name is None:
        return row
    record.move("prompt", name)
    other_fields = {key: value for key, value in row.items() if key != name}
    return other_fields | {"prompt": row[name]}


def _has_foreign_tests(row: Row) -> bool:
    """Whether `tests` or `test_cases` is in another dataset's form: {inputs, outputs}, or cases with a type."""
    if says_no_tests(row):
        return False
    tests = parse_structure(row.get("tests") or row.get("test_cases"))
    if isinstance(tests, list):
        return any(_has_any_key(case, "testtype", "type", "fn_name") for case in tests)
    return _has_any_key(tests, "inputs", "input", "stdin")


def _has_any_key(value: Any, *keys: str) -> bool:
    return isinstance(value, Mapping) and any(key in value for key in keys)


def _has_cases_as_columns(row: Row) -> bool:
    return row.get("tests") is None and cases.has_cases(row)


def _read_foreign_tests(row: Row, record: FieldRecord) -> Row:
    record.move("tests", "tests" if row.get("tests") else "test_cases")
    tests = row.get("tests") or row.get("test_cases")
    return drop_fields("test_cases") | cases.parse_checks(tests, "tests", starter=str(row.get("prompt") or ""))


def _has_benchmark_id(row: Row) -> bool:
    """Whether the row's id is a benchmark's, such as "HumanEval/3", "Mbpp/7", or "CPP/0" as in HumanEval-X."""
    name = str(row.get("task_id", row.get("name")))
    match = re.match(r"([A-Za-z]+)[/_]\d", name)
    if not match:
        return False
    prefix = match[1]
    is_language = prefix[0].isupper() and bool(parse_language(prefix))
    return is_language or prefix in ("HumanEval", "Mbpp", "mbpp", "BigCodeBench")


def read_path(row: Row, path: str) -> Any:
    """Return the value at "name" or "name.inner", or None. The outer field may be a JSON string."""
    name, _, inner = path.partition(".")
    if not inner:
        return row.get(name)
    value = parse_structure(row.get(name))
    return value.get(inner) if isinstance(value, Mapping) else None


def is_of_set(profile: Profile, row: Row) -> bool:
    """Whether the row has all fields of one of the profile's `marks`, and matches all its `where` patterns."""
    for mark in profile.marks:
        if all(read_path(row, path) is not None for path in mark.split()):
            return all(re.fullmatch(pattern, str(row.get(name))) for name, pattern in profile.where.items())
    return False


def translate_set_row(profile: Profile, row: Row, record: FieldRecord) -> Row:
    """Return the new and changed fields of a dataset's row; None removes a field.

    The row's own settings take priority over the profile's.
    """
    for name, reason in profile.refused.items():
        if row.get(name):
            raise BadInput(f"{name} is set: {reason}; only a fixed stdin and stdout are supported")

    consumed_fields = (*profile.question, *profile.tests, profile.solutions, profile.reference, *profile.unused)
    dropped_columns = [path.partition(".")[0] for path in consumed_fields if path and path != "code"]
    changes = drop_fields(*dropped_columns)

    id_field = read_first_field(row, ("id", *profile.id))
    question_path = next((path for path in profile.question if read_path(row, path)), "")
    question = read_path(row, question_path) or None
    record.note("id", id_field or "id")
    record.note("prompt", question_path.partition(".")[0])
    if row.get(profile.reference):
        record.move("reference", profile.reference)
    changes |= {
        "prompt": question,
        "graded_as": row.get("graded_as") or profile.name,
        "id": row[id_field] if id_field else None,
        "language": row.get("language") or profile.language,
        "reference": row.get(profile.reference) or row.get("reference"),
    }

    if profile.tests:
        starter = read_text_field(row, "starter_code")
        record.note("prompt", "starter_code")
        record.move("tests", *(path.partition(".")[0] for path in profile.tests))
        changes |= _read_tests(profile, row, starter or str(question)) | drop_fields("starter_code")
        if not profile.time_limit_s:  # a profile's own limit replaces the row's
            changes |= parse_limits(row, record)
        changes["prompt"] = add_starter(question, starter) if isinstance(question, str) else question
    if profile.time_limit_s and "time_limit_s" not in row:
        changes["time_limit_s"] = profile.time_limit_s
    if profile.reader:
        changes |= resolve_name(f"{__name__}.{profile.reader}")({**row, "prompt": question}, record)
    if changes["prompt"]:
        record.move("prompt")
    return changes


def _read_tests(profile: Profile, row: Row, starter: str) -> Row:
    values = {path: read_path(row, path) for path in profile.tests}
    groups = {path: value for path, value in values.items() if value}
    if len(profile.tests) > 1:
        all_cases = []
        for path, value in groups.items():
            all_cases += cases.list_cases(unpack_json(value, path), path)
        groups = {"tests": all_cases}

    name, tests = next(iter(groups.items()), ("tests", []))
    test_fields = cases.parse_checks(tests, name, starter, read_path(row, "metadata.func_name"), profile.calls)
    if profile.removes_cr and test_fields.get("tests_kind") == "stdio":
        test_fields["tests"] = [_remove_carriage_returns(case) for case in test_fields["tests"]]
    return test_fields


def _remove_carriage_returns(case: Row) -> Row:
    return {key: re.sub(r"\r$", "", case[key], flags=re.M) for key in ("input", "output")}


def find_solution(profile: Profile, row: Row) -> tuple[str, str | None]:
    """Return the row's first solution that can be judged, and its language if the row names it; else ("", None)."""
    value = parse_structure(row.get(profile.solutions))
    is_table = isinstance(value, Mapping) and all(isinstance(value.get(key), list) for key in ("language", "solution"))
    if is_table:
        columns = zip(value["language"], value["solution"], strict=False)
        value = [{"language": declared, "solution": code} for declared, code in columns]
    solutions = value if isinstance(value, list) else [value]

    row_language = parse_language(str(row.get("language")))
    for solution in solutions:
        code = solution
        language = None
        if isinstance(solution, Mapping):
            code = solution.get("solution")
            declared = solution.get("language")
            language = _SOLUTION_LANGUAGES.get(declared) if isinstance(declared, int | str) else None
            if language is None or row_language not in (None, language):
                continue
        if isinstance(code, str) and code.strip():
            return code.replace("\r\n", "\n"), language
    return "", None


_IS_BENCHMARK_TASK = {
    "LiveCodeBench": has_fields("contest_date", "platform"),
    "MBXP": functions.is_measured_in_mbxp,
    "MBPP": functions.is_measured_in_mbpp,
    **dict.fromkeys(("EvalPlus", "HumanEval", "HumanEval-X", "BigCodeBench", "MultiPL-E"), _has_benchmark_id),
}
"""For each benchmark, the test that tells its evaluation tasks from rows that only share their format."""

ROW_FORMATS = (
    *(
        RowFormat(name, partial(is_of_set, profile), partial(translate_set_row, profile))
        for name, profile in PROFILES.items()
    ),
    RowFormat("BFCL", bfcl.is_bfcl_row, bfcl.translate_bfcl_row),
    RowFormat("xLAM", xlam.is_xlam_row, xlam.translate_xlam_row),
    RowFormat("TextVQA", has_fields("image_classes", "question", "answers"), image_sets.read_with(image_sets.text_vqa)),
    RowFormat("DocVQA", has_fields("questionId", "docId", "answers"), image_sets.read_with(image_sets.doc_vqa)),
    RowFormat("ChartQA", has_fields("human_or_machine", "query"), image_sets.read_with(image_sets.chart_qa)),
    RowFormat("MathVista", has_fields("pid", "answer_type", "question"), image_sets.read_with(image_sets.math_vista)),
)
"""The known sets, in the order in which they are tried."""

_TEST_FORMATS = (
    RowFormat("verl", has_fields("reward_model"), cases.read_reward_model),
    RowFormat("a test case", _has_cases_as_columns, cases.cases_in_the_row),
    RowFormat("inputs and outputs", _has_foreign_tests, _read_foreign_tests),
)
"""Test formats that belong to no particular dataset."""
