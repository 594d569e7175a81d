"""Extracts a program in a language that is not built in, of which only the name is known.

Any text may be a program in such a language: `keys` and `.` are in jq. So unlike for the built-in languages, nothing is
dropped for reading like prose, and blocks are never joined.
"""

from __future__ import annotations

import re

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


def extract_other_code(reply: str, language: str, prompt: str = "") -> str:
    """Return the program in a reply without thoughts, or "" if there is none."""
    blocks = [_read_block(match, language) for match in _FENCED.finditer(reply)]
    blocks = [(tag, code) for tag, code in blocks if code.strip()]
    if not blocks or _closes_prompts_block(reply):
        return _read_unfenced(reply, language)

    # A later block corrects an earlier one, unless it only quotes a part of it, or the prompt.
    own = [code for tag, code in blocks if tag == language]
    if own:
        program = own[0]
        for code in own[1:]:
            if code.strip() not in program and code.strip() not in prompt:
                program = code
        return program

    # Blocks of example input and output usually follow the program.
    return next((code for tag, code in blocks if tag not in NON_PROGRAM_TAGS), blocks[0][1])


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
