"""Chooses the answer among the pieces of code in a reply to a mined task.

Each piece is compared with the code in the prompt. The choice ignores the prose and the reference solution, and runs
nothing, so a reply with several guesses still gets only one try.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import cached_property
from itertools import islice

from haloforge.core.records import Task
from haloforge.judge.answers.extract import find_fenced_blocks, is_session, remove_thoughts
from haloforge.judge.answers.fences import Block
from haloforge.judge.answers.joining import MAX_BLOCKS
from haloforge.judge.answers.lexing import (
    find_identifiers,
    is_copied,
    mask_literals,
    measure_statements,
    shift_code,
    squeeze_lines,
)
from haloforge.judge.answers.parsing import parses
from haloforge.judge.answers.prose import is_keyword, is_sentence, may_be_prose
from haloforge.judge.kinds.project.helpers import list_pieces
from haloforge.judge.languages import list_family

_DIFF = re.compile(r"^```(?:diff|patch)\n(.*?)(?:^```|\Z)", re.M | re.S)
# An identifier that is neither a member (`.x`), nor called (`x(`), nor a macro (`x!`).
_VARIABLE = re.compile(r"(?<![\w.])[^\W\d]\w*+(?![(!])")
# A line break before a comment, or before a blank line and unindented code.
_PARAGRAPH_END = re.compile(r"\n(?=\n\S|#|//)")
_JUMP_KEYWORDS = {"return", "raise", "throw", "yield", "break", "continue"}


def choose_code(reply: str, task: Task, source: str, find_body: Callable[[str], str | None]) -> tuple[str, list[str]]:
    """Return the answer, or "" if there is none, and the other code of the reply, which may hold its helpers.

    Args:
        source: the project's file.
        find_body: given some code, returns the body of the task's function if that code defines it, else None.
    """
    site = _Site(task, source, find_body)
    text = _DIFF.sub(lambda diff: f"```\n{_apply_diff(diff[1])}\n```", remove_thoughts(reply))
    tags = (*list_family(site.language), "")
    fenced = find_fenced_blocks(text, site.language)
    blocks = [block for block in fenced if block.language in tags and block.code.strip()]

    # If the fenced blocks offer nothing new, the answer may be in the text around them.
    has_only_unusable_fences = "```" in text and not blocks
    if not has_only_unusable_fences and all(site.is_unchanged(block.code) for block in blocks):
        outside_fences = "\n".join(text.split("```")[::2])
        blocks = site.list_unfenced(outside_fences) + blocks

    blocks = [block._replace(code=site.remove_copies(block.code)) for block in blocks[-MAX_BLOCKS:]]
    changed = [block for block in blocks if not site.is_unchanged(block.code)]
    blocks = changed or blocks[-1:]
    if len(blocks) < 2:
        return "".join(block.code for block in blocks), []

    all_lines = list(squeeze_lines(task.text, site.language))
    for block in blocks:
        all_lines += squeeze_lines(block.code, site.language)
    best = max(reversed(blocks), key=lambda block: site.rank(block, all_lines))
    others = [block.code for block in blocks if block is not best and block.fenced]
    return best.code, others


def _apply_diff(diff: str) -> str:
    """Return the new side of a diff."""
    lines = [line for line in diff.split("\n") if not line.startswith("+++")]
    return "\n".join(line[1:] for line in lines if line[:1] in "+ ")


class _Site:
    """The place of a task: the function around the requested lines, and the `# BUG` lines if the prompt shows any."""

    def __init__(self, task: Task, source: str, find_body: Callable[[str], str | None]) -> None:
        assert task.place is not None
        place = task.place
        lines = source.split("\n")
        self.language = task.language or "python"
        self.prompt = task.text
        self.find_body = find_body
        self.names = {*place.function.split(".")}

        # Line numbers count from 1, and include the last line.
        body_start, body_end = place.body
        gap_start, gap_end = place.lines
        self.head = lines[place.first - 1 : body_start - 1]
        self.before = lines[body_start - 1 : gap_start - 1]
        self.after = lines[gap_end:body_end]

        first_line = lines[gap_start - 1]
        self.margin = first_line.removesuffix(first_line.lstrip())
        bug_lines = [line for line in task.text.split("\n") if line.endswith(("  # BUG", "  // BUG"))]
        self.bug = "\n".join(bug_lines)

    @cached_property
    def variables(self) -> set[str]:
        mask = mask_literals("\n".join([*self.head, *self.before, self.bug, *self.after]), self.language)
        return {name for name in _VARIABLE.findall(mask) if not is_keyword(name)} - self.names

    def fits(self, code: str) -> bool:
        """Return whether the function's body parses with the code inserted."""
        placed = shift_code(code, self.margin, self.language)
        return parses("\n".join([*self.before, placed, *self.after]), self.language)

    def is_unchanged(self, code: str) -> bool:
        """Return whether the code only repeats the bug, or the function as the prompt shows it."""
        body = self.find_body(code)
        if not self.bug:
            if body is None:
                return False
            return is_copied(body if self.before or self.after else code, self.prompt, self.language)

        lines = squeeze_lines(body or code, self.language)
        bug = squeeze_lines(self.bug, self.language)
        prompt = squeeze_lines(self.prompt, self.language)
        repeats_prompt = {*lines} <= {*prompt, "...", "}"} and is_copied(self.bug, code, self.language)
        return repeats_prompt or "".join(lines).rstrip(";:{") == "".join(bug).rstrip(";:{")

    def remove_copies(self, code: str) -> str:
        """If a block shows the old code and the new code as separate paragraphs, remove the old one."""
        paragraphs = _PARAGRAPH_END.split(code, MAX_BLOCKS)
        if len(paragraphs) == 1:
            return code

        changed = [paragraph for paragraph in paragraphs if not self.is_unchanged(paragraph)]
        old_first_words = {self._read_first_word(paragraph) for paragraph in paragraphs if paragraph not in changed}
        has_new_version = any(self._read_first_word(paragraph) in old_first_words for paragraph in changed)
        return "\n".join(changed) if has_new_version else code

    def list_unfenced(self, text: str) -> list[Block]:
        """Return the stretches of code between the lines of prose, and the inline code in those lines."""
        lines = text.split("\n")
        blocks = []
        start = 0

        prose_candidates = (index for index, line in enumerate(lines) if may_be_prose(line, self.language))
        for index in islice(prose_candidates, MAX_BLOCKS):
            # Prose can stand only where a new statement could begin. `x` stands in for that statement.
            line = lines[index]
            probe = "\n".join([*lines[start:index], "x"])
            if not line[0].isspace():
                probe = probe.replace("{\n", "\n")  # a condition leaves its brace open
            begins_statement = index - start in measure_statements(probe, self.language)

            if begins_statement and self._is_prose(line, text):
                blocks.append(Block("\n".join(lines[start:index]), ""))
                for code in line.split("`")[1:-1:2]:
                    is_mention = code.isidentifier() and code != text.strip("`. \n")
                    if not is_mention:
                        blocks.append(Block(code, "", fenced=False))
                start = index + 1

        blocks.append(Block("\n".join(lines[start:]), ""))
        return [block for block in blocks if squeeze_lines(block.code, self.language)]

    def rank(self, block: Block, seen: list[str]) -> tuple[bool, ...]:
        """Return a sort key that is highest for the block that is most likely the answer.

        Args:
            seen: the lines of the prompt and of all blocks, as `squeeze_lines` returns them.
        """
        code = shift_code(block.code, "", self.language)
        if self.find_body(code) is not None:
            return (True,)

        # How the block relates to the task's function.
        mask = mask_literals(code, self.language)
        squeezed = "".join(squeeze_lines(code, self.language))
        identifiers = find_identifiers(mask)
        begins_like_bug = bool(self.bug) and self._read_first_word(code) == self._read_first_word(self.bug)
        is_body_code = bool(identifiers & _JUMP_KEYWORDS) or begins_like_bug
        uses_context = is_body_code or bool(self.variables.intersection(_VARIABLE.findall(mask)))
        is_caller = bool(identifiers & self.names) and not is_body_code

        # Signs that the block is something other than the answer.
        is_statement = not may_be_prose(code.strip().partition("\n")[0], self.language)
        is_source = block.language or is_statement or (uses_context and self.fits(code))
        is_output = is_session(code) or not (identifiers and is_source)
        kinds = {piece.kind for piece in list_pieces(code, self.language)}
        is_helper = not squeezed or (bool(kinds) and kinds <= {"import", "definition"})
        is_example = is_caller and not uses_context
        is_mention = not (block.fenced or is_statement)
        is_quote = is_copied(code, self.prompt, self.language) or any(squeezed in line[1:] for line in seen)

        # Tuples compare from the left, so earlier faults weigh more.
        faults = (is_helper, is_example, is_mention, is_output, is_quote, not block.fenced, is_caller, not uses_context)
        return False, *(not fault for fault in faults)

    def _is_prose(self, line: str, text: str) -> bool:
        word = line.strip().removesuffix(":")
        if any(f"{jump} {word}" in text for jump in ("break", "continue", "goto")):  # the line is a jump label
            return False
        if is_sentence(line, self.language):
            # In Rust, a lone word can be code: the value of a block.
            is_value = self.language == "rust" and (word in ("None", text.strip()) or word in self.variables)
            if is_value and self.fits(line):
                return False
            is_indented_code = line[0].isspace() and parses(text, self.language)
            return not is_indented_code
        return not (parses(line, self.language) or self.fits(line) or self.fits(text))

    def _read_first_word(self, code: str) -> str:
        return "".join(mask_literals(code, self.language).replace("(", " ").split()[:1])
