"""Splits a text at its fences (``` or ~~~) into fenced blocks and the unfenced text around them.

Tolerates what models make of fences: one behind words, code on the fence's own line, a closing fence whose opening one
stood in the prompt, fences in a program's own strings and comments. What a piece is worth is not decided here.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

from haloforge.judge.answers.detect import ALIASES, detect_language
from haloforge.judge.answers.lexing import LEXED_LANGUAGES, mask_literals
from haloforge.judge.answers.prose import does_something, is_code, is_prose, may_be_prose, remove_prose

_NO_PROGRAM = {
    "text", "txt", "plain", "plaintext", "output", "input", "stdout", "stdin", "console", "terminal", "log",
    "bash", "sh", "shell", "zsh", "cmd", "bat", "diff", "patch", "json", "yaml", "toml", "xml", "html", "markdown",
    "md", "math", "latex", "makefile", "cmake",
}  # fmt: skip
_RUN = re.compile(r"`{3,}|^[ \t]*~{3,}|~{3,}(?=[\w+#]*[ \t]*$)", re.M)
_QUOTED_FENCE = re.compile(r"^> ?```", re.M)
_OPEN_FENCE = re.compile(r"^[ \t]*```", re.M)
_TAG = re.compile(r"[ \t]*\{?[ \t]*\.?([A-Za-z][\w+#./-]*?)(?=[ \t]*#[ \t]*include\b|[\s{},:]|\Z)")
_ATTRIBUTE = re.compile(
    r"[\s},:]*(?:[{(].*[)}]|[\w./-]+\.\w{1,4}|"
    r"(?:title|file|filename|name|path|label|caption|id|class|lines?|linenos|linenums|hl_lines|highlight|start)=.*)?\s*\Z",
    re.S,
)
_BEFORE = re.compile(r"[ \t]*(?:(?:[-*+>]|\d{1,3}[.)])[ \t]+)?")
"""What may stand before a fence that begins its line: an indent, the mark of a list."""
_LONG = re.compile(r"\"{3}|'{3}|/\*|<#|[R@$]\"|\"[^\"\n]*$", re.M)
"""Where a string or comment of several lines may begin."""
_MOST_MISSES = 8
"""After this many unterminated strings the text is no longer searched for their ends, and every fence counts."""


class Block(NamedTuple):
    """A piece of a text that may be code."""

    code: str
    """The block's code; empty if there is none."""
    language: str | None
    """A value of ALIASES; "" if no tag names a known language; None for a tag such as `text` or `json`."""
    fenced: bool = True
    """False for unfenced code, and for code that is inline in a sentence."""


@dataclass(frozen=True, slots=True)
class _Fence:
    start: int
    end: int
    mark: str
    """The fence's characters, without the indent."""
    leads: bool
    """Whether the fence begins its line, apart from a list marker."""
    indent: int
    """Characters before its line's first word."""
    language: str | None
    body: int
    """Where the code behind it begins, if it opens a block."""
    opens: bool
    """Whether the fence can only open a block, because a tag or code follows it."""


def find_fenced_blocks(text: str, language: str | None = None) -> list[Block]:
    """Return the fenced blocks of `text`, in their order. Arguments: see `find_code_blocks`."""
    return [piece for piece in find_code_blocks(text, language) if piece.fenced]


def find_code_blocks(text: str, language: str | None = None) -> list[Block]:
    """Return all pieces of `text` that may be code, in order.

    Args:
        language: the language of untagged blocks. If None, it is detected.
    """
    if _QUOTED_FENCE.search(text) and not _OPEN_FENCE.search(text):
        text = re.sub(r"^> ?", "", text, flags=re.M)
    return [block for block in _Reader(text, language).read() if block.code or block.fenced]


class _Reader:
    def __init__(self, text: str, language: str | None) -> None:
        self.text = text
        self.fences = _fences(text)
        self.named = language or next((fence.language for fence in self.fences if fence.language), None)
        self.plain = _RUN.sub(lambda run: "x" * len(run[0]), text)
        """The text without fences: a lexer takes them for literals."""
        self.misses = 0

    @cached_property
    def language(self) -> str:
        """The language assumed for untagged code."""
        return self.named or detect_language(self.text) or "cpp"

    def read(self) -> Iterator[Block]:
        at = 0
        number = 0
        while number < len(self.fences):
            begins = self._code_begins(at, self.fences[number].start)
            if begins is not None:  # code that stands free may have fences in its strings
                closing = self._closing(begins, number, None, self.named)
                if closing is None:
                    break
                number = closing
                if self._was_opened_before(begins, number):
                    yield _read_first_line_tag(self._code(begins, self.fences[number].start, 0))
                    at = self.fences[number].end
                    number = number + 1
                    continue
            fence = self.fences[number]
            yield self._free(at, fence.start)
            closing = self._closing(fence.body, number + 1, fence, fence.language or self.named)
            end = len(self.text) if closing is None else self.fences[closing].start
            yield self._block(fence, end)
            if closing is None:
                return
            again = self.fences[closing].opens and self.fences[closing].leads
            at, number = (end, closing) if again else (self.fences[closing].end, closing + 1)
        yield self._free(at, len(self.text))

    def _code_begins(self, start: int, end: int) -> int | None:
        """Return where code begins in `text[start:end]`, or None if no line there looks like code."""
        first = None
        for line in re.compile(r"[^\n]+").finditer(self.text, start, end):
            if is_prose(line[0], self.named):
                first = None
            elif line[0].strip():
                first = line.start() if first is None else first
                if line[0].lstrip()[0] == "#":  # a comment may hold the fence; a heading begins nothing
                    if line.end() == end:
                        return first
                elif does_something(line[0]) and not may_be_prose(line[0], self.named):
                    return first
        return None

    def _was_opened_before(self, begins: int, number: int) -> bool:
        """Whether the fence closes a block that the text never opened: code stands before it, and none behind."""
        fence = self.fences[number]
        if fence.opens:
            return False
        last = self.text[begins : fence.start].rstrip().rpartition("\n")[2]
        end = self.fences[number + 1].start if number + 1 < len(self.fences) else len(self.text)
        behind = re.compile(r"\S[^\n]*").search(self.text, fence.end, end)
        return not is_prose(last, self.named) and (
            behind is None or may_be_prose(behind[0], self.named) or not is_code(behind[0])
        )

    def _closing(self, start: int, number: int, opening: _Fence | None, language: str | None) -> int | None:
        """Return the first fence from `number` on that ends the code at `start`; None where it ends with the text.

        A fence in a string or comment ends nothing, unless that string or comment has no end itself.
        """
        mark = opening.mark if opening else ""
        first = None
        waiting = []
        most = 1
        for at in range(number, len(self.fences)):
            fence = self.fences[at]
            if opening and (fence.mark[0] != mark[0] or (len(fence.mark) < len(mark) and not fence.opens)):
                continue
            first = at if first is None else first
            if self.misses > _MOST_MISSES:
                return first
            if at == first and fence.leads and not _LONG.search(self.text, start, fence.start):
                return at
            waiting.append(at)
            if len(waiting) == most:
                if (seen := self._seen(start, waiting, language)) is not None:
                    return seen
                waiting = []
                most = 2 * most
        if waiting and (seen := self._seen(start, waiting, language)) is not None:
            return seen
        if first is None or self._masked(start, len(self.text), language)[-1] == "x":
            return None
        self.misses += 1
        return first

    def _seen(self, start: int, fences: list[int], language: str | None) -> int | None:
        """Return the first of these fences that is in no string or comment of the code at `start`."""
        mask = self._masked(start, self.fences[fences[-1]].end, language)
        return next((at for at in fences if mask[self.fences[at].end - start - 1] == "x"), None)

    def _masked(self, start: int, end: int, language: str | None) -> str:
        """Mask the literals in this span. Fences become x's, and a final x survives only if no literal is open."""
        language = language or self.language
        return mask_literals(self.plain[start:end] + "\nx", language if language in LEXED_LANGUAGES else "cpp")

    def _free(self, start: int, end: int) -> Block:
        return _read_first_line_tag(remove_prose(self.text[start:end], self.named), fenced=False)

    def _block(self, fence: _Fence, end: int) -> Block:
        code = self._code(fence.body, end, fence.indent)
        if fence.language == "" and self.named != "sql" and not remove_prose(code, self.named):
            code = ""  # a query may read like a sentence, so that only its parser can tell
        line = self.text.find("\n", end)
        among_words = "\n" not in self.text[fence.start : end] and not (
            fence.leads and not self.text[end : line if line >= 0 else None].strip("`~ \t")
        )
        return (
            Block(code, fence.language) if fence.language != "" else _read_first_line_tag(code, fenced=not among_words)
        )

    def _code(self, start: int, end: int, indent: int) -> str:
        """Return the lines of this span without their fence's indent."""
        code = self.text[start:end].rstrip(" \t").strip("\n")
        if not code.strip():
            return ""
        indent = min(indent, len(code) - len(code.lstrip(" \t")))
        return re.sub(rf"^[ \t]{{1,{indent}}}", "", code, flags=re.M) + "\n" if indent else code + "\n"


def _read_first_line_tag(code: str, fenced: bool = True) -> Block:
    """Make a block of untagged code, whose first line may be the tag, as when the prompt ends in a fence."""
    first, _, rest = code.partition("\n")
    language = ALIASES.get(first.rstrip().lower(), "")
    return Block(rest, language, fenced) if language and does_something(rest) else Block(code, "", fenced)


def _fences(text: str) -> list[_Fence]:
    runs = list(_RUN.finditer(text))
    found = []
    line = 0
    for number, run in enumerate(runs):
        following = runs[number + 1].start() if number + 1 < len(runs) else len(text)
        line = text.rfind("\n", line, run.start()) + 1 or line
        before = _BEFORE.match(text, line, run.start())
        assert before
        leads = before.end() >= run.start()

        next_line = text.find("\n", run.end(), following)
        alone = next_line >= 0 or following == len(text)
        rest = text[run.end() : next_line if next_line >= 0 else following]
        language, code = _read_after_fence(rest, alone)
        if code is not None:  # it begins in the fence's own line
            body = run.end() + code
        elif next_line >= 0:
            body = next_line + 1
        else:
            body = following

        opens = language != "" or (leads and (code is not None or bool(re.fullmatch(r"[a-z][\w+#-]*\s*", rest))))
        mark = run[0].lstrip()
        found.append(_Fence(run.start(), run.end(), mark, leads, len(before[0]), language, body, opens))
    return found


def _read_after_fence(rest: str, alone: bool) -> tuple[str | None, int | None]:
    """Parse the rest of a fence's line into (language, offset of the code). None: the code begins on the next line.

    `alone`: the block does not end on this line.
    """
    tag = _TAG.match(rest)
    name = tag[1].lower() if tag else ""
    name = name if name in ALIASES or name in _NO_PROGRAM else re.split(r"[./]", name)[-1]
    if tag and (name in ALIASES or name in _NO_PROGRAM):
        remark = rest[tag.end() :]
        code = remark.strip() and not _ATTRIBUTE.match(remark) and is_code(remark) and not is_prose(remark)
        return ALIASES.get(name), len(rest) - len(remark.lstrip()) if code or not alone else None
    if not alone or (not (tag and not rest[tag.end() :].strip()) and is_code(rest) and not is_prose(rest)):
        return "", len(rest) - len(rest.lstrip())
    return "", None
