"""Locates a program's comments, literals and scopes without parsing it, well enough to move whole declarations.

Scopes are those of the languages with braces, as their records describe them; Python has its own parser. Not a
compiler: what a macro expands to is not seen, and text that no compiler would take is scanned as far as it goes.
"""

from __future__ import annotations

import ast
import re
import warnings
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import cache, lru_cache, wraps
from typing import TypeVar

from haloforge.core.long_numbers import MAX_NUMBER_DIGITS, in_hexadecimal, parse_module
from haloforge.judge.languages import LANGUAGES

SYNTAX = {name: language.syntax for name, language in LANGUAGES.items() if language.syntax}
_NESTED_COMMENT = re.compile(r"/\*|\*/")
_DIRECTIVE = re.compile(r"^[ \t]*#(?:\\\n|[^\n])*", re.M)
FUNCTION_NODES = (ast.FunctionDef, ast.AsyncFunctionDef)
DEFINITION_NODES = (*FUNCTION_NODES, ast.ClassDef)
IMPORT_NODES = (ast.Import, ast.ImportFrom)
LEXED_LANGUAGES = tuple(SYNTAX)
"""The languages whose comments and literals are known."""
MAX_NESTING = 100
"""The deepest nesting of scopes that is examined, because an answer may nest them without limit."""
_MARK = "\x01"
_MAX_CACHED_CHARACTERS = 20_000
_Result = TypeVar("_Result")


def mask_literals(code: str, language: str, directives: bool = False, filler: str = " ") -> str:
    """Replace comments and literals with blanks, keeping the length and the line ends.

    Args:
        language: one of LEXED_LANGUAGES.
        directives: also blank the preprocessor's lines.
        filler: fills the literals of a language with braces instead, their line ends included.
    """
    literals = _compile_literals(language)
    pieces = []
    at = 0
    while match := literals.search(code, at):
        end = match.end()
        if match.lastgroup == "nested":
            end = _find_comment_end(code, end)

        text = code[match.start() : end]
        masked = _blank(text) if filler == " " or text.startswith(("//", "/*")) else filler * len(text)
        pieces += [code[at : match.start()], text if match.lastgroup == "keep" else masked]
        at = end

    mask = "".join([*pieces, code[at:]])
    hides_directives = directives and SYNTAX[language].has_directives
    return _DIRECTIVE.sub(lambda line: _blank(line[0]), mask) if hides_directives else mask


def _find_comment_end(code: str, start: int) -> int:
    """Return the end of a comment that may hold others, and whose text begins at `start`."""
    depth = 1
    for mark in _NESTED_COMMENT.finditer(code, start):
        depth += 1 if mark[0] == "/*" else -1
        if not depth:
            return mark.end()
    return len(code)


@cache
def _compile_literals(language: str) -> re.Pattern[str]:
    return re.compile("|".join(SYNTAX[language].literals), re.S)


def _blank(text: str) -> str:
    return "\n".join(" " * len(line) for line in text.split("\n"))


@dataclass(frozen=True, slots=True)
class Declaration:
    """One declaration of a scope."""

    start: int
    """Where its first word begins; attributes belong to it, comments before it do not."""
    brace: int
    """The position of the brace that opens the body; -1 if there is none."""
    end: int
    """The position after its closing brace or semicolon; the end of the scope if it is not closed."""
    head: str
    """The masked text before the body."""
    closed: bool


def find_declarations(mask: str, language: str, start: int = 0, end: int | None = None) -> Iterator[Declaration]:
    """Yield the declarations in `mask[start:end]`, in order. `mask` comes from `mask_literals(…, directives=True)`."""
    end = len(mask) if end is None else end
    head = start
    brackets = 0
    at = start
    syntax = SYNTAX[language]
    first = start  # where the head's words begin
    last = ""  # the head's last character that is no blank

    while at < end:
        ch = mask[at]
        if ch in "([":
            brackets += 1
        elif ch in ")]":
            brackets = max(0, brackets - 1)
        elif ch == ";" and not brackets:
            yield _item(mask, head, -1, at + 1)
            head = at + 1
        elif ch == "}":  # of a scope that was never opened
            head = at + 1
            brackets = 0
        elif ch == "{":
            close = find_closing_bracket(mask, at, end)
            if brackets or (syntax.head_goes_on and re.search(syntax.head_goes_on, mask[head:at])):
                at = close
            else:
                brackets = 0
                after = min(close + 1, end)
                if language != "go" and (semicolon := _SEMICOLON.match(mask, after, end)):
                    after = semicolon.end()
                yield _item(mask, head, at, after, closed=close < end)
                head = after
                at = after - 1
        elif (
            ch == "\n"
            and syntax.lines_end_declarations
            and not (brackets or last in _LINE_GOES_ON or mask.startswith("func", first))
        ):
            yield _item(mask, head, -1, at + 1)
            head = at + 1
        if at < head:
            last = ""
        elif not ch.isspace():
            first = first if last else at
            last = mask[at : at + 1]
        at += 1
    if mask[head:end].strip():
        yield _item(mask, head, -1, end, closed=False)


def walk_declarations(
    mask: str, language: str, around: tuple[Declaration, ...] = ()
) -> Iterator[tuple[Declaration, tuple[Declaration, ...]]]:
    """Yield the declarations at any depth of classes, namespaces and modules, each with those around it."""
    span = (around[-1].brace + 1, around[-1].end - around[-1].closed) if around else ()
    for item in find_declarations(mask, language, *span):
        yield item, around
        if find_scope_name(item) and not find_function_name(item, language) and len(around) < MAX_NESTING:
            yield from walk_declarations(mask, language, (*around, item))


def _item(mask: str, head: int, brace: int, end: int, closed: bool = True) -> Declaration:
    words = mask[head : brace if brace >= 0 else end]
    start = head + len(words) - len(words.lstrip())
    return Declaration(start, brace, end, words.strip(), closed)


def find_closing_bracket(mask: str, start: int, end: int) -> int:
    """Return where the brace or parenthesis at `start` is closed, or `end` if it is not."""
    depth = 0
    for match in re.compile("[()]" if mask[start] == "(" else "[{}]").finditer(mask, start, end):
        depth += 1 if match[0] == mask[start] else -1
        if depth == 0:
            return match.start()
    return end


_SEMICOLON = re.compile(r"[ \t\n]*;")
_LINE_GOES_ON = ("", *",({[+*/|&=.-")
"""Last characters of a line that continue a declaration, in languages where a line end otherwise ends it."""


def count_open_braces(mask: str) -> int:
    """Return the number of opening braces minus the number of closing ones."""
    return mask.count("{") - mask.count("}")


_GENERIC_FUNCTION = re.compile(r"([A-Za-z_]\w*)\s*(?:<[^<>()]*>\s*)?\(")
_C_FUNCTION = re.compile(r"((?:[A-Za-z_]\w*::)*~?[A-Za-z_]\w*)\s*\(")
_BEFORE_CALL = re.compile(r"(?<!operator)=(?!=)|\b(?:return|else|throw|new)\b|^(?:if|for|foreach|while|switch)\b")
_NO_NAME = {
    "if", "for", "while", "switch", "catch", "using", "lock", "foreach", "fixed", "__attribute__", "alignas",
    "decltype", "requires", "noexcept", "throw", "sizeof", "return", "new", "static_assert", "__declspec",
}  # fmt: skip
_SCOPE = re.compile(r"\b(namespace|class|struct|interface|record|enum|impl|mod|trait|union|extern)\b\s*([\w.:]*)")
_TYPE_HEAD = re.compile(r"\b(?:class|struct|namespace|enum|union|interface)\s+\w+\s*(?:<[^<>]*>\s*)?(?::(?!:)|$)")


def find_function_name(item: Declaration, language: str) -> str | None:
    """Return the name of the function that `item` defines, or None if it is not a function."""
    syntax = SYNTAX[language]
    head = re.sub(rf"^(?:{syntax.attributes}\s*)+", "", item.head) if syntax.attributes else item.head
    if syntax.function:
        found = [*re.finditer(syntax.function, head)] if item.brace >= 0 else []
        if not found or (language == "rust" and find_scope_name(item)):
            return None
        return next(filter(None, found[-1 if syntax.lines_end_declarations else 0].groups()))
    if item.brace < 0 and not (language == "csharp" and "=>" in head):
        return None
    if _TYPE_HEAD.search(head.partition("(")[0]):
        return None
    for name in (_GENERIC_FUNCTION if language == "csharp" else _C_FUNCTION).finditer(head):
        if name[1] not in _NO_NAME:
            return None if _BEFORE_CALL.search(head[: name.start()]) else name[1]
    return None


def has_other_definition(mask: str, names: Iterable[str], language: str | None) -> bool:
    """Whether one of the names is defined in a way that only this language has."""
    pattern = SYNTAX[language].defines if language in SYNTAX else ""
    return bool(pattern and re.search(pattern.replace("NAME", f"(?:{'|'.join(map(re.escape, names))})"), mask))


def find_scope_name(item: Declaration) -> tuple[str, str] | None:
    """Return the kind and name of a class, namespace or module, such as ("class", "Problem"); otherwise None."""
    if item.brace < 0:
        return None
    found = _SCOPE.search(re.sub(r"\([^()]*\)", "", item.head))
    return (found[1], found[2]) if found and not re.search(r"\bfn\b", item.head) else None


def find_open_scopes(mask: str) -> list[int]:
    """Return the positions of the unclosed braces in `mask`, outermost first."""
    opened: list[int] = []
    for match in re.finditer(r"[{}]", mask):
        if match[0] == "{":
            opened.append(match.start())
        elif opened:
            opened.pop()
    return opened


def find_identifiers(mask: str) -> set[str]:
    return set(re.findall(r"[A-Za-z_]\w*", mask))


def squeeze_lines(code: str, language: str | None) -> list[str]:
    """Return the lines that have code, without white space and line comments, and with one kind of quotes."""
    comment = " #" if language in ("python", "powershell") else " //"
    rows = (f" {row.strip()}".partition(comment)[0] for row in code.replace("'", '"').split("\n"))
    return ["".join(row.split()) for row in rows if row.strip()]


def is_copied(code: str, text: str, language: str | None) -> bool:
    """Return whether the text has the lines of the code in a row, apart from layout and comments."""
    part = "\n".join(["", *squeeze_lines(code, language), ""])
    whole = "\n".join(["", *squeeze_lines(text, language), ""])
    return part in whole


def _cache_if_short(function: Callable[[str], _Result]) -> Callable[[str], _Result]:
    """Remember the last results, but not for long code: a tree takes a hundred times the memory of its text."""
    cached = lru_cache(32)(function)
    return wraps(function)(lambda code: (cached if len(code) <= _MAX_CACHED_CHARACTERS else function)(code))


@_cache_if_short
def parse_python(code: str) -> ast.Module | None:
    """Return the syntax tree of `code`, or None if it does not parse. The tree is shared; to modify one, use
    `parse_module`."""
    try:
        with warnings.catch_warnings(action="ignore"):
            return parse_module(code)
    except (SyntaxError, ValueError, RecursionError, MemoryError):
        return None


def is_python(code: str) -> bool:
    """Return whether the code compiles. Stricter than `parse_python`, which accepts `return` outside a function."""
    return not explain_syntax_error(code)


@_cache_if_short
def explain_syntax_error(code: str) -> str:
    """Return why Python cannot compile the code, or "" if it can."""
    try:
        with warnings.catch_warnings(action="ignore"):
            compile(in_hexadecimal(code), "answer", "exec", dont_inherit=True)
    except SyntaxError as e:
        too_long = f"a number has more than {MAX_NUMBER_DIGITS:,} digits; write it in hexadecimal"
        return f"line {e.lineno}: {too_long if 'int_max_str_digits' in e.msg else e.msg}"
    except (ValueError, RecursionError, MemoryError, OverflowError) as e:
        return f"{type(e).__name__}: {e}"
    return ""


def measure_nesting(char: str, opening: str, closing: str) -> int:
    """Return 1 for an opening bracket, -1 for a closing one, and 0 otherwise."""
    return (char in opening) - (char in closing)


def measure_statements(code: str, language: str) -> dict[int, int]:
    """Map line index to indentation, for each line of code that begins outside literals and brackets."""
    found = {}
    depth = 0
    goes_on = False
    rows = code.split("\n")
    for at, row in enumerate(_mask_marked(code, language)):
        if row.startswith(_MARK) and row[1:].strip() and not depth and not goes_on:
            found[at] = len(rows[at]) - len(rows[at].lstrip(" \t"))
        depth = max(0, depth + sum(measure_nesting(char, "([{", ")]}") for char in row))
        goes_on = row.endswith("\\")
    return found


def _mask_marked(code: str, language: str) -> list[str]:
    """Return the lines with literals and comments masked. A line that begins outside them starts with _MARK."""
    return mask_literals(_MARK + code.replace("\n", "\n" + _MARK), language).split("\n")


def shift_code(code: str, indent: str, language: str) -> str:
    """Reindent the code so that its outermost statements are at `indent`. Lines that begin in a literal stay."""
    rows = code.split("\n")
    statements = measure_statements(code, language)
    least = min(statements.values(), default=0)
    if all(rows[at].startswith(indent) for at in statements) and least == len(indent):
        return code
    for at, masked in enumerate(_mask_marked(code, language)):
        if masked.startswith(_MARK) and rows[at].strip():
            rows[at] = indent + re.sub(rf"^[ \t]{{0,{least}}}", "", rows[at])
    return "\n".join(rows)


def replace_spans(text: str, edits: Iterable[tuple[int, int, str]]) -> str:
    """Return `text` with each (start, end, new text) applied. Insertions at one place keep their order."""
    pieces = []
    at = 0
    for start, end, new in sorted(edits, key=lambda edit: edit[:2]):
        pieces += [text[at:start], new]
        at = end
    return "".join([*pieces, text[at:]])
