"""Splits a text at its fences (``` or ~~~) into fenced blocks and the unfenced text around them.

It tolerates the ways in which models misuse fences: a fence in the middle of a line, code on the fence's own line, a
closing fence whose opening one was in the prompt, and fences inside a program's strings and comments. Which block is
the program is decided in extract.py.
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

NON_PROGRAM_TAGS = {
    "text", "txt", "plain", "plaintext", "output", "input", "stdout", "stdin", "console", "terminal", "log",
    "bash", "sh", "shell", "zsh", "cmd", "bat", "diff", "patch", "json", "yaml", "toml", "xml", "html", "markdown",
    "md", "math", "latex", "makefile", "cmake",
}  # fmt: skip
_FENCE_MARK = re.compile(r"`{3,}|^[ \t]*~{3,}|~{3,}(?=[\w+#]*[ \t]*$)", re.M)
"""Matches backticks anywhere, but tildes only at the start or the end of a line."""
_QUOTED_FENCE = re.compile(r"^> ?```", re.M)
"""Matches a fence inside a Markdown block quote."""
_OPEN_FENCE = re.compile(r"^[ \t]*```", re.M)
_TAG = re.compile(r"[ \t]*\{?[ \t]*\.?([A-Za-z][\w+#./-]*?)(?=[ \t]*#[ \t]*include\b|[\s{},:]|\Z)")
"""Captures the language tag after a fence: `python`, `{.cpp}`, or `c` glued to code as in `c#include`."""
_ATTRIBUTE = re.compile(
    r"[\s},:]*(?:[{(].*[)}]|[\w./-]+\.\w{1,4}|"
    r"(?:title|file|filename|name|path|label|caption|id|class|lines?|linenos|linenums|hl_lines|highlight|start)=.*)?\s*\Z",
    re.S,
)
"""Matches what may follow a tag without being code: `{1,3}`, `main.py`, `title="x"`."""
_LINE_PREFIX = re.compile(r"[ \t]*(?:(?:[-*+>]|\d{1,3}[.)])[ \t]+)?")
"""Matches what may precede a fence that begins its line: an indent and a list marker."""
_MULTILINE_LITERAL_START = re.compile(r"\"{3}|'{3}|/\*|<#|[R@$]\"|\"[^\"\n]*$", re.M)
"""Matches where a multi-line string or comment may begin."""
_MAX_MISSES = 8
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
    """The width of the indent and list marker at the start of the fence's line."""
    language: str | None
    """As in `Block.language`."""
    body: int
    """The position at which the code begins, if the fence opens a block."""
    opens: bool
    """Whether the fence can only open a block, because a tag or code follows it."""

    def can_end(self, opening: _Fence) -> bool:
        """Whether this fence can end the block of `opening`, by closing it or by opening the next one."""
        if self.mark[0] != opening.mark[0]:
            return False
        return self.opens or len(self.mark) >= len(opening.mark)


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
        self.fences = _find_fences(text)
        tags = (fence.language for fence in self.fences if fence.language)
        self.named = language or next(tags, None)
        """The language that the caller or the first tagged fence names."""
        self.plain = _FENCE_MARK.sub(lambda run: "x" * len(run[0]), text)
        """The text with each fence replaced by x's, because a lexer would take backticks for literals."""
        self.misses = 0
        """How often an unterminated string or comment has hidden a fence."""

    @cached_property
    def language(self) -> str:
        """The language assumed for untagged code."""
        return self.named or detect_language(self.text) or "cpp"

    def read(self) -> Iterator[Block]:
        position = 0
        fence_index = 0
        while fence_index < len(self.fences):
            # Unfenced code may come first. Skip any fences in its strings, and see whether the next fence closes it.
            code_start = self._find_code_start(position, self.fences[fence_index].start)
            if code_start is not None:  # unfenced code precedes the fence
                closing = self._find_closing_fence(code_start, fence_index, None, self.named)
                if closing is None:
                    break
                fence_index = closing
                if self._closes_unopened_block(code_start, fence_index):
                    yield _read_first_line_tag(self._code(code_start, self.fences[fence_index].start, 0))
                    position = self.fences[fence_index].end
                    fence_index += 1
                    continue

            # The fence opens a block. Yield the text before it, and then the block.
            fence = self.fences[fence_index]
            yield self._read_unfenced(position, fence.start)
            closing = self._find_closing_fence(fence.body, fence_index + 1, fence, fence.language or self.named)
            end = len(self.text) if closing is None else self.fences[closing].start
            yield self._block(fence, end)
            if closing is None:
                return

            # If the block was never closed, the fence that ends it also opens the next one.
            closing_fence = self.fences[closing]
            if closing_fence.opens and closing_fence.leads:
                position = end
                fence_index = closing
            else:
                position = closing_fence.end
                fence_index = closing + 1
        yield self._read_unfenced(position, len(self.text))

    def _find_code_start(self, start: int, end: int) -> int | None:
        """Return where code begins in `text[start:end]`, or None if no line there looks like code."""
        code_start = None
        for line in re.compile(r"[^\n]+").finditer(self.text, start, end):
            if is_prose(line[0], self.named):
                code_start = None
            elif line[0].strip():
                code_start = line.start() if code_start is None else code_start
                if line[0].lstrip()[0] == "#":  # a comment or a heading; it counts only if the fence is in it
                    if line.end() == end:
                        return code_start
                elif does_something(line[0]) and not may_be_prose(line[0], self.named):
                    return code_start
        return None

    def _closes_unopened_block(self, code_start: int, fence_index: int) -> bool:
        """Whether the fence closes a block that the text never opened: code precedes it, and no code follows."""
        fence = self.fences[fence_index]
        if fence.opens:
            return False
        last_line = self.text[code_start : fence.start].rstrip().rpartition("\n")[2]
        if is_prose(last_line, self.named):
            return False

        end = self.fences[fence_index + 1].start if fence_index + 1 < len(self.fences) else len(self.text)
        next_line = re.compile(r"\S[^\n]*").search(self.text, fence.end, end)
        return next_line is None or may_be_prose(next_line[0], self.named) or not is_code(next_line[0])

    def _find_closing_fence(
        self, start: int, first_index: int, opening: _Fence | None, language: str | None
    ) -> int | None:
        """Return the index of the fence that ends the code at `start`, or None if the code runs to the text's end.

        The search begins at `first_index`. A fence inside a string or comment is skipped, unless that string or comment
        is unterminated.
        """
        first_candidate = None
        batch = []
        batch_size = 1
        for index in range(first_index, len(self.fences)):
            fence = self.fences[index]
            if opening and not fence.can_end(opening):
                continue
            if first_candidate is None:
                first_candidate = index
            if self.misses > _MAX_MISSES:
                return first_candidate
            is_usual_end = index == first_candidate and fence.leads
            if is_usual_end and not _MULTILINE_LITERAL_START.search(self.text, start, fence.start):
                return index

            # The fence may be inside a literal. Each check masks the code anew, so check in batches of doubling size.
            batch.append(index)
            if len(batch) == batch_size:
                closing = self._find_outside_literals(start, batch, language)
                if closing is not None:
                    return closing
                batch = []
                batch_size *= 2

        closing = self._find_outside_literals(start, batch, language) if batch else None
        if closing is not None:
            return closing

        # Every fence is inside a literal. If that literal is unterminated, take the first fence after all.
        if first_candidate is None or self._masked(start, len(self.text), language)[-1] == "x":
            return None
        self.misses += 1
        return first_candidate

    def _find_outside_literals(self, start: int, fences: list[int], language: str | None) -> int | None:
        """Return the first of these fence indices that is outside all strings and comments of the code at `start`."""
        mask = self._masked(start, self.fences[fences[-1]].end, language)
        for index in fences:
            last_character = mask[self.fences[index].end - start - 1]
            if last_character == "x":  # see `plain`; inside a literal it would be blank
                return index
        return None

    def _masked(self, start: int, end: int, language: str | None) -> str:
        """Mask the literals in this span. Fences become x's, and a final x survives only if no literal is open."""
        language = language or self.language
        return mask_literals(self.plain[start:end] + "\nx", language if language in LEXED_LANGUAGES else "cpp")

    def _read_unfenced(self, start: int, end: int) -> Block:
        return _read_first_line_tag(remove_prose(self.text[start:end], self.named), fenced=False)

    def _block(self, fence: _Fence, end: int) -> Block:
        code = self._code(fence.body, end, fence.indent)
        if fence.language != "":
            return Block(code, fence.language)
        if self.named != "sql" and not remove_prose(code, self.named):
            code = ""  # only prose; SQL is exempt, because a query may read like a sentence
        return _read_first_line_tag(code, fenced=not self._is_inline(fence, end))

    def _is_inline(self, fence: _Fence, end: int) -> bool:
        """Whether the block is on a single line, which it shares with other text."""
        if "\n" in self.text[fence.start : end]:
            return False
        if not fence.leads:
            return True
        line_end = self.text.find("\n", end)
        rest_of_line = self.text[end:line_end] if line_end >= 0 else self.text[end:]
        return bool(rest_of_line.strip("`~ \t"))

    def _code(self, start: int, end: int, indent: int) -> str:
        """Return the lines of this span without their fence's indent."""
        code = self.text[start:end].rstrip(" \t").strip("\n")
        if not code.strip():
            return ""
        indent = min(indent, len(code) - len(code.lstrip(" \t")))
        if indent:
            code = re.sub(rf"^[ \t]{{1,{indent}}}", "", code, flags=re.M)
        return code + "\n"


def _read_first_line_tag(code: str, fenced: bool = True) -> Block:
    """Make a block of untagged code, whose first line may be the tag, as when the prompt ends in a fence."""
    first, _, rest = code.partition("\n")
    language = ALIASES.get(first.rstrip().lower(), "")
    return Block(rest, language, fenced) if language and does_something(rest) else Block(code, "", fenced)


def _find_fences(text: str) -> list[_Fence]:
    runs = list(_FENCE_MARK.finditer(text))
    fences = []
    line_start = 0
    for index, run in enumerate(runs):
        next_fence = runs[index + 1].start() if index + 1 < len(runs) else len(text)
        line_start = text.rfind("\n", line_start, run.start()) + 1 or line_start
        prefix = _LINE_PREFIX.match(text, line_start, run.start())
        assert prefix
        leads = prefix.end() >= run.start()

        next_line = text.find("\n", run.end(), next_fence)
        block_continues = next_line >= 0 or next_fence == len(text)
        rest = text[run.end() : next_line if next_line >= 0 else next_fence]
        language, code_offset = _read_after_fence(rest, block_continues)
        if code_offset is not None:  # the code begins on the fence's own line
            body = run.end() + code_offset
        elif next_line >= 0:
            body = next_line + 1
        else:
            body = next_fence

        has_code_or_tag = code_offset is not None or bool(re.fullmatch(r"[a-z][\w+#-]*\s*", rest))
        opens = language != "" or (leads and has_code_or_tag)
        fence = _Fence(
            start=run.start(),
            end=run.end(),
            mark=run[0].lstrip(),
            leads=leads,
            indent=len(prefix[0]),
            language=language,
            body=body,
            opens=opens,
        )
        fences.append(fence)
    return fences


def _read_after_fence(rest: str, block_continues: bool) -> tuple[str | None, int | None]:
    """Parse the rest of a fence's line into (language, offset of the code).

    The offset is None if the code begins on the next line.

    Args:
        block_continues: no further fence is on this line.
    """
    tag = _TAG.match(rest)
    name = tag[1].lower() if tag else ""
    if not _is_known_tag(name):
        name = re.split(r"[./]", name)[-1]  # in a file name such as `main.py`, the extension names the language

    if tag and _is_known_tag(name):
        language = ALIASES.get(name)
        code = rest[tag.end() :]
        is_only_label = not code.strip() or bool(_ATTRIBUTE.match(code))
    else:
        language = ""
        code = rest
        is_only_label = tag is not None and not rest[tag.end() :].strip()

    # The rest of the line is code if the block ends on it, or if it looks like code.
    if block_continues:
        looks_like_code = not is_only_label and is_code(code) and not is_prose(code)
        if not looks_like_code:
            return language, None
    return language, len(rest) - len(code.lstrip())


def _is_known_tag(name: str) -> bool:
    return name in ALIASES or name in NON_PROGRAM_TAGS
