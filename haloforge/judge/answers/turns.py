"""Reduces a model's output to its reply, without thoughts, chat marks, other turns and lone surrogates."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence

from haloforge.judge.answers.fences import find_code_blocks
from haloforge.judge.answers.prose import does_something, is_code, is_prose, may_be_prose
from haloforge.judge.answers.tool_calls import fence_calls, is_quoted

_THOUGHT = re.compile(r"^[ \t]*<(think|thinking|thought|reasoning)>.*?(?:</\1>[ \t]*\n?|\Z)", re.S | re.M | re.I)
_END_OF_THOUGHT = re.compile(r"\A.*</(?:think|thinking|thought|reasoning)>(?![\"'\\)\]},;])[ \t]*\n?", re.S | re.I)
"""Matches all text up to the last closing tag of a thought, unless that tag seems to end a string in code."""
THOUGHT_MARKS = (
    ("<|begin_of_thought|>", "<|end_of_thought|>"), ("[THINK]", "[/THINK]"), ("◁think▷", "◁/think▷"),
    ("<seed:think>", "</seed:think>"), ("<|START_THINKING|>", "<|END_THINKING|>"), ("<|channel>thought", "<channel|>"),
    ("<|inner_prefix|>", "<|inner_suffix|>"), ("<start_working_out>", "<end_working_out>"),
    ("<scratchpad>", "</scratchpad>"), ("<reflection>", "</reflection>"), ("<|think|>", "<|/think|>"),
)  # fmt: skip
"""What other models and data sets write for <think> and </think>."""
THOUGHT_HEADINGS = (
    ("## Thinking", "## Final Response"), ("Here is my thought process:", "Here is my response:"),
    ("Here are my reasoning steps:", "[BEGIN FINAL RESPONSE]"), ("analysis", "assistantfinal"),
    ("assistantanalysis", "assistantfinal"),
)  # fmt: skip
"""Plain-text marks around a thought. A pair counts only if the text begins with the first and has the second."""
_UNFINISHED_ANALYSIS = re.compile(r"\s{0,9}(?:assistant)?analysis[^\W\d_][^\W\d_A-Z]{0,20}(?:['’]\w+)?[,:.]? [\w\"`]")
"""gpt-oss without its special tokens: the channel's name is glued to the first word of the thought."""
_OPENINGS, _ENDINGS = ("|".join(map(re.escape, marks)) for marks in zip(*THOUGHT_MARKS, strict=True))
_FOREIGN_THOUGHT = re.compile(rf"^(?P<opens>[ \t]*)(?:{_OPENINGS})|(?:{_ENDINGS})(?![\"'\\)\]}},;])", re.M)
"""Matches an opening mark of THOUGHT_MARKS at the start of a line, or a closing one."""
_SURROGATE = re.compile(r"[\ud800-\udfff]")

_STRING = r"\"{3}.*?\"{3}|'{3}.*?'{3}|\"(?:\\.|[^\"\\\n])*\"?|(?<!\w)[bfru]{0,2}'(?:\\.|[^'\\\n])*'?"
_TURN_HEADER = r"(?:<\|(?:im_start|start|channel)\|>|<start_of_turn>|<\|turn>|<\|start_header_id\|>)[ \t]*(?P<name>\w*)"
_FEW_SHOT_END = r"^ ?(?-i:\[(?:DONE|END|/PYTHON|/CODE|/SQL|/ANSWER|/SOLUTION)\]|QUESTION:$)"
"""What ends an answer in few-shot prompts, such as MBPP's and APPS's. A base model then makes up the next task."""
_MARK = re.compile(
    rf"(?P<string>{_STRING})|{_FEW_SHOT_END}|{_TURN_HEADER}(?: to=[\w.]+)?(?:<\|end_header_id\|>|<\|message\|>)?"
    r"|<[|｜](?P<role>user|system|assistant)[|｜]>|(?P<asked>\[INST\])|(?P<told>\[/INST\])"
    r"|^\#{3} (?P<part>Instruction|Response):|<\|\w{1,40}\|>|<｜[^｜<>\n]{1,40}｜>|</s>|<(?:end_of_turn|eos|turn\|)>",
    re.S | re.M | re.I,
)
"""Matches a chat mark. String literals match too, as the group `string`, so that marks inside them are skipped."""
_MAY_BE_MARK = re.compile(
    rf"{_FEW_SHOT_END}|<[|｜]|</s>|turn\|?>|<eos>|\[/INST\]|^### (?:Instruction|Response):", re.M | re.I
)
"""A cheap test for whether `_MARK` needs to be searched for at all."""
_MODEL_ROLES = ("", "assistant", "model", "final", "response")
_TOOL_RESPONSE = re.compile(
    r"(?:(?:<\|im_start\|>|^)(?:user|tool)\n|^|(?<=>))[ \t]*<(tool_response|tool_result|function_results|interpreter)>"
    r".*?(?:</\1>(?:\s*assistant\n)?|\Z)"
    r"|\[TOOL_RESULTS\].*?(?:\[/TOOL_RESULTS\]|\Z)|<｜tool▁outputs?▁begin｜>.*?(?:<｜tool▁outputs?▁end｜>|\Z)"
    r"|(?:<\|(?:im_start|start_header_id)\|>(?:tool|ipython)\b|<\|observation\|>|<\|start\|>[\w.]+ to=assistant)"
    r".*?(?=<\|(?:im_start\|>|start\|>|start_header_id\|>)?assistant|\Z)",
    re.S | re.M,
)
"""Matches a tool's response, in the formats of several chat templates."""
_OPEN_THOUGHT = re.compile(rf"(?:^|[>\]:])[ \t]*(?:<think>|<thinking>|{_OPENINGS})\Z", re.M)


def mend_characters(text: str) -> str:
    """Join surrogate pairs, and replace each lone surrogate with U+FFFD."""
    return text.encode("utf-16", "surrogatepass").decode("utf-16", "replace") if _SURROGATE.search(text) else text


def remove_thoughts(text: str) -> str:
    """Return the model's reply without its thoughts, with LF line ends.

    A thought is `<think>…</think>` at the start of a line. An unclosed `<think>` removes the rest of the text, and a
    lone `</think>` everything before it.

    Chat marks such as `<|im_end|>` split the text into turns, and the model's first turn with code is returned. If a
    tool has responded, the last turn with a program is returned.
    """
    text = _cut_thoughts(mend_characters(text).replace("\r\n", "\n").removeprefix("\ufeff"))
    turns = [
        _choose_first_turn_with_code(turn) if _MAY_BE_MARK.search(turn) else turn
        for turn in _split_at_tool_responses(text)
    ]
    return turns[0] if len(turns) == 1 else choose_final_turn(turns)


def shows_thought(text: str) -> bool:
    """Whether a reply has a thought. The empty one of a model whose thinking is turned off does not count."""
    text = re.sub(r"\A\s*(?:<think>\s*)?</think>", "", text)
    return _cut_thoughts(text) != text


def _cut_thoughts(text: str) -> str:
    for opening, closing in THOUGHT_HEADINGS:
        if closing in text and text.lstrip().startswith(opening):
            text = text.partition(closing)[2].lstrip(" \n").replace("[END FINAL RESPONSE]", "")
    if _UNFINISHED_ANALYSIS.match(text) and "assistantcommentary" not in text:
        return ""

    # Rewrite other models' marks as <think> tags, and then remove the thoughts.
    text = _FOREIGN_THOUGHT.sub(lambda mark: "</think>" if mark["opens"] is None else "<think>", text)
    return _END_OF_THOUGHT.sub("", _THOUGHT.sub("", text))


def opens_thought(prompt: str) -> bool:
    """Whether a prompt ends with the start of a thought, as the templates of reasoning models write it."""
    return bool(_OPEN_THOUGHT.search(prompt.rstrip()[-100:]))


def choose_final_turn(turns: Sequence[str]) -> str:
    """Return the answer among turns that tool responses separate: the last one with a program, if any has one."""
    replies = [turn for turn in reversed(turns) if turn.strip()]
    return next(filter(_has_program, replies), replies[0] if replies else "")


def _has_program(turn: str) -> bool:
    blocks = find_code_blocks(fence_calls(turn))
    return any(block.language is not None and does_something(block.code) for block in blocks)


def _split_at_tool_responses(text: str) -> list[str]:
    turns = []
    start = 0
    for response in _TOOL_RESPONSE.finditer(text):
        turn = text[start : response.start()]
        follows_tag = turn.rstrip().endswith(">")
        last_line = turn.rpartition("\n")[2]
        if not follows_tag and (is_quoted(turn) or _has_open_string(last_line)):
            break  # the mark is quoted inside the program, so it is no real response
        turns.append(turn)
        start = response.end()
    return [*turns, text[start:]]


def _has_open_string(line: str) -> bool:
    has_unpaired_quote = any(line.count(quote) % 2 for quote in "\"'")
    return has_unpaired_quote and not line.rstrip().endswith(("}", "]"))


def _choose_first_turn_with_code(text: str) -> str:
    """Split `text` at its chat marks, and return the model's first turn with code, or else its first turn."""
    turns: list[str] = []
    start = 0
    is_model_turn = True
    for mark in _MARK.finditer(text):
        if mark["string"]:
            continue
        if is_model_turn:
            turns.append(text[start : mark.start()])
        start = mark.end()
        role = mark["name"] or mark["role"] or mark["part"]
        if role or mark["asked"] or mark["told"]:
            is_model_turn = not mark["asked"] and (role or "").lower() in _MODEL_ROLES
    if is_model_turn:
        turns.append(text[start:])

    # Prefer a turn that clearly has code (by `may_be_prose`) to one that possibly has (by `is_prose`).
    replies = [turn for turn in turns if turn.strip()]
    for is_text in (may_be_prose, is_prose):
        for turn in replies:
            if _has_code(turn, is_text):
                return turn
    return replies[0] if replies else ""


def _has_code(text: str, is_text: Callable[[str], bool]) -> bool:
    return any(is_code(line) and not is_text(line) for line in text.split("\n"))
