"""Assembly steps that the languages with braces share, such as completing a function that the prompt began."""

from __future__ import annotations

import re
from dataclasses import dataclass, field

from haloforge.core.records import Task
from haloforge.judge.answers.extract import extract_code, find_fenced_blocks, remove_thoughts
from haloforge.judge.answers.lexing import (
    Declaration,
    count_open_braces,
    find_declarations,
    find_function_name,
    find_open_scopes,
    find_scope_name,
    has_other_definition,
    mask_literals,
)
from haloforge.judge.profiles import get_profile

_GO_TYPE = re.compile(r"\b(?:interface|struct)\s*\{\s*\}")
_FUNC = re.compile(r"^[ \t]*func\b", re.M)
_CALLED = re.compile(r"(?<![.\w])([A-Za-z_]\w*)\s*\(")
_CALLED_ANYHOW = re.compile(r"([A-Za-z_]\w*)\s*\(")
_KEYWORDS = {
    "if", "for", "while", "switch", "return", "sizeof", "assert", "main", "Main", "func", "match", "catch", "Check",
    "candidate", "check", "vec", "new", "typeof", "string", "int", "float", "double", "float64", "foreach", "using",
}  # fmt: skip


@dataclass(frozen=True, slots=True)
class Parts:
    """The answer's part and the tests' part of a program."""

    code: str
    tests: str = ""
    checks: tuple[str, ...] = ()
    names: tuple[str, str] | None = None
    """The file names of the answer and the tests, if they are separate files."""
    one_name: str | None = None
    """The file's name where both are in one and the language's usual name does not do."""

    def files(self, source: str) -> dict[str, str]:
        if self.names:
            return {self.names[0]: self.code.rstrip("\n") + "\n", self.names[1]: self.tests}
        whole = self.code.rstrip("\n") + "\n\n" + self.tests.lstrip("\n") if self.tests else self.code
        return {self.one_name or source: whole if whole.endswith("\n") else whole + "\n"}


@dataclass(frozen=True, slots=True)
class OpenPrompt:
    """A prompt that is code and ends inside a function."""

    code: str
    mask: str
    scopes: list[int] = field(default_factory=list)
    """The positions of the unclosed braces. The function's is the last."""
    name: str = ""

    def items(self, language: str) -> list[Declaration]:
        """Return the closed declarations outside of any scope."""
        return [item for item in find_declarations(self.mask, language) if item.closed]

    def scope(self, language: str) -> tuple[str, str] | None:
        """Return the kind and name of the function's enclosing scope, such as ("class", "Problem"), or None."""
        if len(self.scopes) < 2:
            return None
        brace = self.scopes[-2]
        return find_scope_name(Declaration(0, brace, brace, _head(self.mask, brace, language), False))


@dataclass(frozen=True, slots=True)
class Assembly:
    prompt: Task
    language: str
    names: tuple[str, ...]
    """Entry points."""
    as_it_stands: bool

    def mask(self, code: str) -> str:
        return mask_literals(code, self.language, directives=True)

    def _flat(self, mask: str) -> str:
        """Mask Go's `interface{}` and `struct{}`, so that their braces do not count."""
        return _GO_TYPE.sub(lambda found: "_" * len(found[0]), mask) if self.language == "go" else mask

    def items(self, mask: str, start: int = 0, end: int | None = None) -> list[Declaration]:
        return list(find_declarations(mask, self.language, start, end))

    def entry_points(self) -> tuple[str, ...]:
        began = self.find_open_prompt()
        if began and began.name:
            return (began.name,)
        mask = self.mask(self.prompt.tests)
        own = {find_function_name(item, self.language) for item in self.items(mask)}
        return tuple(sorted(set(_CALLED.findall(mask)) - _KEYWORDS - {name for name in own if name}))

    def find_open_prompt(self) -> OpenPrompt | None:
        """Return the prompt's last fenced block, or else its whole text, that ends inside a function; None if none."""
        text = self.prompt.text.replace("\r\n", "\n")
        for code in [*(block.code for block in reversed(find_fenced_blocks(text))), text]:
            mask = self._flat(self.mask(code))
            if mask.rstrip().endswith("{"):
                scopes = find_open_scopes(mask)
                if not scopes:
                    continue
                head = Declaration(0, scopes[-1], scopes[-1], _head(mask, scopes[-1], self.language), False)
                name = find_function_name(head, self.language)
                if name:
                    return OpenPrompt(code, mask, scopes, name)
        return None

    def defines(self, code: str, name: str) -> bool:
        """Whether `code` defines a function of that name, at any depth."""
        mask = self._flat(self.mask(code))
        return any(
            find_function_name(
                Declaration(0, at.start(), 0, _head(mask, at.start(), self.language), True), self.language
            )
            == name
            for at in re.finditer(r"\{", mask)
        ) or has_other_definition(mask, [name], self.language)

    def add_helpers(self, code: str, began: OpenPrompt) -> str:
        """Append the functions beside the prompt's open one that the answer or the tests call, and do not define."""
        start = began.scopes[-2] + 1 if len(began.scopes) > 1 else 0
        for item in reversed(self.items(began.mask, start)):
            name, both = find_function_name(item, self.language), f"{code}\n{self.prompt.tests}"
            called = _CALLED_ANYHOW.findall(self.mask(both))
            if item.closed and name and name in called and not self.defines(both, name):
                code = f"{code.rstrip()}\n\n{began.code[item.start : item.end]}\n"
        return code

    def complete_answer(self, raw: str, code: str, still_open: int = 0) -> str:
        """Return `code`, with the prompt's code in front if it only continues that.

        Args:
            raw: the text from which `code` was extracted.
            still_open: how many scopes the tests will close.
        """
        began = None if self.as_it_stands else self.find_open_prompt()
        if began is None:
            return code
        closes_prompt = len(began.scopes) == 1 and count_open_braces(self.mask(code)) < 0
        if not closes_prompt and any(self.defines(code, n) for n in (began.name, *self.names)):
            return code
        body = self._body(raw, code, began)
        if not body.strip():
            return code
        whole = began.code + ("" if began.code.endswith("\n") else "\n") + body
        missing = count_open_braces(self.mask(whole)) - still_open
        return whole.rstrip("\n") + "\n" + "}\n" * missing if 0 < missing <= len(began.scopes) else whole

    def _body(self, raw: str, code: str, began: OpenPrompt) -> str:
        """Return the function's body: indented text as it is (a last `x + y` is not prose), else the extracted code."""
        text = remove_thoughts(raw)
        if find_fenced_blocks(text) or not is_indented(text):
            return code
        level = len(began.scopes)
        for match in re.finditer(r"[{}]", self.mask(began.code + text)[len(began.code) :]):
            level += 1 if match[0] == "{" else -1
            if level < len(began.scopes):
                body, rest = text[: match.end()], text[match.end() :]
                return body + ("\n" + self._keep_needed(body, extract_code(rest).code) if rest.strip() else rest)
        return text

    def _keep_needed(self, body: str, rest: str) -> str:
        """Return what a base model wrote after the function's body, without an end that is cut off.

        Where the task's set stops at the function's end, it is kept only if the body uses something of it.
        """
        mask = self.mask(rest)
        items = self.items(mask)
        names = [find_function_name(one, self.language) or (find_scope_name(one) or ("", ""))[1] for one in items]
        if self.language in get_profile(self.prompt.graded_as).stop and not {*names} & _list_words(self.mask(body)):
            return ""
        end = max((item.end for item in items if item.closed), default=0)
        lacks_only_braces = items and not items[-1].closed and names[-1] in _list_words(self.mask(body) + mask[:end])
        return rest if lacks_only_braces or not _list_words(mask[end:]) else rest[:end]


def _list_words(mask: str) -> set[str]:
    return {*re.findall(r"\w+", mask)}


def is_indented(text: str) -> bool:
    """Whether the first line that is not blank is indented."""
    return bool(re.match(r"\s*\n[ \t]+\S|[ \t]+\S", text))


def _head(mask: str, brace: int, language: str) -> str:
    """Return the words before a brace, back to the last end of a declaration."""
    start = max(mask.rfind(ch, 0, brace) for ch in ";{}") + 1
    if language == "go":  # its lines end declarations too
        start = max([start, *(found.start() for found in _FUNC.finditer(mask, start, brace))])
    return mask[start:brace].strip()


def find_called_names(task: Task) -> tuple[str, ...]:
    """Return the names that a project's files call, so that an example with a `main` is not taken for the module."""
    called = {name for text in task.files.values() for name in _CALLED_ANYHOW.findall(text)}
    return tuple(sorted(called - _KEYWORDS)[:500])
