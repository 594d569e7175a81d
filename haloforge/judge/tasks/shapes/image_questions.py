"""Questions about images as other sets write them: as conversations, with options, with marks for the images."""

from __future__ import annotations

import re
from collections.abc import Mapping
from itertools import takewhile
from string import ascii_uppercase
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.judge.tasks.fields import read_first_field
from haloforge.judge.tasks.files import Row, parse_structure, shorten
from haloforge.judge.tasks.image_files import is_image_name
from haloforge.judge.tasks.messages import CONVERSATION_FIELDS, format_messages, is_conversation, parse_turns
from haloforge.judge.tasks.options import find_options, list_right_answers
from haloforge.judge.tasks.shapes.common import drop_fields, read_text_field

_OPTIONS = ("options", "choices")
_COLUMNS = ("{}", "choice_{}", "option_{}")
"""Patterns for field names in rows that have one field per option; {} is the option's letter."""
_NUMBERS = ("answer_index", "answer_idx", "correct_choice_idx")
_NUMBERED = tuple(f"image_{number}" for number in range(1, 10))
_MARK = re.compile(
    r"<\|vision_start\|><\|image_pad\|><\|vision_end\|>|<\|?image[ _-]?(\d)?\|?>|<image_placeholder>|<ImageHere>"
    r"|<start_of_image>|\[IMG\]"
)


def read_question(row: Row) -> Row:
    """Move the row's images, question and right answers into haloforge's fields. A row without images is unchanged."""
    for step in (gather_images, _take_answer, _take_solution, _show_options):
        if changes := step(row):
            row = {key: value for key, value in {**row, **changes}.items() if value is not None}
        if not (row.get("image") or row.get("images")) or row.get("tests"):
            break
    return row


def gather_images(row: Row) -> Row:
    """Collect images from numbered fields (MMMU), from fields of other names, or from the parts of messages."""
    changes: Row = {}
    found = [row[name] for name in _NUMBERED if row.get(name)] if "image_1" in row else []
    if found:
        changes = drop_fields(*_NUMBERED)
    for name in ("prompt", *CONVERSATION_FIELDS):
        if is_conversation(row.get(name)) and (parts := [p for one in row[name] for p in _list_image_parts(one)]):
            changes[name] = [_remove_image_parts(one) for one in row[name]]
            found += map(_locate_image, parts)
    if row.get("image") or row.get("images"):
        return changes
    if not found and read_first_field(row, ("answer", "answers")):
        other = read_first_field(row, ("file_name", "image_path"))  # the first one as the package datasets has it
        return {"image": row[other], other: None} if other and is_image_name(str(row[other])) else {}
    return {**changes, "image": None, "images": found} if found else {}


def _list_image_parts(message: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    parts = message["content"] if isinstance(message.get("content"), list) else []
    return [part for part in parts if isinstance(part, Mapping) and part.get("type") in ("image", "image_url")]


def _remove_image_parts(message: Mapping[str, Any]) -> Mapping[str, Any]:
    gone = _list_image_parts(message)
    return {**message, "content": [part for part in message["content"] if part not in gone]} if gone else message


def _locate_image(part: Mapping[str, Any]) -> Any:
    place = next((part[name] for name in ("image", "image_url", "url", "path") if part.get(name)), None)
    place = place.get("url", place) if isinstance(place, Mapping) else place
    return place.removeprefix("file://") if isinstance(place, str) else place


def _take_answer(row: Row) -> Row:
    """Split a conversation of a question and its answer, as in LLaVA, into `prompt` and `answer`."""
    name = read_first_field(row, CONVERSATION_FIELDS)
    if not name or row.get("prompt") or not is_conversation(row[name]):
        return {}
    *asked, last = parse_turns(row[name], name)
    if last.role != "assistant":
        return {name: None, "prompt": row[name]}
    if (count := sum(turn.role == "user" for turn in asked)) != 1:
        raise BadInput(f"{name} has {count} questions on its picture; expected one: give each a row of its own")
    answer = {} if read_first_field(row, ("answer", "answers")) else {"answer": last.text}
    return {name: None, "prompt": format_messages(asked), **answer}


def _take_solution(row: Row) -> Row:
    """Take the right answer from `solution`, where VLM-R1 and similar datasets have it, usually between tags."""
    if read_first_field(row, ("answer", "answers")) or not isinstance(row.get("solution"), str | int | float):
        return {}
    tagged = re.search(r"<answer>(.*?)</answer>", str(row["solution"]), re.S)
    value = (tagged[1] if tagged else str(row["solution"])).strip()
    if "\n" in value:
        raise BadInput('solution has several lines; the right answer alone belongs into "answers"')
    return {"solution": None, "answer": value}


def _show_options(row: Row) -> Row:
    """Build a multiple-choice prompt: the `hint`, the question, and then the options."""
    used, options = _list_options(row)
    name = read_first_field(row, ("answer", "answers", *_NUMBERS, "label"))
    if not options or name is None:
        return {}
    value = row[name] if isinstance(row[name], list) else [row[name]]
    letters = [_find_letter(one, name, options) for one in value]
    field = read_first_field(row, ("prompt", "question", "text", "problem", "messages")) or "prompt"
    turns = parse_turns(row[field], field) if is_conversation(row.get(field)) else ()
    question = turns[-1].text if turns else read_text_field(row, field)
    hint = read_text_field(row, "hint")
    if not question.strip():
        raise BadInput(f'the row has options ({", ".join(used)}), but "prompt" (or "question") is missing or empty')
    lines = [hint] * (hint not in question) + [question]
    if find_options(question) != options:
        lines += [f"{letter}. {option}" for letter, option in options.items()]
    text = "\n".join(lines)
    return {
        **drop_fields(*used, name, field, "hint"),
        "prompt": [*format_messages(turns[:-1]), {"role": "user", "content": text}] if turns else text,
        "answers": [*dict.fromkeys(one for letter in letters for one in list_right_answers(letter, options))],
    }


def _list_options(row: Row) -> tuple[list[str], dict[str, str]]:
    """Return the names of the fields that hold the options, and each option's text by its letter."""
    used = [name for name in _OPTIONS if row.get(name) not in (None, "", "[]", [])][:1]
    if used:
        value = parse_structure(row[used[0]])
        if isinstance(value, Mapping) and sorted(map(str, value)) == [*ascii_uppercase[: len(value)]]:
            value = [value[letter] for letter in sorted(value) if value[letter] is not None]
        if not isinstance(value, list) or not 2 <= len(value) <= 26 or any(isinstance(v, dict | list) for v in value):
            raise BadInput(f"{used[0]} is {shorten(value)}; expected a list of 2 to 26 options")
    else:
        filled = {key.lower(): key for key in row if row[key] not in (None, "", "nan")}
        runs = ([*takewhile(filled.get, map(form.format, ascii_uppercase.lower()))] for form in _COLUMNS)
        used = [filled[key] for key in next((run for run in runs if len(run) > 1), [])]
        value = [row[key] for key in used]
    texts = [str(one).strip() for one in value]
    lettered = find_options("\n".join(texts))
    return used, lettered if len(lettered) == len(texts) else dict(zip(ascii_uppercase, texts, strict=False))


def _find_letter(answer: Any, name: str, options: dict[str, str]) -> str:
    """Return the letter of the right option, given its letter, its text, both, or its zero-based index."""
    value = str(answer).strip()
    numbers = {str(number): letter for number, letter in enumerate(options)}
    texts = {text: letter for letter, text in reversed(options.items())}
    forms = ("{0}", "({0})", "{0}.", "{0}. {1}", "({0}) {1}", "{0}) {1}")
    letters = {form.format(letter, text): letter for letter, text in options.items() for form in forms}
    ways = (numbers, texts) if isinstance(answer, int) or name in _NUMBERS else (letters, texts, numbers)
    found = next((way[value] for way in ways if value in way), None) or letters.get(value.upper())
    if found is None:
        raise BadInput(f"{name} is {shorten(answer)}, which is none of the options nor the letter of one")
    return found


def name_images(text: str, images: int) -> str:
    """Remove the image placeholders around `text`, since images precede it. Those inside the text become names.

    Raises:
        BadInput: a mark names an image that the row does not have.
    """
    marks = list(_MARK.finditer(text)) if images else []
    if not marks:
        return text
    between = _MARK.split(text)[::2]
    words = [at for at, part in enumerate(between) if part.strip()] or [0]
    if len(words) > 1 and 1 < images != len(marks) and not all(mark[1] for mark in marks):
        raise BadInput(f"prompt has {len(marks)} of the mark {marks[0][0]} for {images} pictures; expected one each")
    parts = [between[0]]
    for at, mark in enumerate(marks):
        number = int(mark[1] or min(at + 1, images))
        if number > images:
            raise BadInput(f"prompt has the mark {mark[0]}, but the row has no more than {images} in images")
        is_around = at < words[0] or (at >= words[-1] and (images == 1 or not between[at].split("\n")[-1].strip()))
        parts += ["" if is_around and (images == 1 or not mark[1]) else f"picture {number}", between[at + 1]]
    return "".join(parts).strip()
