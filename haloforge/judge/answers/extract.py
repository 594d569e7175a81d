"""Extracts the program from a model's answer, without judging its quality.

docs/reference/extraction.md has the main rules. In this order:
1. Thoughts, chat marks and other speakers' turns are removed (`turns`).
2. Fences split the rest into blocks (`fences`); without any, the prose around the code is removed (`prose`).
3. Of several blocks one is chosen as the program, and gets what it needs from the others (`joining`).

Extraction repeats until nothing changes, so it is idempotent. Line ends become LF.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Sequence
from enum import IntEnum
from typing import NamedTuple

from haloforge.judge.answers.detect import ALIASES, detect_language, parse_language, parse_other_language
from haloforge.judge.answers.fences import Block, find_code_blocks, find_fenced_blocks
from haloforge.judge.answers.joining import MAX_BLOCKS, build_program, compile_definition_pattern
from haloforge.judge.answers.lexing import is_copied, squeeze_lines
from haloforge.judge.answers.other_languages import extract_other_code
from haloforge.judge.answers.own_files import resolve_own_files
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
"""Matches the start of an edit: a search-and-replace block, a unified diff or a patch."""
_NO_BODY = re.compile(r"(?:\{|\.\.\.|\bpass)[\s}]*\Z")
"""Matches a placeholder for the body at the end of a function: `{`, `{}`, `...` or `pass`."""
_LONE_SIGNATURE = re.compile(r"(?:def \w+\([^()]*\)[^:\n]*+:?|\w[^\n;{}]*\{)\s*")
"""Matches a signature without a body, such as `def add(a, b):` or `int add(int a, int b) {`."""
_BEFORE_TOP_LEVEL_LINE = re.compile(r"\n(?=[^\s(){}])")
"""Matches the line end before an unindented line, where the next top-level declaration begins."""
_LAST_CHOICES = {name for name, language in LANGUAGES.items() if language.is_last_choice}


class _Rank(IntEnum):
    """How likely a block is to be the program. The lowest rank wins."""

    FENCED_LIKE_LEAD = 0
    FENCED = 1
    UNFENCED = 2
    COPIED_FROM_PROMPT = 3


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
    if other_language := parse_other_language(language):
        return Extracted(extract_other_code(_unwrap_reply(text), other_language, prompt), None)

    current = Extracted(text, None)
    while current.code:
        extracted = _extract_once(current.code, parse_language(language), entry_points, prompt)
        if extracted.code == current.code:
            return Extracted(current.code, current.language or extracted.language)
        current = Extracted(extracted.code, extracted.language or current.language)
    return current


def find_foreign_fences(text: str, known: Collection[str]) -> str:
    """Return the languages of the answer's fences if all are tagged with ones outside `known`; else ""."""
    tags = {block.language for block in find_fenced_blocks(remove_thoughts(text)) if block.code}
    foreign = [tag for tag in tags if tag and tag not in known]
    return ", ".join(sorted(foreign)) if len(foreign) == len(tags) else ""


def _extract_once(text: str, task_language: str | None, entry_points: Sequence[str], prompt: str) -> Extracted:
    reply = _unwrap_reply(text)
    blocks = _list_blocks(reply, task_language)
    if not blocks or _EDIT.match(reply):
        return Extracted("", None)

    blocks = _keep_likely_code(blocks, task_language)
    lead, blocks = _keep_one_language(blocks, task_language, entry_points)
    if len(blocks) == 1:
        [code] = resolve_own_files([lead.code], lead.language or task_language, lead.code)
        return Extracted(code, lead.language or None)

    language = lead.language or task_language or detect_language(lead.code)
    blocks = _drop_repetitions(blocks[-MAX_BLOCKS:], language)
    resolved = resolve_own_files([block.code for block in blocks], language, reply)

    # A block that became part of another one is now empty.
    codes = [code for code in resolved if code]
    ranks = [_rank_block(block, lead, prompt, language) for block, code in zip(blocks, resolved, strict=True) if code]
    return Extracted(build_program(codes, language, entry_points, ranks), lead.language or None)


def _unwrap_reply(text: str) -> str:
    """Return the reply without its thoughts, a tokenizer's leading space, and tags such as `<answer>` around it."""
    reply = remove_thoughts(text)

    # A single leading space is an indent only if a later line has it too, and no line is unindented.
    if re.match(r" \S", reply):
        is_indent = not re.search(r"\n\S", reply) and re.search(r"\n \S", reply)
        if not is_indent:
            reply = reply[1:]

    tagged = _BETWEEN_TAGS.fullmatch(reply.strip())
    return tagged[2] if tagged else reply


def _list_blocks(reply: str, task_language: str | None) -> list[Block]:
    """Return the reply's blocks, with those inside tool calls, and without edits."""
    blocks: list[Block] = []
    for block in find_code_blocks(fence_calls(reply), task_language):
        if block.code:
            blocks += open_call(block)
    return [block for block in blocks if not _is_edit(block)]


def _prefer(blocks: Sequence[Block], is_preferred: Callable[[Block], bool]) -> list[Block]:
    """Return the preferred blocks, or all if there is no such block."""
    preferred = [block for block in blocks if is_preferred(block)]
    return preferred or list(blocks)


def _keep_likely_code(blocks: list[Block], task_language: str | None) -> list[Block]:
    """Drop program output, lone signatures and unfenced text that is not well formed, as long as a block remains."""
    blocks = _prefer(blocks, lambda block: block.language is not None and not _is_output(block))
    blocks = _prefer(blocks, lambda block: not _LONE_SIGNATURE.fullmatch(block.code))

    fenced = [block for block in blocks if block.fenced]
    if not fenced:
        return blocks
    language = task_language or fenced[-1].language
    return [block for block in blocks if block.fenced or is_well_formed(block.code, language)]


def _keep_one_language(
    blocks: list[Block], task_language: str | None, entry_points: Sequence[str]
) -> tuple[Block, list[Block]]:
    """Return the lead block, which decides the language, and all blocks that are in that language or untagged."""
    if task_language:
        accepted = (*list_family(task_language), "")
        blocks = _prefer(blocks, lambda block: block.language in accepted)
        lead = next((block for block in blocks if block.language == task_language), blocks[-1])
        return lead, blocks

    blocks = _prefer(blocks, lambda block: block.language not in _LAST_CHOICES)
    lead = _choose_lead_block(blocks, entry_points)
    return lead, [block for block in blocks if block.language in (lead.language, "")]


def _drop_repetitions(blocks: list[Block], language: str | None) -> list[Block]:
    kept = []
    for index, block in enumerate(blocks):
        if not any(_repeats_part(block.code, earlier.code, language) for earlier in blocks[:index]):
            kept.append(block)
    return kept


def _rank_block(block: Block, lead: Block, prompt: str, language: str | None) -> _Rank:
    if is_copied(block.code, prompt, language):
        return _Rank.COPIED_FROM_PROMPT
    if not block.fenced:
        return _Rank.UNFENCED
    return _Rank.FENCED_LIKE_LEAD if block.language == lead.language else _Rank.FENCED


def explain_no_code(text: str) -> str:
    """Explain why no program was found in the text."""
    reply = remove_thoughts(text)
    if _EDIT.match(reply) or any(map(_is_edit, find_code_blocks(reply))):
        return "the answer is an edit (a diff, or search and replace); expected the whole program"
    return "the answer has no code"


def _is_edit(block: Block) -> bool:
    if _EDIT.match(block.code):
        return True
    if block.language is not None:
        return False

    # A diff without a header: it adds and removes lines, and has no line that a diff could not have.
    marks = {line[:1] for line in block.code.split("\n")}
    return {"+", "-"} <= marks <= {"+", "-", " ", "@", ""}


def _repeats_part(code: str, earlier: str, language: str | None) -> bool:
    """Whether `code` only quotes part of a declaration in an earlier block, such as its signature."""

    def squeeze(text: str) -> str:
        return "\n".join(["", *squeeze_lines(text.replace("{", ""), language), ""])

    part = squeeze(_NO_BODY.sub("", code))
    if part not in squeeze(earlier):
        return False

    declarations = map(squeeze, _BEFORE_TOP_LEVEL_LINE.split(earlier))
    return any(part in declaration and part != declaration for declaration in declarations)


def is_session(code: str) -> bool:
    return code.lstrip().startswith((">>> ", "$ "))


def _is_output(block: Block) -> bool:
    """Return whether the block shows a program's input or output, or an interactive session."""
    return is_session(block.code) or (not block.language and not does_something(block.code))


def _choose_lead_block(blocks: Sequence[Block], entry_points: Sequence[str]) -> Block:
    """Return the block that decides the language if the task names none.

    It is the last fenced block that defines an entry point (or, without entry points, a main), else the last one.
    """
    lead_pattern = compile_definition_pattern(entry_points) if entry_points else _MAIN
    fenced = _prefer(blocks, lambda block: block.fenced)
    return next((block for block in reversed(fenced) if lead_pattern.search(block.code)), fenced[-1])
