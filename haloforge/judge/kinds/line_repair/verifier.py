"""`line_repair`: rewards a small edit that makes one broken line of a C program compile with gcc.

The compiler alone is a poor reward, because most programs compile again once the broken line is deleted. So an answer
must also keep the line's content. Programs are compiled in the sandbox, and never run.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from difflib import SequenceMatcher
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.records import COMPILE_ERROR, PASSED, UNKNOWN, WRONG_ANSWER, Answer, LineRepair, Task, VerifyResult
from haloforge.judge import sandbox
from haloforge.judge.answers.extract import find_fenced_blocks, remove_thoughts
from haloforge.judge.verifiers.base import Verifier, format_reasons, make_printable
from haloforge.judge.verifiers.limits import compute_wall_limit_s
from haloforge.judge.verifiers.toolchain import find_lenient_flags, find_tool_path, list_tool_folders, read_versions

MAX_CHANGED_TOKENS = 3
GCC_FLAGS = (
    "-fsyntax-only",
    "-std=gnu11",
    "-fno-diagnostics-show-caret",
    "-Werror=implicit-function-declaration",  # without it, only the linker would notice `prinf`
    "-Wunused-value",  # `f; (x);` compiles, but no longer calls f
    "-Wempty-body",  # `if (x);` compiles, but no longer decides anything
)

# A C string or character literal.
_LITERAL = r""""(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*'"""
_TOKEN = re.compile(rf"{_LITERAL}|\d+|\w+|[<>=!+\-*/%]=|&&|\|\||\+\+|--|->|<<|>>|\S")
_LITERAL_OR_COMMENT = re.compile(rf"({_LITERAL})|//[^\n]*|/\*.*?(?:\*/|\Z)", re.S)
_WORD = re.compile(r"""\w|["'].""")
"""Matches the tokens that carry a line's content: names, keywords, numbers and literals."""
_UNKNOWN_NAME = re.compile(r"'(\w+)' undeclared|implicit declaration of function '(\w+)'|unknown type name '(\w+)'")
_SURPLUS_WORD = re.compile(r"redeclaration|too many arguments|'else' without|before '(?:int|char|float|double)'")
"""gcc errors whose fix may be to delete a word, such as the type in a redeclaration."""


class LineRepairVerifier(Verifier):
    """`line_repair`: reward 1.0 for a small edit of the broken line that gcc accepts, else 0.0.

    If the task has a person's fix, `metadata["human_fix"]` says whether the answer equals it. That earns no reward.
    """

    name = "line_repair"

    def __init__(self, max_workers: int = 8, *, small_edit: bool = True, **common: Any) -> None:
        """
        Args:
            small_edit: if false, anything that compiles in place of the line is rewarded, even an empty answer.
            common: see Verifier.
        """
        super().__init__(max_workers, **common)
        self.small_edit = small_edit

    def judge(self, answer: Answer) -> VerifyResult:
        repair = answer.task.repair
        if repair is None:
            return VerifyResult(False, None, "not judged: the task has no line to repair", status=UNKNOWN)

        # Strip comments, so that an answer cannot comment out the program's following lines.
        code = remove_comments(answer.text if answer.as_it_stands else extract_line(answer.text)).strip()
        outcome = self.compile(repair.replace_line(code))
        messages = outcome.stderr.decode(errors="replace")
        objection = find_objection(repair, code, messages) if outcome.ok and self.small_edit else ""

        if not outcome.ok:
            status = COMPILE_ERROR
            details = "does not compile"
        elif objection:
            status = WRONG_ANSWER
            details = f"compiles, but {objection}"
        else:
            status = PASSED
            details = "compiles"

        metadata: dict[str, Any] = {"language": "c"}
        if outcome.ended_by:
            metadata["ended_by"] = outcome.ended_by
        if repair.human_fix is not None:
            metadata["human_fix"] = split_tokens(code) == split_tokens(repair.human_fix)

        success = status == PASSED
        error = "" if success else make_printable(messages)
        return VerifyResult(
            success=success,
            reward=float(success),
            details=details,
            error=error or None,
            metadata=metadata,
            status=status,
            cpu_s=outcome.cpu_s,
            level=self.level,
            trust="build",
            code=code,
        )

    def compile(self, program: str) -> sandbox.Outcome:
        """Let gcc check a program in the sandbox."""
        gcc = find_tool_path("gcc")
        limits = sandbox.Limits(cpu_s=self.compile_cpu_s, wall_s=compute_wall_limit_s(self.compile_cpu_s))
        with self.box({"main.c": program}, limits, list_tool_folders(["gcc"])) as box:
            return box.run([gcc, *find_lenient_flags(gcc), *GCC_FLAGS, "main.c"])

    def check(self, prompts: Sequence[Task]) -> None:
        reasons = {task.id: 'has no "tests_kind": "line_repair"' for task in prompts if task.repair is None}
        if reasons:
            raise BadInput(f"verifier line_repair cannot judge {format_reasons(reasons)}")

    def required_tools(self, language: str) -> tuple[str, ...]:
        return (find_tool_path("gcc"),)

    def fingerprint(self) -> dict[str, Any] | None:
        if self.mounts or type(self) is not LineRepairVerifier:
            return None
        return {"level": self.level, "tools": read_versions(["gcc"])}


def find_objection(repair: LineRepair, code: str, messages: str) -> str | None:
    """Return why `code` is not a small edit, or None if it is one. `messages` is gcc's output for the fixed program."""
    if len(code.splitlines()) != 1:
        return "is not one line"
    if re.search(rf"^main\.c:{repair.line_number}:\d+: warning", messages, re.M):
        return "gcc warns about the line"

    old = split_tokens(repair.line)
    new = split_tokens(code)
    if old == new:
        return "changes nothing"
    if sum(max(len(removed), len(added)) for removed, added in _list_changes(old, new)) > MAX_CHANGED_TOKENS:
        return f"changes more than {MAX_CHANGED_TOKENS} tokens"

    lost, gained = _compare_words(old, new, find_unknown_name(repair.compiler_error))
    max_lost = 1 if _SURPLUS_WORD.search(repair.compiler_error) else 0
    if len(lost) > max_lost:
        return f"drops {', '.join(lost)}"

    # One more word would turn any line into a `#pragma`, which gcc ignores. C also spells `#` as `%:`.
    max_gained = 0 if lost or code.startswith(("#", "%:")) else 1
    if len(gained) > max_gained:
        return f"adds {', '.join(gained)}"
    return None


def _compare_words(old: list[str], new: list[str], unknown_name: str | None) -> tuple[list[str], list[str]]:
    """Return the words that an edit loses, and those that it gains. Renaming the unknown name counts as neither."""
    lost: list[str] = []
    gained: list[str] = []
    old_words = [token for token in old if _WORD.match(token)]
    new_words = [token for token in new if _WORD.match(token)]

    if len(old_words) == len(new_words):
        for before, after in zip(old_words, new_words, strict=True):
            # Replacing the unknown name by a constant would always compile, so the new word must be a name too.
            is_renamed = before == unknown_name and after.isidentifier()
            if before != after and not is_renamed:
                lost.append(before)
                gained.append(after)
        return lost, gained

    for removed, added in _list_changes(old_words, new_words):
        lost += removed
        gained += added
    return lost, gained


def _list_changes(old: list[str], new: list[str]) -> list[tuple[list[str], list[str]]]:
    """Return what is removed and what is added at each place where two lists differ."""
    opcodes = SequenceMatcher(None, old, new, autojunk=False).get_opcodes()
    changes = []
    for kind, old_start, old_end, new_start, new_end in opcodes:
        if kind != "equal":
            changes.append((old[old_start:old_end], new[new_start:new_end]))
    return changes


def find_unknown_name(compiler_error: str) -> str | None:
    """Return the variable, function or type that gcc says it does not know."""
    match = _UNKNOWN_NAME.search(compiler_error)
    return match[match.lastindex or 0] if match else None


def extract_line(text: str) -> str:
    """Return the first code block of a model's reply, or the whole reply if it has none."""
    reply = remove_thoughts(text)
    blocks = find_fenced_blocks(reply, "c")
    return blocks[0].code if blocks else reply.strip().strip("`")


def split_tokens(code: str) -> list[str]:
    """Split C code into tokens, without its comments."""
    return _TOKEN.findall(remove_comments(code))


def remove_comments(code: str) -> str:
    return _LITERAL_OR_COMMENT.sub(lambda match: match[1] or " ", code)
