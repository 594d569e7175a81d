"""Rows of public sets, turned into haloforge's own (docs/reference/datasets.md). Sets of code have a profile each.

What a set has and a verifier could not check is refused by name: files instead of stdin, interactive problems,
tests in modules that are not there.
"""

from __future__ import annotations

import logging
import re
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.records import Origin
from haloforge.judge.answers.detect import parse_language
from haloforge.judge.profiles import PROFILES, Profile, get_profile
from haloforge.judge.tasks.checks import says_no_tests
from haloforge.judge.tasks.fields import read_bool_field
from haloforge.judge.tasks.files import Row, parse_structure
from haloforge.judge.tasks.messages import is_conversation
from haloforge.judge.tasks.shapes import cases, functions, image_questions, image_sets
from haloforge.judge.tasks.shapes.cases import unpack_json
from haloforge.judge.tasks.shapes.common import add_starter, drop_fields, has_fields, parse_limits, read_text_field

_log = logging.getLogger(__name__)

OWN_KEY = "own_fields"
"""True in a row that only looks like one of a public set."""
_SOLUTION_LANGUAGES = {3: "python", 2: "cpp", "PYTHON3": "python", "CPP": "cpp"}
"""CodeContests' codes for the solution languages that can be judged."""


@dataclass(frozen=True, slots=True)
class RowFormat:
    name: str
    matches: Callable[[Row], bool]
    translate: Callable[[Row], Row]
    """Returns the new and changed fields of a row. A value of None removes the field."""

    def is_measured(self, row: Row) -> bool:
        """Whether the row is a task of the benchmark itself."""
        return self.name in _IS_MEASURED and _IS_MEASURED[self.name](row)


def find_set_format(row: Row) -> RowFormat | None:
    """Return the public set whose shape the row has, unless the row says that it is of none."""
    if read_bool_field(row, OWN_KEY):
        return None
    return next((shape for shape in ROW_FORMATS if shape.matches(row)), None)


def find_origin(row: Row, shape: RowFormat | None) -> Origin:
    """Return the row's Origin, which is empty if the row belongs to no public dataset."""
    if shape is None:
        return Origin()
    starter = functions.find_mbpp_head(row) if shape.name == "MBPP" else ""
    return Origin(shape.name, shape.is_measured(row), "", starter, *find_solution(get_profile(shape.name), row))


def report_sets(path: Path, names: Counter[str]) -> None:
    """Log which datasets a file's rows were read as. `names` counts the rows of each; "" stands for none."""
    for name in filter(None, names):
        tests = ", ".join(path for path in get_profile(name).tests if "." in path)  # where they are easily overlooked
        _log.info(
            '%s: %d of %d rows are read as %s%s; "%s": true in a row prevents that',
            path,
            names[name],
            names.total(),
            name,
            f" (tests in {tests})" if tests else "",
            OWN_KEY,
        )


def translate_row(row: Row, shape: RowFormat | None) -> Row:
    """Translate a row of this format, or of none, into haloforge's own fields.

    Raises:
        BadInput: the row is of a known set, and cannot be checked or is not as that set is.
    """
    if shape := shape or next((form for form in _FORMS_OF_TESTS if form.matches(row)), None):
        try:
            row = {**row, **shape.translate(row)}
        except (KeyError, TypeError, AttributeError, IndexError, ValueError) as e:
            why = f"{e} is missing" if isinstance(e, KeyError) else f"one of {', '.join(row)} has another form ({e})"
            raise BadInput(f"the row looks like {shape.name}, but cannot be read as such: {why}") from e
        row = {key: value for key, value in row.items() if value is not None}
    return _add_question(image_questions.read_question(_parse_structures(row)))


_STRUCTURED = ("tests", "test_cases", "files", "checker", "messages", "prompt")


def _parse_structures(row: Row) -> Row:
    """Parse the lists and objects that the row holds as strings, as CSV files do."""
    found = {name: parse_structure(row[name]) for name in _STRUCTURED if isinstance(row.get(name), str)}
    if not is_conversation(found.get("prompt")):
        found.pop("prompt", None)
    return {**row, **found}


_QUESTIONS = ("messages", "question", "problem", "Problem", "instruction", "description")
"""The fields in which other datasets hold the prompt."""


def _add_question(row: Row) -> Row:
    """Return `row` with its question under `prompt`."""
    if row.get("prompt") or row.get("text"):
        return row
    name = next((name for name in _QUESTIONS if row.get(name)), None)
    return {**{key: value for key, value in row.items() if key != name}, "prompt": row[name]} if name else row


def _has_foreign_tests(row: Row) -> bool:
    """Whether our own field of tests has the form of another set: {inputs, outputs}, or cases with types."""
    if says_no_tests(row):
        return False
    tests = parse_structure(row.get("tests") or row.get("test_cases"))
    if isinstance(tests, list):
        return any(isinstance(case, Mapping) and {"testtype", "type", "fn_name"} & {*case} for case in tests)
    return isinstance(tests, Mapping) and bool({"inputs", "input", "stdin"} & {*tests})


def _has_benchmark_id(row: Row) -> bool:
    name = str(row.get("task_id", row.get("name")))
    found = re.match(r"([A-Za-z]+)[/_]\d", name)
    is_language = found and found[1][0].isupper() and parse_language(found[1])
    return bool(is_language or (found and found[1] in ("HumanEval", "Mbpp", "mbpp", "BigCodeBench")))


def read_path(row: Row, path: str) -> Any:
    """Return the value at "name" or "name.inner", also where the outer one is JSON in a text; None if there is none."""
    name, _, inner = path.partition(".")
    if not inner:
        return row.get(name)
    value = parse_structure(row.get(name))
    return value.get(inner) if isinstance(value, Mapping) else None


def is_of_set(profile: Profile, row: Row) -> bool:
    return any(all(read_path(row, path) is not None for path in mark.split()) for mark in profile.marks) and all(
        re.fullmatch(pattern, str(row.get(name))) for name, pattern in profile.where.items()
    )


def translate_set_row(profile: Profile, row: Row) -> Row:
    """Return the new and changed fields of a dataset's row; None removes one. The row's rules beat the dataset's."""
    for name, what in profile.refused.items():
        if row.get(name):
            raise BadInput(f"{name} is set: {what}; only a fixed stdin and stdout are supported")
    read = (*profile.question, *profile.tests, profile.solutions, profile.reference, *profile.unused)
    found = drop_fields(*(path.partition(".")[0] for path in read if path and path != "code"))
    asked = next(filter(None, (read_path(row, path) for path in profile.question)), None)
    found |= {
        "prompt": asked,
        "graded_as": row.get("graded_as") or profile.name,
        "id": next((row[name] for name in ("id", *profile.id) if row.get(name) is not None), None),
        "language": row.get("language") or profile.language,
        "reference": row.get(profile.reference) or row.get("reference"),
    }
    if profile.tests:
        starter = read_text_field(row, "starter_code")
        found |= _read_tests(profile, row, starter or str(asked)) | drop_fields("starter_code")
        found |= {} if profile.time_limit_s else parse_limits(row)  # a grader with a limit of its own reads none
        found["prompt"] = add_starter(asked, starter) if isinstance(asked, str) else asked
    if profile.time_limit_s and "time_limit_s" not in row:
        found["time_limit_s"] = profile.time_limit_s
    if profile.reader:
        found |= resolve_name(f"{__name__}.{profile.reader}")({**row, "prompt": asked})
    return found


def _read_tests(profile: Profile, row: Row, starter: str) -> Row:
    groups = {path: value for path in profile.tests if (value := read_path(row, path))}
    if len(profile.tests) > 1:
        joined = [case for path, value in groups.items() for case in cases.list_cases(unpack_json(value, path), path)]
        groups = {"tests": joined}
    name, tests = next(iter(groups.items()), ("tests", []))
    found = cases.parse_checks(tests, name, starter, read_path(row, "metadata.func_name"), profile.calls)
    if profile.removes_cr and found.get("tests_kind") == "stdio":
        found["tests"] = [
            {key: re.sub(r"\r$", "", case[key], flags=re.M) for key in ("input", "output")} for case in found["tests"]
        ]
    return found


def find_solution(profile: Profile, row: Row) -> tuple[str, str | None]:
    """Return the row's first solution that can be judged, and its language if the row names it; else ("", None)."""
    value = parse_structure(row.get(profile.solutions))
    if isinstance(value, Mapping) and all(isinstance(value.get(key), list) for key in ("language", "solution")):
        columns = zip(value["language"], value["solution"], strict=False)
        value = [{"language": declared, "solution": code} for declared, code in columns]
    solutions = value if isinstance(value, list) else [value]

    wanted = parse_language(str(row.get("language")))
    for solution in solutions:
        code = solution
        language = None
        if isinstance(solution, Mapping):
            code = solution.get("solution")
            declared = solution.get("language")
            language = _SOLUTION_LANGUAGES.get(declared) if isinstance(declared, int | str) else None
            if language is None or wanted not in (None, language):
                continue
        if isinstance(code, str) and code.strip():
            return code.replace("\r\n", "\n"), language
    return "", None


_IS_MEASURED = {
    "LiveCodeBench": has_fields("contest_date", "platform"),
    "MBXP": functions.is_measured_in_mbxp,
    "MBPP": functions.is_measured_in_mbpp,
    **dict.fromkeys(("EvalPlus", "HumanEval", "HumanEval-X", "BigCodeBench", "MultiPL-E"), _has_benchmark_id),
}
"""How the tasks of a benchmark are told from others that only have their shape."""

ROW_FORMATS = (
    *(
        RowFormat(name, partial(is_of_set, profile), partial(translate_set_row, profile))
        for name, profile in PROFILES.items()
    ),
    RowFormat("TextVQA", has_fields("image_classes", "question", "answers"), image_sets.read_with(image_sets.text_vqa)),
    RowFormat("DocVQA", has_fields("questionId", "docId", "answers"), image_sets.read_with(image_sets.doc_vqa)),
    RowFormat("ChartQA", has_fields("human_or_machine", "query"), image_sets.read_with(image_sets.chart_qa)),
    RowFormat("MathVista", has_fields("pid", "answer_type", "question"), image_sets.read_with(image_sets.math_vista)),
)
"""The known sets, in the order in which they are tried."""

_FORMS_OF_TESTS = (
    RowFormat("verl", has_fields("reward_model"), cases.read_reward_model),
    RowFormat("a test case", lambda row: not has_fields("tests")(row) and cases.has_cases(row), cases.cases_in_the_row),
    RowFormat(
        "inputs and outputs",
        _has_foreign_tests,
        lambda row: {
            **drop_fields("test_cases"),
            **cases.parse_checks(row.get("tests") or row.get("test_cases"), "tests", str(row.get("prompt") or "")),
        },
    ),
)
"""Ways to write tests that belong to no set."""
