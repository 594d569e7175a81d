"""Chooses the answer among the pieces of code in a reply to a mined task.

Each piece is compared with what the prompt shows. Neither the prose nor the reference has a say, and nothing is run,
so several guesses get one try.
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
from haloforge.judge.languages import list_family
from haloforge.judge.verifiers.projects.helpers import list_pieces

_DIFF = re.compile(r"^```(?:diff|patch)\n(.*?)(?:^```|\Z)", re.M | re.S)
_VARIABLE = re.compile(r"(?<![\w.])[^\W\d]\w*+(?![(!])")
_PARAGRAPH_END = re.compile(r"\n(?=\n\S|#|//)")
_EXITS = {"return", "raise", "throw", "yield", "break", "continue"}


def choose_code(reply: str, task: Task, source: str, find_body: Callable[[str], str | None]) -> tuple[str, list[str]]:
    """Return the answer, or "" if there is none, and the other code of the reply, which may hold its helpers.

    Args:
        source: the project's file.
        find_body: returns the body of the task's function, if some code defines it.
    """
    site = _Site(task, source, find_body)
    text = _DIFF.sub(lambda diff: f"```\n{_apply_diff(diff[1])}\n```", remove_thoughts(reply))
    tags = (*list_family(site.language), "")
    blocks = [
        block for block in find_fenced_blocks(text, site.language) if block.language in tags and block.code.strip()
    ]

    if (blocks or "```" not in text) and all(site.is_unchanged(block.code) for block in blocks):
        blocks = site.list_unfenced("\n".join(text.split("```")[::2])) + blocks
    blocks = [block._replace(code=site.remove_copies(block.code)) for block in blocks[-MAX_BLOCKS:]]
    blocks = [block for block in blocks if not site.is_unchanged(block.code)] or blocks[-1:]
    if len(blocks) < 2:
        return "".join(block.code for block in blocks), []

    seen = [
        row for code in (task.text, *(block.code for block in blocks)) for row in squeeze_lines(code, site.language)
    ]
    best = max(reversed(blocks), key=lambda block: site.rank(block, seen))
    return best.code, [block.code for block in blocks if block is not best and block.fenced]


def _apply_diff(diff: str) -> str:
    """Return the new side of a diff."""
    return "\n".join(row[1:] for row in diff.split("\n") if row[:1] in "+ " and not row.startswith("+++"))


class _Site:
    """The function around the lines that a task asks for, and the bug that the prompt shows in their place."""

    def __init__(self, task: Task, source: str, find_body: Callable[[str], str | None]) -> None:
        assert task.place is not None
        place = task.place
        rows = source.split("\n")
        self.language = task.language or "python"
        self.prompt = task.text
        self.find_body = find_body
        self.names = {*place.function.split(".")}
        self.head = rows[place.first - 1 : place.body[0] - 1]
        self.before = rows[place.body[0] - 1 : place.lines[0] - 1]
        self.after = rows[place.lines[1] : place.body[1]]
        first = rows[place.lines[0] - 1]
        self.margin = first.removesuffix(first.lstrip())
        self.bug = "\n".join(row for row in task.text.split("\n") if row.endswith(("  # BUG", "  // BUG")))

    @cached_property
    def variables(self) -> set[str]:
        mask = mask_literals("\n".join([*self.head, *self.before, self.bug, *self.after]), self.language)
        return {name for name in _VARIABLE.findall(mask) if not is_keyword(name)} - self.names

    def fits(self, code: str) -> bool:
        """Return whether the function's body parses with the code in the place."""
        placed = shift_code(code, self.margin, self.language)
        return parses("\n".join([*self.before, placed, *self.after]), self.language)

    def is_unchanged(self, code: str) -> bool:
        """Return whether the code only repeats the bug, or the function as the prompt shows it."""
        body = self.find_body(code)
        if not self.bug:
            if body is None:
                return False
            return is_copied(body if self.before or self.after else code, self.prompt, self.language)
        rows, bug, shown = (squeeze_lines(text, self.language) for text in (body or code, self.bug, self.prompt))
        is_shown = {*rows} <= {*shown, "...", "}"} and is_copied(self.bug, code, self.language)
        return is_shown or "".join(rows).rstrip(";:{") == "".join(bug).rstrip(";:{")

    def remove_copies(self, code: str) -> str:
        """Remove the old version from a block that has it as a paragraph beside the new one."""
        parts = _PARAGRAPH_END.split(code, MAX_BLOCKS)
        new = [part for part in parts if not self.is_unchanged(part)] if parts[1:] else parts
        replaced = {self._read_start(part) for part in parts if part not in new}
        return "\n".join(new) if any(self._read_start(part) in replaced for part in new) else code

    def list_unfenced(self, text: str) -> list[Block]:
        """Return the stretches of code between the lines of prose, and the inline code in those lines."""
        rows = text.split("\n")
        blocks = []
        start = 0

        doubtful = (at for at, row in enumerate(rows) if may_be_prose(row, self.language))
        for at in islice(doubtful, MAX_BLOCKS):
            code = "\n".join([*rows[start:at], "x"])
            code = code if rows[at][0].isspace() else code.replace("{\n", "\n")  # a condition leaves its brace open
            if at - start in measure_statements(code, self.language) and self._is_prose(rows[at], text):
                blocks.append(Block("\n".join(rows[start:at]), ""))
                inline = rows[at].split("`")[1:-1:2]
                inline = [code for code in inline if not code.isidentifier() or code == text.strip("`. \n")]
                blocks += [Block(code, "", fenced=False) for code in inline]
                start = at + 1

        blocks.append(Block("\n".join(rows[start:]), ""))
        return [block for block in blocks if squeeze_lines(block.code, self.language)]

    def rank(self, block: Block, seen: list[str]) -> tuple[bool, ...]:
        """Return a key that is highest for the answer. `seen` has the squeezed lines of prompt and reply."""
        code = shift_code(block.code, "", self.language)
        if self.find_body(code) is not None:
            return (True,)
        mask = mask_literals(code, self.language)
        flat = "".join(squeeze_lines(code, self.language))
        words = find_identifiers(mask)
        is_inner = bool(words & _EXITS) or (bool(self.bug) and self._read_start(code) == self._read_start(self.bug))
        is_local = is_inner or bool(self.variables.intersection(_VARIABLE.findall(mask)))
        is_caller = bool(words & self.names) and not is_inner
        is_statement = not may_be_prose(code.strip().partition("\n")[0], self.language)
        is_source = block.language or is_statement or (is_local and self.fits(code))
        is_output = is_session(code) or not (words and is_source)
        kinds = {piece.kind for piece in list_pieces(code, self.language)}
        is_helper = not flat or (bool(kinds) and kinds <= {"import", "definition"})
        is_example = is_caller and not is_local
        is_mention = not (block.fenced or is_statement)
        is_quote = is_copied(code, self.prompt, self.language) or any(flat in row[1:] for row in seen)
        faults = (is_helper, is_example, is_mention, is_output, is_quote, not block.fenced, is_caller, not is_local)
        return False, *(not fault for fault in faults)

    def _is_prose(self, row: str, text: str) -> bool:
        word = row.strip().removesuffix(":")
        if any(f"{jump} {word}" in text for jump in ("break", "continue", "goto")):  # a label
            return False
        if is_sentence(row, self.language):
            is_value = self.language == "rust" and (word in ("None", text.strip()) or word in self.variables)
            return not ((is_value and self.fits(row)) or (row[0].isspace() and parses(text, self.language)))
        return not (parses(row, self.language) or self.fits(row) or self.fits(text))

    def _read_start(self, code: str) -> str:
        """Return the code's first word."""
        return "".join(mask_literals(code, self.language).replace("(", " ").split()[:1])
