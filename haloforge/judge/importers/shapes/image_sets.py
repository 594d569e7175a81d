"""Reads rows of public image datasets as tasks, with the standard prompt and the right answers.

The prompts are worded as in lmms-eval, so that scores can be compared. They never include OCR text of the images,
which would make it another benchmark.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.judge.importers.field_use import FieldRecord
from haloforge.judge.tasks.values import Row

_SHORT_ANSWER_INSTRUCTION = "Answer the question using a single word or phrase."
_DECIMAL_PLACES = {1: "one decimal place", 2: "two decimal places"}


def read_with(convert: Callable[[Row], Row]) -> Callable[[Row, FieldRecord], Row]:
    """Wrap one of the readers below for a RowFormat, so that the task replaces the dataset's fields."""

    def translate(row: Row, record: FieldRecord) -> Row:
        for target, names in _SOURCE_FIELDS[convert].items():
            record.move(target, *names.split())
        return {**dict.fromkeys(row.keys() - {"id", "evaluation_only"}), **convert(row)}

    return translate


def _task(id_: Any, image: Any, lines: Sequence[str], answers: Any, metric: str, category: Any = None) -> Row:
    answer_list = answers if isinstance(answers, list) else [answers]
    row = {
        "id": None if id_ is None else str(id_),
        "prompt": "\n".join(lines),
        "image": image,
        "answers": [answer for answer in answer_list if answer not in (None, "")],
        "metric": metric,
        "category": category,
    }
    return {key: value for key, value in row.items() if value not in (None, [])}


def _text(row: Row, name: str) -> str:
    if not isinstance(row.get(name), str):
        raise BadInput(f"it has no {name}, as rows of this set have; it has {', '.join(row) or 'nothing'}")
    return str(row[name])


def text_vqa(row: Row) -> Row:
    """Read a TextVQA row, which has the answers of ten people."""
    question = _text(row, "question").capitalize()
    return _task(
        row.get("question_id"), row.get("image"), [question, _SHORT_ANSWER_INSTRUCTION], row.get("answers"), "textvqa"
    )


def doc_vqa(row: Row) -> Row:
    return _task(
        row.get("questionId"),
        row.get("image"),
        [_text(row, "question"), _SHORT_ANSWER_INSTRUCTION],
        row.get("answers"),
        "anls",
    )


def chart_qa(row: Row) -> Row:
    """Read a ChartQA row. Human questions are harder than generated ones, and are usually reported separately."""
    category = {0: "human", 1: "machine"}.get(row.get("human_or_machine", -1))
    lines = [_text(row, "query"), "Answer the question with a single word."]
    return _task(None, row.get("image"), lines, row.get("label"), "relaxed", category)


def real_world_qa(row: Row) -> Row:
    """Read a RealWorldQA row, whose question already says whether a letter, a word or a number is wanted."""
    return _task(None, row.get("image"), [_text(row, "question").strip()], row.get("answer"), "exact")


def math_vista(row: Row) -> Row:
    """Read a MathVista row. Ask for the bare answer, which rules can compare; the official score uses an LLM."""
    choices = row.get("choices") or []
    answer = row.get("answer")
    answer_type = row.get("answer_type")
    question = _text(row, "question") + (f" (Unit: {row['unit']})" if row.get("unit") else "")
    options = {chr(ord("A") + index): choice for index, choice in enumerate(choices)}

    answers = [answer]
    if choices:
        instruction = "Answer with the option's letter from the given choices directly."
        answers = [letter for letter, choice in options.items() if choice == answer]
        if answer not in list(options):  # as a text, "B" would name another option
            answers.append(answer)
    elif answer_type == "list":
        instruction = "Answer the question using a Python list."
    elif answer_type == "float":
        places = _DECIMAL_PLACES.get(int(row.get("precision") or 0))
        instruction = f"Answer the question using a single floating-point number{f' with {places}' if places else ''}."
    else:
        instruction = "Answer the question using a single integer number."

    lines = [question, *(f"{letter}. {choice}" for letter, choice in options.items()), instruction]
    category = (row.get("metadata") or {}).get("task")
    image = row.get("decoded_image") or row.get("image")
    return _task(row.get("pid"), image, lines, answers, "exact", category)


_SOURCE_FIELDS: dict[Callable[[Row], Row], dict[str, str]] = {
    text_vqa: {"id": "question_id", "prompt": "question"},
    doc_vqa: {"id": "questionId", "prompt": "question"},
    chart_qa: {"prompt": "query", "answers": "label", "category": "human_or_machine"},
    math_vista: {
        "id": "pid",
        "prompt": "question unit choices answer_type precision",
        "answers": "answer",
        "category": "metadata",
        "images": "decoded_image image",
    },
}
"""For each reader, the set's fields from which it makes each of haloforge's."""
