"""Extracts a program in a language that is not built in, of which only the name is known.

Any text may be a program in such a language: `keys` and `.` are in jq. So unlike for the built-in languages, nothing is
dropped for reading like prose, and blocks are never joined. A block that looks like an example gives way to any other.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import NamedTuple

from haloforge.judge.answers.examples import announces_example, is_data, runs_program
from haloforge.judge.answers.fences import NON_PROGRAM_TAGS

_FENCED = re.compile(
    r"""
    (?P<indent>^[ \t]++)? (?P<mark>`{3,}+|~{3,}+)
    (?: [ \t]*+ (?P<tag>[\w+\#.-]*+) [^\n`]*+ \n (?P<lines>.*?) (?: ^[ \t]*+(?P=mark)[`~]* | (?P=mark)[ \t]*+$ | \Z)
      | (?P<inline>[^\n`]++) (?P=mark) )
    """,
    re.M | re.S | re.X,
)
_INTRODUCTION = re.compile(r"\A\s*[A-Z][a-z']*[,!]? [^\n ]* [^\n]*:[ \t]*\n")
"""Matches a first line such as "Here is the filter:"."""
_INLINE_CODE = re.compile(r"`([^`\n]+)`")


class _Block(NamedTuple):
    tag: str
    code: str
    lead_in: str
    """The text between the previous block and this one."""


def extract_other_code(reply: str, language: str, prompt: str = "") -> str:
    """Return the program in a reply without thoughts, or "" if there is none."""
    blocks = _list_blocks(reply, language)
    if not blocks or _closes_prompts_block(reply):
        return _read_unfenced(reply, language)

    # The surest signs come first.
    blocks = _drop(blocks, lambda block: block.tag != language)
    blocks = _drop(blocks, lambda block: block.tag in NON_PROGRAM_TAGS)
    blocks = _drop(blocks, lambda block: is_data(block.code, prompt) or runs_program(block.code, language))
    first, *later = _drop(blocks, lambda block: announces_example(block.lead_in))
    if first.tag != language:  # examples usually follow the program
        return first.code

    # A later block corrects an earlier one, unless it only quotes a part of it, or the prompt.
    program = first.code
    for block in later:
        if block.code.strip() not in program and block.code.strip() not in prompt:
            program = block.code
    return program


def _list_blocks(reply: str, language: str) -> list[_Block]:
    blocks = []
    position = 0
    for match in _FENCED.finditer(reply):
        tag, code = _read_block(match, language)
        if code:
            blocks.append(_Block(tag, code, lead_in=reply[position : match.start()]))
        position = match.end()
    return blocks


def _drop(blocks: list[_Block], is_unlikely: Callable[[_Block], bool]) -> list[_Block]:
    """Return the blocks without the unlikely ones, or all if none would remain."""
    return [block for block in blocks if not is_unlikely(block)] or blocks


def _closes_prompts_block(reply: str) -> bool:
    """Whether the reply's only fence follows its code, because the prompt ended with the opening one."""
    before, fence, _ = reply.partition("\n```\n")
    return bool(fence and before.strip()) and reply.count("```") == 1 and not before.rstrip().endswith(":")


def _read_block(match: re.Match[str], language: str) -> tuple[str, str]:
    """Return a block's tag and its code."""
    if match["inline"] is None:
        # Only the fence's own indent is removed, because columns matter in some languages.
        lines = [line.removeprefix(match["indent"] or "") for line in match["lines"].split("\n")]
        return match["tag"].lower(), _tidy("\n".join(lines))

    first_word, _, rest = match["inline"].strip().partition(" ")
    return (language, _tidy(rest)) if first_word.lower() == language else ("", _tidy(match["inline"]))


def _read_unfenced(reply: str, language: str) -> str:
    code = _INTRODUCTION.sub("", reply.partition("```")[0])
    if inline := _INLINE_CODE.fullmatch(code.strip()):
        code = inline[1]
    return _tidy(code.removeprefix(f"{language}\n"))


def _tidy(code: str) -> str:
    """Remove the blank lines around the code."""
    return code.strip("\n").rstrip() + "\n" if code.strip() else ""
