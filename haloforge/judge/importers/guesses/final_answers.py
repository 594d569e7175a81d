"""Reads rows that have an expected final answer instead of tests, such as GSM8K, MATH and verl's `ground_truth`."""

from __future__ import annotations

import logging
import re
from collections.abc import Mapping
from functools import cache
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.records import MATH
from haloforge.judge.answers.detect import parse_language
from haloforge.judge.answers.final_answer import find_final_answer, list_boxes
from haloforge.judge.importers.field_use import FieldRecord
from haloforge.judge.importers.guesses import fields
from haloforge.judge.importers.guesses.gym_rows import has_gym_scorer, import_gym_answers
from haloforge.judge.importers.sources.files import parse_structure
from haloforge.judge.tasks.values import Row, shorten

_log = logging.getLogger(__name__)

ANSWER_FIELDS = ("answers", "answer", "Answer", "final_answer", "expected_answer", "ground_truth")
MAX_ANSWER_CHARACTERS = 10_000
WANTED_ANSWER = (
    f"a final answer of at most {MAX_ANSWER_CHARACTERS:,} characters that is no program, or a worked solution that has "
    "it in \\boxed{} or behind ####"
)
_MAX_RESULT_CHARACTERS = 500
"""A longer `solution` counts as an explanation, and not as a final answer."""
_CODE_TASK_FIELDS = ("tests", "test_cases", "files", "cmd", "entry_point")
_CODE = re.compile(
    r"\b(?:def \w+\(|print\(|assert(?:\(| .*[(=])|lambda[ \w,]*:)|```|#include"
    r"|(?:^|[:;{] ?)(?:return|import|from \S+ import) (?![\w'’,;-]+ [\w'’ ,;-]+[.!?]?$)\S"  # but no sentence
    r"|(?:\w\(|\w =|\A(?i:select)\b).*(?<![\\$]);\s*$"
)
"""Matches signs that an expected answer is a program."""
_MAY_BE_TESTS = re.compile(
    r"\A\s*(?:[\[{]\s*)?[\[{]\s*[\]}]|\A\s*\[?\s*\{\s*[\"']|\bassert |\n.*[\w!]\(|\w\(.*\n|;\s*$"
)
"""Matches test cases written as JSON, and code that `_CODE` misses."""
_ASKS_FOR_STRUCTURE = re.compile(r"\b(?:an?|the|as|Python) (?:\w+ )?(?:list|array)\b|\bJSON\b|\bsort\b|\[[\"']", re.I)
_NOT_A_BARE_RESULT = re.compile(
    r"(?<![\\a-zA-Z])(?!sqrt|sin|cos|tan|log|exp|arc)[a-zA-Z_]{3,}[(\[]|\w\.[a-z]{2}|==|=>|\s--?[a-z]+(?:\s|$)"
    r"|(?i:\Aselect\b)|(?:(?<![\\\w])[a-zA-Z]{2,}\W+){4}"
)
"""Matches signs that a `solution` is a line of code, a command or an explanation."""
_MISSING_VALUE = re.compile(r"(?i:#?n/a|n\.a\.|nan|null|<na>|tbd|todo)|NA|#[A-Z/0]+[!?]|[-–—?]+")
"""Matches what spreadsheets and pandas write for a missing value: N/A, NaN, #DIV/0!, a dash."""
_DECIMAL_COMMA = re.compile(
    r"[$€]? ?-?(?:(?:\d+|\d{1,3}(?:\.\d{3})+),(?:\d{1,2}|\d{4,})|(?:0|\d{1,3}(?:\.\d{3})+),\d{3})"
    r"(?: ?(?:[%€]|[a-zA-Z]+))?"
)
"""Matches a number whose comma may be a decimal mark, such as 2,5 or 1.234,56, but not 1,000."""
_ASKS_FOR_LIST = re.compile(
    r"\bcommas?\b|\b(?:all|both|two|values|roots|solutions|zeros|numbers|integers|pair|coordinates|respectively)\b",
    re.I,
)


def find_answer_field(row: Row) -> str:
    """Return the field with the row's expected answer; "" if the row is a task for a program."""
    kind = row.get("tests_kind")
    has_code_fields = any(row.get(name) for name in _CODE_TASK_FIELDS)
    if kind != "answers" and (kind or has_code_fields or _names_language(row)):
        return ""

    if has_gym_scorer(row):  # it may have no expected answer, or one that looks like code
        return next((name for name in ANSWER_FIELDS if name in row), "answer")

    # Beside `final_answer`, an `answer` in prose is the explanation.
    is_explained = isinstance(row.get("answer"), str) and _has_value(row, "final_answer")
    if is_explained and not _gives_final_answer(row["answer"]):
        row = {**row, "answer": None}

    for name in ANSWER_FIELDS:
        if _has_value(row, name):
            return name if kind or read_answers(row[name]) else ""
    return "solution" if _gives_final_answer(row.get("solution")) else ""


def _gives_final_answer(solution: Any) -> bool:
    """Whether a row's `solution` marks its final answer, or is only a short result."""
    text = str(solution).strip()
    answers = () if "```" in text else read_answers(solution)
    if not answers:
        return False
    is_marked = answers != (text,)
    if is_marked:
        return True

    is_short_line = "\n" not in text and len(text) <= _MAX_RESULT_CHARACTERS
    return is_short_line and not _NOT_A_BARE_RESULT.search(text) and not _MAY_BE_TESTS.search(text)


def _has_value(row: Row, name: str) -> bool:
    """Whether the field is filled in. The text "[]" counts as missing, unless the question asks for a list."""
    if row.get(name) == "[]":
        return name != "answers" and bool(_ASKS_FOR_STRUCTURE.search(str(row.get("prompt"))))
    return row.get(name) not in (None, "", [])


def import_answers(row: Row, name: str, question: str, record: FieldRecord) -> Row:
    """Import the expected answer. Raises BadInput, also for a placeholder like N/A, or an ambiguous value like 2,5."""
    record.note("answers" if name == "answers" else "answer", name)
    record.keep("metric")
    if has_gym_scorer(row):
        record.note("scorer", "metadata")
        return import_gym_answers(row, name)

    value = row[name]
    if name != "answers":
        _check_list(name, value, question)
    elif _spells_list(value):
        value = parse_structure(value)
    answers = read_answers(value, question)
    if not answers:
        raise BadInput(f"{name} is {shorten(row[name])}; expected {WANTED_ANSWER}")

    metric = fields.read_text_field(row, "metric")
    if metric not in (None, "", MATH):
        raise BadInput(f"metric is {metric!r}, which is for tasks with images; leave it out")

    for answer in answers:
        if _MISSING_VALUE.fullmatch(answer):
            raise BadInput(
                f"{name} is {answer!r}, which tables write for a missing value; fill it in, or write "
                f"\\text{{{answer}}} if that is the answer"
            )
        if _DECIMAL_COMMA.fullmatch(answer) and "\\boxed" not in str(row[name]):
            _check_comma(name, answer, question, is_list=bool(metric) or bool(_ASKS_FOR_LIST.search(question)))
    return {"answers": list(answers), "metric": MATH}


def _check_comma(name: str, value: str, question: str, is_list: bool) -> None:
    """Refuse a value such as 2,5. If the row suggests a list, only warn, unless the question mentions commas."""
    as_decimal = value.replace(".", "").replace(",", ".")
    as_list = value.replace(",", ", ")
    if not is_list:
        raise BadInput(
            f"{name} is {value!r}, which is ambiguous; write {as_decimal!r} for a number, {as_list!r} for two"
        )
    if "comma" not in question:
        _log.warning("%s %r is read as two numbers; write %r if it is one", name, value, as_decimal)


def _check_list(name: str, value: Any, question: str) -> None:
    """Refuse, or warn of, a list that could be either one answer or several accepted answers."""
    asks_for_list = _ASKS_FOR_STRUCTURE.search(question)
    if asks_for_list and isinstance(value, list) and len(value) > 1:
        raise BadInput(
            f"{name} is {shorten(value)}, which may be one answer or several; write it as a text if the whole list is "
            'the answer, or call the field "answers" if each member is right'
        )
    if not asks_for_list and _spells_list(value) and len(parse_structure(value)) > 1:
        _warn_of_list(name)


@cache  # once, and not for each row
def _warn_of_list(name: str) -> None:
    _log.warning('%s is a text that spells a list, and is read as one answer; several belong into "answers"', name)


def _spells_list(value: Any) -> bool:
    """Whether the value is a text such as `["a", "b"]`."""
    begins_like_list = isinstance(value, str) and value.lstrip().startswith(('["', "['"))
    return begins_like_list and parse_structure(value) != value


def read_answers(value: Any, question: str = "") -> tuple[str, ...]:
    """Return the accepted final answers that a value holds, or none if it is something else, such as code.

    A string is one answer, even if it looks like a list. Datasets wrap a single answer as `["72"]`, so a list of one is
    unwrapped unless the question asks for a list.
    """
    if _spells_list(value) and len(parse_structure(value)) == 1 and not _ASKS_FOR_STRUCTURE.search(question):
        value = parse_structure(value)

    members = value if isinstance(value, list) else [value]
    answers = [_read_answer(member) for member in members]
    return tuple(answers) if all(answers) else ()


def read_ground_truth(value: Any, question: str = "") -> tuple[str, ...]:
    """Like `read_answers`, for verl's `ground_truth`, which may hold tests as well."""
    answers = read_answers(value, question)
    return () if any(map(_MAY_BE_TESTS.search, answers)) else answers


def _read_answer(value: Any) -> str:
    """Return the final answer in a value, which may be a worked solution, or "" if there is none."""
    if value is None or isinstance(value, Mapping | list):
        return ""

    text = str(value).replace("\r\n", "\n").strip()
    if last_line := re.search(r"^#### *(?![#. ]*\Z)(.+)\Z", text, re.M):  # GSM8K's "#### 72", but not a maze's wall
        text = last_line[1]
    elif boxes := list_boxes(text):
        text = ", ".join(boxes)
    elif last_line := re.search(r"\nA: (.+)\Z", text):
        text = last_line[1]
    elif _may_be_worked_solution(text):
        final_answer = find_final_answer(text)
        text = final_answer.text if final_answer.is_marked else text

    # Put LaTeX on one line. Formulas on separate lines become a comma-separated list.
    if "\\begin{" in text or re.fullmatch(r"(?:\$|\\[\[(]).*(?:\$|\\[\])])\.?", text, re.S):
        text = " ".join(re.sub(r"(?<=[^$]\$)\s*\n\s*(?=\$[^$])", ", ", text).split())
    return "" if len(text) > MAX_ANSWER_CHARACTERS or _CODE.search(text) else text


def _may_be_worked_solution(text: str) -> bool:
    if "\n" not in text and "<answer>" not in text:
        return False
    return "```" not in text and not _CODE.search(text)


def _names_language(row: Row) -> bool:
    """Return whether the row names a programming language. Maths datasets have "en" in that field."""
    return bool(parse_language(str(row.get("language") or "")))
