"""Reads other datasets' questions: multiple choice, and conversations and placeholders that have images."""

from __future__ import annotations

import re
from collections.abc import Mapping
from itertools import takewhile
from string import ascii_uppercase
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.judge.answers.options import find_options, list_right_answers
from haloforge.judge.importers.field_use import FieldRecord
from haloforge.judge.importers.guesses.fields import read_first_field
from haloforge.judge.importers.guesses.final_answers import find_answer_field
from haloforge.judge.importers.guesses.images import is_image_name
from haloforge.judge.importers.guesses.messages import CONVERSATION_FIELDS, is_conversation, parse_turns
from haloforge.judge.importers.shapes.common import drop_fields, read_text_field
from haloforge.judge.importers.sources.files import parse_structure
from haloforge.judge.messages import format_messages
from haloforge.judge.tasks.values import Row, shorten

_OPTION_LIST_FIELDS = ("options", "choices")
_OPTION_COLUMN_PATTERNS = ("{}", "choice_{}", "option_{}")
"""Patterns for field names in rows that have one field per option; {} is the option's letter."""
_INDEX_FIELDS = ("answer_index", "answer_idx", "correct_choice_idx")
"""Fields that hold the right option's index."""
_QUESTION_FIELDS = ("prompt", "question", "text", "problem", "messages")
_ANSWER_FIELDS = ("answer", "answers")
_NUMBERED_IMAGE_FIELDS = tuple(f"image_{number}" for number in range(1, 10))
_IMAGE_PLACEHOLDER = re.compile(
    r"<\|vision_start\|><\|image_pad\|><\|vision_end\|>|<\|?image[ _-]?(\d)?\|?>|<image_placeholder>|<ImageHere>"
    r"|<start_of_image>|\[IMG\]"
)
"""Matches the image placeholders of several models, and captures the number in one such as `<image 2>`."""


def read_question(row: Row, record: FieldRecord) -> Row:
    """Move the row's images, question and right answers into haloforge's fields."""
    for step in (_gather_images, _take_answer, _take_solution, _show_options):
        changes = step(row, record)
        if changes:
            row = {key: value for key, value in {**row, **changes}.items() if value is not None}
        if not _has_images(row) or row.get("tests"):
            break
    return row


def show_text_options(row: Row, record: FieldRecord) -> Row:
    """Put a list of options below a question that has an expected answer, as in MMLU. Other rows are unchanged."""
    has_question = any(row.get(name) for name in _QUESTION_FIELDS)  # the row of a model's answer needs none
    if _has_images(row) or not has_question:
        return row

    options = next(filter(None, (parse_structure(row.get(name)) for name in _OPTION_LIST_FIELDS)), None)
    if not isinstance(options, list) or find_answer_field(row) != "answer" or isinstance(row["answer"], list):
        return row

    # Among options that are numbers, a number is one of them, and no index.
    if row["answer"] in options:
        row = row | {"answer": str(row["answer"])}
    changes = _show_options(row, record)
    letter = changes.pop("answers")[0]  # the verifier also accepts the option's text
    for name in _OPTION_LIST_FIELDS:  # a user's verifier finds the options in the metadata
        changes.pop(name, None)
    return {key: value for key, value in (row | changes).items() if value is not None} | {"answer": letter}


def gather_images(row: Row) -> Row:
    """Return the row with its images under `image` or `images`."""
    changes = _gather_images(row, FieldRecord())
    return {key: value for key, value in (row | changes).items() if value is not None} if changes else row


def _has_images(row: Row) -> bool:
    return bool(row.get("image") or row.get("images"))


def _gather_images(row: Row, record: FieldRecord) -> Row:
    """Collect images from numbered fields (MMMU), from fields of other names, or from the parts of messages."""
    images = []
    if "image_1" in row:
        images = [row[name] for name in _NUMBERED_IMAGE_FIELDS if row.get(name)]
    changes: Row = drop_fields(*_NUMBERED_IMAGE_FIELDS) if images else {}

    for name in ("prompt", *CONVERSATION_FIELDS):
        if not is_conversation(row.get(name)):
            continue
        parts = [part for message in row[name] for part in _list_image_parts(message)]
        if parts:
            changes[name] = [_remove_image_parts(message) for message in row[name]]
            images += [_locate_image(part) for part in parts]

    if _has_images(row):
        return changes
    if images:
        record.move("images", *_NUMBERED_IMAGE_FIELDS)
        return {**changes, "image": None, "images": images}

    # The `datasets` package calls this field `file_name`.
    file_field = read_first_field(row, ("file_name", "image_path"))
    if file_field and read_first_field(row, _ANSWER_FIELDS) and is_image_name(str(row[file_field])):
        record.move("images", file_field)
        return {"image": row[file_field], file_field: None}
    return {}


def _list_image_parts(message: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    parts = message["content"] if isinstance(message.get("content"), list) else []
    return [part for part in parts if isinstance(part, Mapping) and part.get("type") in ("image", "image_url")]


def _remove_image_parts(message: Mapping[str, Any]) -> Mapping[str, Any]:
    image_parts = _list_image_parts(message)
    if not image_parts:
        return message
    return {**message, "content": [part for part in message["content"] if part not in image_parts]}


def _locate_image(part: Mapping[str, Any]) -> Any:
    location = next((part[name] for name in ("image", "image_url", "url", "path") if part.get(name)), None)
    if isinstance(location, Mapping):  # OpenAI's {"url": …}
        location = location.get("url", location)
    return location.removeprefix("file://") if isinstance(location, str) else location


def _take_answer(row: Row, record: FieldRecord) -> Row:
    """Split a conversation of a question and its answer, as in LLaVA, into `prompt` and `answer`."""
    name = read_first_field(row, CONVERSATION_FIELDS)
    if not name or row.get("prompt") or not is_conversation(row[name]):
        return {}

    record.move("prompt", name)
    *earlier, last = parse_turns(row[name], name)
    if last.role != "assistant":
        return {name: None, "prompt": row[name]}

    question_count = sum(turn.role == "user" for turn in earlier)
    if question_count != 1:
        raise BadInput(
            f"{name} has {question_count} questions on its picture; expected one: give each a row of its own"
        )

    changes: Row = {name: None, "prompt": format_messages(earlier)}
    if not read_first_field(row, _ANSWER_FIELDS):
        changes["answer"] = last.text
    return changes


def _take_solution(row: Row, record: FieldRecord) -> Row:
    """Take the right answer from `solution`, where VLM-R1 and similar datasets have it, usually between tags."""
    if read_first_field(row, _ANSWER_FIELDS) or not isinstance(row.get("solution"), str | int | float):
        return {}

    solution = str(row["solution"])
    tagged = re.search(r"<answer>(.*?)</answer>", solution, re.S)
    value = (tagged[1] if tagged else solution).strip()
    if "\n" in value:
        raise BadInput('solution has several lines; the right answer alone belongs into "answers"')
    record.move("answer", "solution")
    return {"solution": None, "answer": value}


def _show_options(row: Row, record: FieldRecord) -> Row:
    """Build a multiple-choice prompt: the `hint`, the question, and then the options."""
    option_fields, options = _list_options(row)
    answer_field = read_first_field(row, (*_ANSWER_FIELDS, *_INDEX_FIELDS, "label"))
    if not options or answer_field is None:
        return {}

    right_answers = row[answer_field] if isinstance(row[answer_field], list) else [row[answer_field]]
    letters = [_find_letter(answer, answer_field, options) for answer in right_answers]

    question_field = read_first_field(row, _QUESTION_FIELDS) or "prompt"
    turns = parse_turns(row[question_field], question_field) if is_conversation(row.get(question_field)) else ()
    question = turns[-1].text if turns else read_text_field(row, question_field)
    hint = read_text_field(row, "hint")
    if not question.strip():
        fields = ", ".join(option_fields)
        raise BadInput(f'the row has options ({fields}), but "prompt" (or "question") is missing or empty')

    # Some sets already have the hint or the options in their questions.
    lines = [question] if hint in question else [hint, question]
    if find_options(question) != options:
        lines += [f"{letter}. {option}" for letter, option in options.items()]
    text = "\n".join(lines)

    record.move("prompt", question_field, "hint", *option_fields)
    record.move("answers", answer_field)
    answers = [answer for letter in letters for answer in list_right_answers(letter, options)]
    return {
        **drop_fields(*option_fields, answer_field, question_field, "hint"),
        "prompt": [*format_messages(turns[:-1]), {"role": "user", "content": text}] if turns else text,
        "answers": list(dict.fromkeys(answers)),
    }


def _list_options(row: Row) -> tuple[list[str], dict[str, str]]:
    """Return the names of the fields that hold the options, and each option's text by its letter."""
    list_field = next((name for name in _OPTION_LIST_FIELDS if row.get(name) not in (None, "", "[]", [])), None)
    if list_field:
        fields = [list_field]
        values = _parse_option_list(row[list_field], list_field)
    else:
        fields = _find_option_columns(row)
        values = [row[name] for name in fields]
    texts = [str(value).strip() for value in values]

    # The texts may bring their own letters, as in "A. red".
    by_own_letter = find_options("\n".join(texts))
    if len(by_own_letter) == len(texts):
        return fields, by_own_letter
    return fields, dict(zip(ascii_uppercase, texts, strict=False))


def _parse_option_list(value: Any, name: str) -> list[Any]:
    """Return the options of a list, or of an object with the keys A, B and so on. Raises BadInput."""
    options = parse_structure(value)
    if isinstance(options, Mapping) and sorted(map(str, options)) == list(ascii_uppercase[: len(options)]):
        options = [options[letter] for letter in sorted(options) if options[letter] is not None]

    is_flat_list = isinstance(options, list) and not any(isinstance(option, dict | list) for option in options)
    if not is_flat_list or not 2 <= len(options) <= 26:
        raise BadInput(f"{name} is {shorten(options)}; expected a list of 2 to 26 options")
    return options


def _find_option_columns(row: Row) -> list[str]:
    """Return the fields that hold one option each, from A up to the first letter without one."""
    filled = {key.lower(): key for key in row if row[key] not in (None, "", "nan")}
    for pattern in _OPTION_COLUMN_PATTERNS:
        names = (pattern.format(letter) for letter in ascii_uppercase.lower())
        columns = [filled[name] for name in takewhile(filled.get, names)]
        if len(columns) > 1:
            return columns
    return []


def _find_letter(answer: Any, name: str, options: dict[str, str]) -> str:
    """Return the letter of the right option, given its letter, its text, both, or its zero-based index."""
    by_index = {str(index): letter for index, letter in enumerate(options)}
    by_text = {text: letter for letter, text in reversed(options.items())}  # of equal texts, the first one wins
    forms = ("{0}", "({0})", "{0}.", "{0}. {1}", "({0}) {1}", "{0}) {1}")
    by_label = {form.format(letter, text): letter for letter, text in options.items() for form in forms}

    # "2" may be an index or an option's text; the value's type and its field say which is likelier.
    value = str(answer).strip()
    is_index = isinstance(answer, int) or name in _INDEX_FIELDS
    lookups = (by_index, by_text) if is_index else (by_label, by_text, by_index)
    for lookup in lookups:
        if value in lookup:
            return lookup[value]

    if value.upper() in by_label:
        return by_label[value.upper()]
    raise BadInput(f"{name} is {shorten(answer)}, which is none of the options nor the letter of one")


def name_images(text: str, images: int) -> str:
    """Remove the image placeholders around `text`, since images precede it. Those inside it become "picture N".

    Args:
        images: the number of images that the row has.

    Raises:
        BadInput: the placeholders do not match the row's images.
    """
    marks = list(_IMAGE_PLACEHOLDER.finditer(text)) if images else []
    if not marks:
        return text

    # Placeholder i lies between texts[i] and texts[i + 1].
    texts = _IMAGE_PLACEHOLDER.split(text)[::2]
    non_blank = [index for index, part in enumerate(texts) if part.strip()] or [0]

    has_inner_marks = len(non_blank) > 1
    are_numbered = all(mark[1] for mark in marks)
    needs_one_mark_each = has_inner_marks and not are_numbered and images > 1
    if needs_one_mark_each and images != len(marks):
        raise BadInput(f"prompt has {len(marks)} of the mark {marks[0][0]} for {images} pictures; expected one each")

    parts = [texts[0]]
    for index, mark in enumerate(marks):
        explicit_number = mark[1]
        number = int(explicit_number or min(index + 1, images))
        if number > images:
            raise BadInput(f"prompt has the mark {mark[0]}, but the row has no more than {images} in images")

        begins_line = not texts[index].split("\n")[-1].strip()
        is_before = index < non_blank[0]
        is_after = index >= non_blank[-1] and (images == 1 or begins_line)
        tells_images_apart = images != 1 and explicit_number
        if tells_images_apart or not (is_before or is_after):
            parts.append(f"picture {number}")
        parts.append(texts[index + 1])
    return "".join(parts).strip()
