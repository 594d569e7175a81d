"""Words what the teacher is asked: to write requests with their calls, and then to answer them without those."""

from __future__ import annotations

import hashlib
import json
import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import Enum
from itertools import batched, cycle, islice, zip_longest
from typing import Any

from haloforge.core.secrecy import hide_secrets

Function = dict[str, Any]
"""A function's name, description and parameters."""

WRITING_SYSTEM = "You write requests that users send to an assistant with functions. A small model learns from them."
ANSWERING_SYSTEM = "You are an assistant with functions. You decide which calls each request needs."
TASKS_PER_FUNCTION = 30
MIN_TASKS = 300


class Need(Enum):
    """What a request needs, as the teacher is told it."""

    ONE_CALL = "It needs one call of {name}."
    SEVERAL_CALLS = "It needs two or three calls, one of them of {name}. None depends on another's result."
    MISSING_VALUE = "It is meant for {name}, but lacks a required value, so the assistant only asks for that."
    NO_CALL = "It is near the subject of {name}, but no function helps with it, so the assistant just replies."

    @property
    def has_calls(self) -> bool:
        return self in (Need.ONE_CALL, Need.SEVERAL_CALLS)


_MIX = (Need.ONE_CALL,) * 6 + (Need.SEVERAL_CALLS,) * 2 + (Need.MISSING_VALUE, Need.NO_CALL)
_WORDINGS = (
    "a plain instruction",
    "a question",
    "one terse line",
    "a need, in the first person",
    "a sentence of background, then the request",
    "casual, in other words than the function's description",
)
_WRITING_RULES = """\
Rules:
- A request is what a user would type, in one to three sentences. It names the goal, and no function or parameter.
- It is read alone, and has exactly one right answer. Each argument's value stands in it word for word, or follows \
from it beyond doubt. A free text, such as a title, stands in it between quotes.
- The calls have no argument that the request does not ask for. Use optional parameters in about half of the requests.
- Vary the names and numbers. No two requests are alike.
- Where nothing is called, "reply" is the assistant's answer in one sentence.

Answer with one line of JSON for each request, and nothing else:
{"number": 1, "request": "…", "calls": [{"name": "…", "arguments": {…}}]}
{"number": 2, "request": "…", "calls": [], "reply": "…"}"""
_ANSWERING_RULES = """\
Each request stands alone. Give the calls that you would make at once, with no argument that it does not ask for. \
Call nothing if no function helps, or if a required value is missing.

Answer with one line of JSON for each request, and nothing else:
{"number": 1, "calls": [{"name": "…", "arguments": {…}}]}
{"number": 2, "calls": []}"""


@dataclass(frozen=True)
class Wish:
    """One request to ask for."""

    function: str
    need: Need
    wording: str


@dataclass(frozen=True)
class Question:
    text: str
    wishes: tuple[Wish, ...] = ()
    group: int = 0
    """The index of the group of functions that it shows."""
    earlier_id: str = ""
    """The id of its stored reply, if it was worded otherwise when it was asked."""

    @property
    def id(self) -> str:
        return self.earlier_id or hashlib.sha256(self.text.encode()).hexdigest()[:12]


def plan_questions(groups: Sequence[Sequence[Function]], count: int | None, per_question: int) -> list[Question]:
    """Ask for `count` requests, or the default number. The functions take turns, and each has the same mix of needs."""
    functions = [function for group in groups for function in group]
    count = count or max(MIN_TASKS, TASKS_PER_FUNCTION * len(functions))
    rng = random.Random(0)
    needs = {function["name"]: cycle(_shuffle_needs(function, rng)) for function in functions}
    wishes = [Wish(name, next(needs[name]), rng.choice(_WORDINGS)) for name in islice(cycle(needs), count)]

    questions_by_group = []
    for index, group in enumerate(groups):
        names = {function["name"] for function in group}
        batches = batched((wish for wish in wishes if wish.function in names), per_question)
        questions_by_group.append(
            [Question(_word_wishes(group, batch, number), batch, index) for number, batch in enumerate(batches, 1)]
        )

    # The groups take turns too, so that a job which ends at its budget has tasks of each.
    return [question for turn in zip_longest(*questions_by_group) for question in turn if question]


def write_second_question(functions: Sequence[Function], requests: Sequence[str], group: int) -> Question:
    """Ask for the calls of some requests. Nothing in it tells what they were written to need."""
    lines = [json.dumps(request, ensure_ascii=False) for request in requests]
    return Question(_join_parts(functions, "The requests:", lines, _ANSWERING_RULES), group=group)


def list_earlier_ids(question: Question, shown: Sequence[Function], functions: Sequence[Function]) -> Iterator[str]:
    """Yield the ids that the question had in release 0.7, which masked its whole text, and a server's schemas twice.

    Args:
        shown: the functions as the question has them, without secrets.
    """
    for earlier in (functions, hide_secrets(functions)):
        text = question.text.replace(_format_schemas(shown), _format_schemas(earlier))
        yield Question(hide_secrets(text)).id


def split_reply(reply: str) -> dict[int, dict[str, Any]]:
    """Return the objects of a reply by their number, wherever they stand in it."""
    objects: dict[int, dict[str, Any]] = {}
    position = reply.find("{")
    while position >= 0:
        try:
            value, end = json.JSONDecoder().raw_decode(reply, position)
        except (ValueError, RecursionError):
            value, end = {}, position + 1
        if type(value.get("number")) is int:
            objects.setdefault(value["number"], value)
        position = reply.find("{", end)
    return objects


def _word_wishes(functions: Sequence[Function], wishes: Sequence[Wish], number: int) -> str:
    """The number keeps two questions with the same wishes apart."""
    lines = [f"{wish.need.value.format(name=wish.function)} Wording: {wish.wording}." for wish in wishes]
    return _join_parts(functions, f"Write these requests (set {number}):", lines, _WRITING_RULES)


def _shuffle_needs(function: Function, rng: random.Random) -> list[Need]:
    has_required = bool(function["parameters"].get("required"))
    needs = [need if has_required or need != Need.MISSING_VALUE else Need.NO_CALL for need in _MIX]
    return rng.sample(needs, len(needs))


def _format_schemas(functions: Sequence[Function]) -> str:
    return "\n".join(json.dumps(function, ensure_ascii=False) for function in functions)


def _join_parts(functions: Sequence[Function], heading: str, lines: Sequence[str], rules: str) -> str:
    numbered = "\n".join(f"{number}. {line}" for number, line in enumerate(lines, 1))
    return f"The assistant's functions:\n{_format_schemas(functions)}\n\n{heading}\n{numbered}\n\n{rules}"
