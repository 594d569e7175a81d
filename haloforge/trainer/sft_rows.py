"""Reads SFT rows in the common dataset formats: plain texts, question and answer pairs, and conversations.

haloforge.model.rendering turns them into tokens.
"""

from __future__ import annotations

import logging
import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Literal, NamedTuple

from haloforge.core.errors import BadInput
from haloforge.core.gaps import GAP_KIND
from haloforge.core.records import Form, ProjectForm, Turn
from haloforge.judge.answers.lexing import measure_statements, shift_code
from haloforge.judge.languages.sql.rows import is_sql_row
from haloforge.judge.tasks.fields import read_first_field, read_text_field
from haloforge.judge.tasks.files import Row, parse_structure, read_rows, shorten
from haloforge.judge.tasks.messages import (
    CONVERSATION_FIELDS,
    THOUGHT_FIELDS,
    add_thought,
    format_messages,
    is_conversation,
    parse_turns,
    read_weight,
)
from haloforge.judge.tasks.places import write_reference_answer
from haloforge.judge.tasks.prompts import (
    EVALUATION_KEY,
    add_solution,
    format_prompt_row,
    name_function,
    parse_task,
    refuse_evaluation_data,
)
from haloforge.judge.tasks.shapes import find_set_format, report_sets
from haloforge.judge.tasks.templates import remove_end_mark, unwrap_prompt
from haloforge.trainer.row_quality import list_marks

_log = logging.getLogger(__name__)

TrainOn = Literal["all", "last"]
EXPECTED_FORMS = 'expected "messages", "prompt" and "completion", or "text" (docs/guides/fine-tuning.md has all forms)'
_PAIRS = {
    "completion": ("prompt", "instruction", "question"),
    "response": ("prompt", "instruction", "query", "question", "problem", "input"),
    "output": ("instruction", "prompt", "question", "input"),
    "answer": ("question", "prompt", "problem", "query", "instruction"),
    "solution": ("question", "prompt", "problem", "instruction"),
    "deepseek_solution": ("problem",),
    "reference": ("prompt",),
}
"""Maps the name of an answer field to the possible names of its question field, in order of preference."""
_QUESTIONS = ("prompt", "instruction", "question", "query", "problem")
_USUAL_PAIRS = (
    ("prompt", "completion"), ("prompt", "reference"), ("instruction", "output"), ("question", "answer"),
    ("question", "solution"), ("problem", "solution"), ("problem", "deepseek_solution"),
)  # fmt: skip
"""Question and answer fields that are a pair, whatever other fields a row has."""
_NO_QUESTION = re.compile(r"[\s.?_–—-]*|\s*(?:n/a|nan|none|null)\s*", re.I)
"""Matches the placeholders that datasets use for a question that they may not redistribute."""
_SYSTEM = ("system", "system_prompt", "system_message", "system_instruction")
_SWITCHES = ("", "none", "on", "off", "true", "false", "low", "medium", "high")
"""In a reasoning field, these values are a setting and not a reasoning trace."""
_CONTENT_FIELDS = (
    *_SYSTEM, *CONVERSATION_FIELDS, *_PAIRS, "prompt", "instruction", "question", "query", "problem", "input",
    "context", "text", "tools", "functions", "images", "image", "chosen", "rejected", "history", *THOUGHT_FIELDS,
    "rationale", "explanation", "code", "starter_code", "options", "choices", "documents",
)  # fmt: skip
"""Fields that hold parts of a conversation, so the user is warned of any that is not trained on."""


@dataclass(frozen=True, slots=True)
class SftRow:
    """One answer to train on. Without a `prompt`, all of `completion` is plain text."""

    prompt: str | None
    completion: str
    before: tuple[Turn, ...] = ()
    """The conversation before `prompt`, including the row's own system prompt."""
    form: Form = field(default_factory=Form)
    """How the trained model will be prompted. `completion` begins with the form's prefill."""

    @property
    def family(self) -> str:
        """A key that is equal for all rows of one question or conversation."""
        question = next((turn.text for turn in self.before if turn.role == "user"), self.prompt)
        return self.completion if question is None else question

    def convert(self, name: ProjectForm) -> SftRow:
        """Return the row of a project's task in the named form. Where that has a gap, the answer is just its code."""
        form = self.form.convert(name, self.prompt or "", self.before)
        if form.gap is None:
            return self
        code = self.completion.removeprefix(self.form.prefill).partition("\n```")[0].strip("\n")
        depth = min(measure_statements(code, form.gap.language).values(), default=0) if form.gap.is_body else 0
        margin = form.gap.margin + ("\t" if code.startswith("\t") else " ") * depth
        return replace(self, completion=shift_code(code, margin, form.gap.language), form=form)


class _Message(NamedTuple):
    """One message of a row that is being parsed."""

    role: str
    text: str
    weight: float | None = 1.0
    """0 excludes the message from training. None marks it as part of the row's prompt."""


def read_sft_rows(path: str | Path, train_on: TrainOn = "all", evaluation_data: bool = True) -> list[SftRow]:
    """Read a file into one SftRow for each answer to train on.

    Args:
        train_on: whether all answers of a conversation are trained on, or only the last.
        evaluation_data: whether to accept rows that are marked for evaluation only.

    Raises:
        BadInput: the file is unreadable or empty, or a row has none of the known formats.
    """
    path = Path(path)
    rows: list[SftRow] = []
    left_out: Counter[str] = Counter()
    sets: Counter[str] = Counter()
    unclear: dict[str, str] = {}
    thoughts: set[str] = set()
    marked = measured = count = 0
    for place, row in read_rows(path, "training data"):
        about = row.get("metadata")
        marked += bool(row.get(EVALUATION_KEY) or (isinstance(about, dict) and about.get(EVALUATION_KEY)))
        count += 1
        try:
            if is_sql_row(row) and not read_first_field(row, (*CONVERSATION_FIELDS, *_PAIRS.keys() - {"reference"})):
                row = format_prompt_row(parse_task(row, path.parent))  # with the schema, as RAFT asks it
                row.pop("query", None)
            shape = find_set_format(row)
            if shape and not evaluation_data and shape.is_measured(row):
                left_out[f"a task that {shape.name} measures with"] += 1
                measured += 1
                continue
            sets[shape.name if shape and _is_task(row) else ""] += 1
            rows += parse_sft_row(row, train_on, left_out)
            unclear |= {name: place for name, good in list_marks(row) if good is None and name not in unclear}
            thoughts |= _list_thought_fields(row)
        except BadInput as e:
            raise BadInput(f"{path}, {place}: {e}") from e
    report_sets(path, sets)
    if thoughts:
        _log.info("%s: the thoughts in %s are learnt with their answers", path, " and ".join(sorted(thoughts)))
    for name, place in unclear.items():
        _log.warning(
            '%s, %s: "%s" may say how good an answer is, but haloforge does not understand its value and trains on '
            'such rows. Remove the bad ones, or mark them with "label": false',
            *(path, place, name),
        )
    for what, times in left_out.items():
        _log.warning("%s: %s is not trained on (in %d of the rows)", path, what, times)
    if not evaluation_data:
        refuse_evaluation_data(marked if rows else max(marked, measured), count, path, "train_on_evaluation_data")
    if not rows and count:
        raise BadInput(f"training data {path} has no rows to learn from; left out: {'; '.join(left_out)}")
    if not rows:
        raise BadInput(f"training data {path} has no rows; {EXPECTED_FORMS}")
    return rows


def parse_sft_row(row: Row, train_on: TrainOn = "all", left_out: Counter[str] | None = None) -> Iterator[SftRow]:
    """Yield the answers of one row, and count in `left_out` what is not trained on.

    Raises:
        BadInput: the row has none of the known formats.
    """
    left_out = Counter() if left_out is None else left_out
    if bad := next((name for name, good in list_marks(row) if good is False), None):
        left_out[f'an answer that "{bad}" marks as bad'] += 1
        return
    if not any(name in row for name in _CONTENT_FIELDS):  # tries capitalised names, such as Question and Response
        row = {key.lower(): value for key, value in row.items()} if any(key.lower() in _PAIRS for key in row) else row
    if row.get("tests_kind") == "project" and row.get("reference"):
        task = parse_task(row)
        yield SftRow(task.text, write_reference_answer(task), task.before, task.form)
        return
    row = _read_task(row) if _is_task(row) else row
    used, messages = _parse_conversation(row)
    thought = next((name for name in THOUGHT_FIELDS if str(row.get(name)).lower() not in _SWITCHES), None)
    if thought and messages[-1].role == "assistant" and not _repeats(row[thought], messages):
        messages = (*messages[:-1], messages[-1]._replace(text=add_thought(messages[-1].text, row[thought])))
    left_out.update(
        f'"{name}"'
        for name in _CONTENT_FIELDS
        if row.get(name) and name not in used and not _repeats(row[name], messages)
    )
    if row.get("weight") in (0, "0"):
        left_out["a row with weight 0"] += 1
    elif used == ["text"]:
        yield SftRow(None, messages[0].text)
    else:
        yield from (_add_prefill(one, row) for one in _list_answers(messages, " and ".join(used), train_on, left_out))


def _add_prefill(answer: SftRow, row: Row) -> SftRow:
    """Apply the row's `prefill` field, which `haloforge data answer` writes for a project's tasks."""
    prefill = row.get("prefill")
    if not isinstance(prefill, str) or not prefill or not answer.completion.startswith(prefill):
        return answer
    return replace(answer, form=Form(prefill=prefill, fills_gap=row.get("category") == GAP_KIND))


def _list_thought_fields(row: Row) -> set[str]:
    """Return the fields in which the row's messages have reasoning traces."""
    messages = [one for value in row.values() if is_conversation(value) for one in value]
    return {name for message in messages for name in THOUGHT_FIELDS if message.get(name)}


def _list_answers(
    whole: tuple[_Message, ...], name: str, train_on: TrainOn, left_out: Counter[str]
) -> Iterator[SftRow]:
    first = next((number for number, turn in enumerate(whole) if turn.role == "user"), 0)
    preamble = [turn for turn in whole[:first] if turn.role != "assistant"]  # a greeting has no question
    messages = _join_answers((*preamble, *whole[first:]))
    replies = [number for number, turn in enumerate(messages) if turn.role == "assistant"]
    answers = [number for number in replies if number and messages[number - 1].role == "user"]
    meant = [number for number in answers if messages[number].weight]
    written = [number for number in meant if messages[number].text.strip()]
    full = [number for number in written if number > first + 1 or not _NO_QUESTION.fullmatch(messages[number - 1].text)]
    if not answers:
        raise BadInput(f"{name}: there is no answer of the assistant to learn")
    weights = {turn.weight for turn in whole if turn.role == "assistant"}
    lost = {
        "an empty answer": len(meant) > len(written),
        "an answer to a question without a word": len(written) > len(full),
        "an answer marked with weight 0 or train false": 0 in weights,
        "a weight other than 0 and 1 (its answer counts as 1)": bool(weights - {0, 1, None}),
        "an answer that follows no question": len(preamble) < first or len(replies) > len(answers),
        "a question without an answer": messages[-1].role == "user",
    }
    left_out.update(what for what, is_so in lost.items() if is_so)
    for number in full if train_on == "all" else full[-1:]:
        before = tuple(Turn(turn.role, turn.text) for turn in messages[: number - 1])
        yield SftRow(messages[number - 1].text, messages[number].text, before)


def _is_task(row: Row) -> bool:
    """Tell whether the row needs its dataset's own reader. LeetCodeDataset's `prompt`, for one, is test code."""
    shape = find_set_format(row)
    if shape is None or read_first_field(row, CONVERSATION_FIELDS):
        return False
    return shape.name == "LeetCodeDataset" or _find_pair(row) is None


def _read_task(row: Row) -> Row:
    """Convert a task of a public dataset to a question with its reference answer."""
    task = name_function(parse_task(row))
    asked = {"prompt": [*format_messages(task.before), {"role": "user", "content": task.text}]}
    if name := read_first_field(row, ("response", "completion")):
        return {**asked, "completion": row[name]}
    task = add_solution(task)
    if task.reference is None and not row.keys() & {"solutions", "canonical_solution"}:
        raise BadInput(f'the row is a task of {task.origin.set_name} without an answer to learn; add "reference"')
    if task.reference is None:
        return {**asked, "completion": ""}
    return {**asked, "reference": task.reference.replace("\r\n", "\n"), "language": task.language}


def _find_pair(row: Row) -> tuple[str, str] | None:
    """Return the names of the row's question and answer fields."""
    pairs = ((read_first_field(row, names), answer) for answer, names in _PAIRS.items() if row.get(answer) is not None)
    return next(((question, answer) for question, answer in pairs if question), None)


def _choose_question(row: Row, first: str, answer: str) -> str:
    """Return the field that `answer` replies to, or raise BadInput if the row has two different questions."""
    asked = row[first]
    if (first, answer) in _USUAL_PAIRS or not isinstance(asked, str):
        return first
    if answer == "response" and all(row.get(name) for name in ("instruction", "seed")):
        return "instruction"  # in self-oss-instruct, `prompt` is the text from which the row was generated
    for name in _QUESTIONS:
        other = row[name].strip() if isinstance(row.get(name), str) else ""
        if other not in asked and asked.strip() not in other:
            raise BadInput(
                f'the row has two questions, "{first}" and "{name}", and nothing says which of them "{answer}" '
                'answers; remove the other one, or call it "system" if it is a system text'
            )
    return first


def _repeats(value: object, messages: tuple[_Message, ...]) -> bool:
    """Tell whether a field merely repeats a part of the conversation, or all of it as one text."""
    if not isinstance(value, str):
        return False
    return any(value.strip() in turn.text for turn in messages) or all(turn.text.strip() in value for turn in messages)


def _parse_conversation(row: Row) -> tuple[list[str], tuple[_Message, ...]]:
    """Return the fields that were used, and their messages. A plain text becomes one message."""
    system = next((name for name in _SYSTEM if row.get(name)), None)
    preamble = (_Message("system", read_text_field(row, system) or ""),) if system else ()
    if name := read_first_field(row, CONVERSATION_FIELDS):
        messages = _parse_messages(_list(row[name]), name)
        return [name], messages if messages[0].role == "system" else (*preamble, *messages)
    if pair := _find_pair(row):
        question, answer = used = [_choose_question(row, *pair), pair[1]]
        asked = tuple(turn._replace(weight=None) for turn in _parse_side(row, question, "user"))
        messages = _parse_side(row, answer, "assistant")
        if asked[-1].role == "assistant":  # the prompt ends with a prefill
            asked, messages = asked[:-1], (messages[0]._replace(text=asked[-1].text + messages[0].text), *messages[1:])
        if answer == "reference" and "```" not in messages[0].text:  # a task's reference answer is bare code
            messages = (_Message("assistant", f"```{row.get('language') or ''}\n{messages[0].text.rstrip()}\n```"),)
        if question in ("instruction", "prompt") and row.get("input") and asked:  # Alpaca
            asked = (*asked[:-1], _Message("user", f"{asked[-1].text}\n\n{read_text_field(row, 'input')}"))
            used.append("input")
        history = tuple(_parse_history(row.get("history") or []))
        systems = [turn for turn in (*history[:1], *asked[:1]) if turn.role == "system"]
        others = [turn for turn in (*history, *asked) if turn not in systems]
        return [*used, "history"], (*(systems or preamble), *others, *messages)
    if plain := read_text_field(row, "text"):
        name = read_first_field(row, ("prompt", "instruction", "question"))
        if name and str(row[name]).strip() not in plain:
            raise BadInput(
                f'the row has "{name}" and "text", but the text does not contain the {name}. If the text is the '
                f'answer, call it "completion"; if it is all there is to learn, remove "{name}"'
            )
        return ["text"], (_Message("user", plain),)
    raise BadInput(f"the row has {', '.join(map(shorten, row)) or 'nothing'}; {EXPECTED_FORMS}")


def _parse_history(value: object) -> Iterator[_Message]:
    """Parse LLaMA-Factory's `history`, a list of [question, answer] pairs, or a list of messages."""
    pairs = parse_structure(value) if isinstance(value, str) else value
    if is_conversation(pairs):
        yield from _parse_messages(pairs, "history")
        return
    if not isinstance(pairs, list) or not all(
        isinstance(pair, list) and len(pair) == 2 and all(isinstance(text, str) for text in pair) for pair in pairs
    ):
        raise BadInput(f"history is {shorten(value)}; expected a list of [question, answer]")
    for question, answer in pairs:
        yield from (_Message("user", question), _Message("assistant", answer))


def _parse_side(row: Row, name: str, role: str) -> tuple[_Message, ...]:
    """Parse a question or an answer, which is a text or a list of messages in TRL's format."""
    value = _list(row[name])
    if is_conversation(value):
        return _parse_messages(value, name)
    if not isinstance(value, str):
        raise BadInput(f"{name} is {shorten(value)}; expected a text, or a list of messages")
    return _unwrap(_Message(role, value))


def _unwrap(message: _Message) -> tuple[_Message, ...]:
    """Strip chat template markup from a message, which may turn a question into several messages."""
    if message.role == "assistant":
        return (message._replace(text=remove_end_mark(message.text)),)
    turns = unwrap_prompt(message.text) if message.role == "user" else ()
    return tuple(_Message(turn.role, turn.text, None) for turn in turns) or (message,)


def _list(value: object) -> object:
    found = parse_structure(value) if isinstance(value, str) else value
    return found if is_conversation(found) else value


def _parse_messages(value: Any, name: str) -> tuple[_Message, ...]:
    turns = parse_turns(value, name)
    messages = (_Message(turn.role, turn.text, read_weight(one)) for turn, one in zip(turns, value, strict=True))
    return tuple(part for one in messages for part in _unwrap(one))


def _join_answers(messages: tuple[_Message, ...]) -> tuple[_Message, ...]:
    """Merge consecutive assistant messages into one, preferring those that are trained on."""
    joined: list[_Message] = []
    for turn in messages:
        if joined and turn.role == joined[-1].role == "assistant":
            both = (joined.pop(), turn)
            kept = [one for one in both if one.weight] or both
            turn = kept[0]._replace(text="\n\n".join(one.text for one in kept if one.text.strip()))
        joined.append(turn)
    return tuple(joined)
