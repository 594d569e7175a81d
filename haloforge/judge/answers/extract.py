"""Extracts the program from a model's answer, without judging its quality.

docs/reference/extraction.md has the rules. In this order:
1. Thoughts, chat marks and other speakers' turns are removed (`turns`).
2. Fences split the rest into blocks (`fences`); without any, the prose around the code is removed (`prose`).
3. Of several blocks one is the program, and takes from the others what it needs (`joining`).

Extraction repeats until nothing changes, so it is idempotent. Line ends become LF.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from typing import NamedTuple

from haloforge.judge.answers.detect import ALIASES, detect_language, parse_language
from haloforge.judge.answers.fences import Block, find_code_blocks, find_fenced_blocks
from haloforge.judge.answers.joining import MAX_BLOCKS, build_program, compile_definition_pattern, resolve_own_files
from haloforge.judge.answers.lexing import is_copied, squeeze_lines
from haloforge.judge.answers.prose import does_something, is_well_formed
from haloforge.judge.answers.tool_calls import fence_calls, open_call
from haloforge.judge.answers.turns import remove_thoughts
from haloforge.judge.languages import LANGUAGES, list_family

__all__ = [
    "ALIASES",
    "Extracted",
    "extract_code",
    "find_fenced_blocks",
    "parse_language",
    "remove_thoughts",
]

_MAIN = re.compile(r"\bmain\s*\(|\bMain\s*\(|\bsys\.stdin\b|\binput\(|\bopen\(0\)|\b__name__\s*==")
"""Signs of a complete program, in any language."""
_BETWEEN_TAGS = re.compile(r"<(answer|solution|output|code)>\n?(.*)</\1>", re.S | re.I)
_EDIT = re.compile(
    r"\s*(?:[\w./-]+\n)?(?:<{5,9} (?:SEARCH|ORIGINAL)|diff --git |--- \S.*\n\+\+\+ |@@ .*@@|\*\*\* Begin Patch)"
)
_NO_BODY = re.compile(r"(?:\{|\.\.\.|\bpass)[\s}]*\Z")
_LONE_HEAD = re.compile(r"(?:def \w+\([^()]*\)[^:\n]*+:?|\w[^\n;{}]*\{)\s*")
_MARGIN = re.compile(r"\n(?=[^\s(){}])")
_LAST_CHOICES = {name for name, language in LANGUAGES.items() if language.is_last_choice}


class Extracted(NamedTuple):
    code: str
    """The program; empty if there is none."""
    language: str | None
    """The language that the fence names (a value of ALIASES), or None."""


def extract_code(
    text: str, language: str | None = None, entry_points: Sequence[str] = (), prompt: str = ""
) -> Extracted:
    """Extract the program from `text`.

    Args:
        language: the task's language, if it names one.
        entry_points: names that the task's tests call; the tests then bring the `main`.
        prompt: the task's text. A block that is copied from it is the program only if no other can be.
    """
    found = Extracted(text, None)
    while found.code:
        once = _extract_once(found.code, parse_language(language), entry_points, prompt)
        if once.code == found.code:
            return Extracted(found.code, found.language or once.language)
        found = Extracted(once.code, once.language or found.language)
    return found


def find_foreign_fences(text: str, known: Collection[str]) -> str:
    """Return the languages of the answer's fences if all are tagged with ones outside `known`; else ""."""
    tags = {block.language for block in find_fenced_blocks(remove_thoughts(text)) if block.code}
    foreign = [tag for tag in tags if tag and tag not in known]
    return ", ".join(sorted(foreign)) if len(foreign) == len(tags) else ""


def _extract_once(text: str, wanted: str | None, entry_points: Sequence[str], prompt: str) -> Extracted:
    reply = remove_thoughts(text)
    if re.match(r" \S", reply) and (re.search(r"\n\S", reply) or not re.search(r"\n \S", reply)):
        reply = reply[1:]  # the space of a tokenizer, and no indent
    if tagged := _BETWEEN_TAGS.fullmatch(reply.strip()):
        reply = tagged[2]
    blocks = [one for block in find_code_blocks(fence_calls(reply), wanted) if block.code for one in open_call(block)]
    blocks = [block for block in blocks if not _is_edit(block)]
    if not blocks or _EDIT.match(reply):
        return Extracted("", None)
    left = [b for b in blocks if b.language is not None and not _is_output(b)] or blocks
    left = [b for b in left if not _LONE_HEAD.fullmatch(b.code)] or left
    if fenced := [b for b in left if b.fenced]:
        left = [b for b in left if b.fenced or is_well_formed(b.code, wanted or fenced[-1].language)]
    if wanted:
        left = [b for b in left if b.language in (*list_family(wanted), "")] or left
        lead = next((b for b in left if b.language == wanted), left[-1])
    else:
        left = [b for b in left if b.language not in _LAST_CHOICES] or left
        lead = _choose_lead_block(left, entry_points)
        left = [b for b in left if b.language in (lead.language, "")]
    if len(left) == 1:
        return Extracted(resolve_own_files([lead.code], lead.language or wanted, lead.code)[0], lead.language or None)
    language = lead.language or wanted or detect_language(lead.code)
    left = left[-MAX_BLOCKS:]
    left = [b for at, b in enumerate(left) if not any(_repeats_part(b.code, one.code, language) for one in left[:at])]
    ranks = [0 if b.fenced and b.language == lead.language else 1 if b.fenced else 2 for b in left]
    ranks = [3 if is_copied(b.code, prompt, language) else rank for b, rank in zip(left, ranks, strict=True)]
    codes = resolve_own_files([b.code for b in left], language, reply)
    return Extracted(build_program(codes, language, entry_points, ranks), lead.language or None)


def explain_no_code(text: str) -> str:
    """Explain why no program was found in the text."""
    reply = remove_thoughts(text)
    if _EDIT.match(reply) or any(map(_is_edit, find_code_blocks(reply))):
        return "the answer is an edit (a diff, or search and replace); expected the whole program"
    return "the answer has no code"


def _is_edit(block: Block) -> bool:
    marks = {line[:1] for line in block.code.split("\n")} if block.language is None else set()
    return bool(_EDIT.match(block.code)) or {"+", "-"} <= marks <= {"+", "-", " ", "@", ""}


def _repeats_part(code: str, earlier: str, language: str | None) -> bool:
    """Whether code only shows some lines of one declaration of an earlier block again, such as its signature."""

    def squeeze(text: str) -> str:
        return "\n".join(["", *squeeze_lines(text.replace("{", ""), language), ""])

    part = squeeze(_NO_BODY.sub("", code))
    return part in squeeze(earlier) and any(part in whole != part for whole in map(squeeze, _MARGIN.split(earlier)))


def is_session(code: str) -> bool:
    return code.lstrip().startswith((">>> ", "$ "))


def _is_output(block: Block) -> bool:
    """Return whether the block shows a program's input or output, or an interactive session."""
    return is_session(block.code) or (not block.language and not does_something(block.code))


def _choose_lead_block(blocks: Sequence[Block], entry_points: Sequence[str]) -> Block:
    """Return the block that decides about the language, where the task does not."""
    leads = compile_definition_pattern(entry_points) if entry_points else _MAIN
    fenced = [block for block in blocks if block.fenced] or blocks
    return next((block for block in reversed(fenced) if leads.search(block.code)), fenced[-1])
