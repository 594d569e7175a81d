"""The verifiers of python_tool.py. They are lenient, so that no gain comes from learning the format of an answer."""

from __future__ import annotations

import json
import re
from functools import cache

from haloforge.core.records import Task, ToolCall
from haloforge.judge.answers.extract import extract_code
from haloforge.judge.tools.built_in import BuiltInTools
from haloforge.judge.tools.results import call_tool

_WEEKDAY = r"(?:mon|tues|wednes|thurs|fri|satur|sun)day"


def says_answer(completion: str, task: Task) -> bool:
    """Whether the last weekday, or the last number that is not in the question, is right. A word may be anywhere."""
    answer = task.metadata["gold_answer"].lower()
    text = re.sub(r"(?<=\d)(?:,|\{,\})(?=\d{3})", "", completion.lower())
    text = re.sub(r"\\d?frac\{(\d+)\}\{(\d+)\}", r"\1/\2", text)
    text = re.sub(r"(?<=\d)\.0+\b|\b0[bxo](?=\w)", "", text)

    if re.fullmatch(_WEEKDAY, answer):
        return re.findall(_WEEKDAY, text)[-1:] == [answer]
    if re.fullmatch(r"-?\d+", answer):
        given = set(re.findall(r"\d+(?:\.\d+)?", task.text)) - {answer.lstrip("-")}
        numbers = [number for number in re.findall(r"-?\d+(?:\.\d+)?", text) if number.lstrip("-") not in given]
        return numbers[-1:] == [answer]
    return bool(re.search(rf"(?<!\w){re.escape(answer)}(?!\w)", text))


def prints_answer(completion: str, task: Task) -> bool:
    """Run the answer's program as the tool `python` would, and judge what it prints."""
    arguments = json.dumps({"code": extract_code(completion, "python").code or completion})
    result = call_tool(_get_tools().bind("python", task), ToolCall("python", arguments))
    return not result.failure and says_answer(result.text, task)


@cache
def _get_tools() -> BuiltInTools:
    return BuiltInTools({})
