"""Locates a program's comments, literals and scopes without parsing it, well enough to move whole declarations.

Scopes are found for the languages with braces, using the syntax in their records; Python has its own parser. This is no
compiler: macros are not expanded, and invalid code is scanned as far as possible.
"""

from __future__ import annotations

import ast
import re
import warnings
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import cache, lru_cache, wraps
from typing import Any

from haloforge.core import MAX_NUMBER_DIGITS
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
_LINE_MARK = "\x01"
_MAX_CACHED_CHARACTERS = 20_000


def mask_literals(code: str, language: str, directives: bool = False, filler: str = " ") -> str:
    """Replace comments and literals with blanks, keeping the length and the line ends.

    Args:
        language: one of LEXED_LANGUAGES.
        directives: also blank the preprocessor's lines.
        filler: replaces literals, line ends included, instead of blanks. Only for languages with braces.
    """
    literals = _compile_literals(language)
    pieces = []
    position = 0
    while match := literals.search(code, position):
        end = match.end()
        if match.lastgroup == "nested":
            end = _find_comment_end(code, end)

        text = code[match.start() : end]
        if match.lastgroup == "keep":
            masked = text
        elif filler == " " or text.startswith(("//", "/*")):
            masked = _blank(text)
        else:
            masked = filler * len(text)
        pieces += [code[position : match.start()], masked]
        position = end

    mask = "".join([*pieces, code[position:]])
    hides_directives = directives and SYNTAX[language].has_directives
    return _DIRECTIVE.sub(lambda line: _blank(line[0]), mask) if hides_directives else mask


def _find_comment_end(code: str, start: int) -> int:
    """Return the end of a block comment that may contain nested ones. Its text begins at `start`."""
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
    head_start = start
    bracket_depth = 0
    position = start
    syntax = SYNTAX[language]
    first_word = start  # where the head's first word begins
    last_char = ""  # the head's last non-blank character

    while position < end:
        char = mask[position]
        if char in "([":
            bracket_depth += 1
        elif char in ")]":
            bracket_depth = max(0, bracket_depth - 1)
        elif char == ";" and not bracket_depth:
            yield _item(mask, head_start, -1, position + 1)
            head_start = position + 1
        elif char == "}":  # closes a scope that was never opened
            head_start = position + 1
            bracket_depth = 0
        elif char == "{":
            close = find_closing_bracket(mask, position, end)
            if bracket_depth or (syntax.head_goes_on and re.search(syntax.head_goes_on, mask[head_start:position])):
                position = close  # these braces are part of the head, and not the body
            else:
                bracket_depth = 0
                after = min(close + 1, end)
                semicolon = _SEMICOLON.match(mask, after, end)
                if semicolon and language != "go":
                    after = semicolon.end()
                yield _item(mask, head_start, position, after, closed=close < end)
                head_start = after
                position = after - 1
        elif char == "\n" and syntax.lines_end_declarations:
            is_continued = bracket_depth or last_char in _CONTINUATION_CHARACTERS
            if not is_continued and not mask.startswith("func", first_word):
                yield _item(mask, head_start, -1, position + 1)
                head_start = position + 1

        # Track the head's first word and last character, which decide whether a line end ends the declaration.
        if position < head_start:
            last_char = ""
        elif not char.isspace():
            first_word = first_word if last_char else position
            last_char = mask[position : position + 1]
        position += 1

    if mask[head_start:end].strip():
        yield _item(mask, head_start, -1, end, closed=False)


def walk_declarations(
    mask: str, language: str, around: tuple[Declaration, ...] = ()
) -> Iterator[tuple[Declaration, tuple[Declaration, ...]]]:
    """Yield the declarations at any depth of classes, namespaces and modules, each with its enclosing scopes."""
    start = 0
    end = len(mask)
    if around:
        scope = around[-1]
        start = scope.brace + 1
        end = scope.end - 1 if scope.closed else scope.end

    for item in find_declarations(mask, language, start, end):
        yield item, around
        if find_scope_name(item) and not find_function_name(item, language) and len(around) < MAX_NESTING:
            yield from walk_declarations(mask, language, (*around, item))


def _item(mask: str, head_start: int, brace: int, end: int, closed: bool = True) -> Declaration:
    head = mask[head_start : brace if brace >= 0 else end]
    start = head_start + len(head) - len(head.lstrip())
    return Declaration(start, brace, end, head.strip(), closed)


def find_closing_bracket(mask: str, start: int, end: int) -> int:
    """Return where the brace or parenthesis at `start` is closed, or `end` if it is not."""
    depth = 0
    for match in re.compile("[()]" if mask[start] == "(" else "[{}]").finditer(mask, start, end):
        depth += 1 if match[0] == mask[start] else -1
        if depth == 0:
            return match.start()
    return end


_SEMICOLON = re.compile(r"[ \t\n]*;")
_CONTINUATION_CHARACTERS = ("", *",({[+*/|&=.-")
"""Last characters of a line that continue a declaration, in languages where a line end otherwise ends it."""


def count_open_braces(mask: str) -> int:
    """Return the number of opening braces minus the number of closing ones."""
    return mask.count("{") - mask.count("}")


_GENERIC_FUNCTION = re.compile(r"([A-Za-z_]\w*)\s*(?:<[^<>()]*>\s*)?\(")
_C_FUNCTION = re.compile(r"((?:[A-Za-z_]\w*::)*~?[A-Za-z_]\w*)\s*\(")
_BEFORE_CALL = re.compile(r"(?<!operator)=(?!=)|\b(?:return|else|throw|new)\b|^(?:if|for|foreach|while|switch)\b")
"""Matches text before `name(` that makes it a call and not a definition: `=`, `return`, `new`, `if` and so on."""
_NOT_FUNCTION_NAMES = {
    "if", "for", "while", "switch", "catch", "using", "lock", "foreach", "fixed", "__attribute__", "alignas",
    "decltype", "requires", "noexcept", "throw", "sizeof", "return", "new", "static_assert", "__declspec",
}  # fmt: skip
_SCOPE = re.compile(r"\b(namespace|class|struct|interface|record|enum|impl|mod|trait|union|extern)\b\s*([\w.:]*)")
_TYPE_HEAD = re.compile(r"\b(?:class|struct|namespace|enum|union|interface)\s+\w+\s*(?:<[^<>]*>\s*)?(?::(?!:)|$)")
"""Matches the head of a type or namespace, such as `class Foo` or `struct Foo : Base`."""


def find_function_name(item: Declaration, language: str) -> str | None:
    """Return the name of the function that `item` defines, or None if it is not a function."""
    syntax = SYNTAX[language]
    head = re.sub(rf"^(?:{syntax.attributes}\s*)+", "", item.head) if syntax.attributes else item.head

    # Languages that define functions with a keyword have their own pattern.
    if syntax.function:
        matches = [*re.finditer(syntax.function, head)] if item.brace >= 0 else []
        if not matches or (language == "rust" and find_scope_name(item)):
            return None
        return next(filter(None, matches[-1 if syntax.lines_end_declarations else 0].groups()))

    # In the C family, the name is the first word before a `(` that is not a keyword.
    if item.brace < 0 and not (language == "csharp" and "=>" in head):
        return None
    if _TYPE_HEAD.search(head.partition("(")[0]):
        return None
    for name in (_GENERIC_FUNCTION if language == "csharp" else _C_FUNCTION).finditer(head):
        if name[1] not in _NOT_FUNCTION_NAMES:
            return None if _BEFORE_CALL.search(head[: name.start()]) else name[1]
    return None


def has_other_definition(mask: str, names: Iterable[str], language: str | None) -> bool:
    """Whether one of the names is defined in a syntax specific to this language (its `defines` pattern)."""
    pattern = SYNTAX[language].defines if language in SYNTAX else ""
    if not pattern:
        return False
    any_name = "|".join(map(re.escape, names))
    return bool(re.search(pattern.replace("NAME", f"(?:{any_name})"), mask))


def find_scope_name(item: Declaration) -> tuple[str, str] | None:
    """Return the kind and name of a class, namespace or module, such as ("class", "Problem"); otherwise None."""
    if item.brace < 0:
        return None
    match = _SCOPE.search(re.sub(r"\([^()]*\)", "", item.head))
    if not match or re.search(r"\bfn\b", item.head):
        return None
    return match[1], match[2]


def find_open_scopes(mask: str) -> list[int]:
    """Return the positions of the unclosed braces in `mask`, outermost first."""
    open_braces: list[int] = []
    for match in re.finditer(r"[{}]", mask):
        if match[0] == "{":
            open_braces.append(match.start())
        elif open_braces:
            open_braces.pop()
    return open_braces


def find_identifiers(mask: str) -> set[str]:
    return set(re.findall(r"[A-Za-z_]\w*", mask))


def squeeze_lines(code: str, language: str | None) -> list[str]:
    """Return the lines that have code, without white space and line comments, and with one kind of quotes."""
    comment = " #" if language in ("python", "powershell") else " //"
    lines = (f" {line.strip()}".partition(comment)[0] for line in code.replace("'", '"').split("\n"))
    return ["".join(line.split()) for line in lines if line.strip()]


def is_copied(code: str, text: str, language: str | None) -> bool:
    """Whether the lines of `code` appear consecutively in `text`, ignoring layout and comments."""
    part = "\n".join(["", *squeeze_lines(code, language), ""])
    whole = "\n".join(["", *squeeze_lines(text, language), ""])
    return part in whole


def _cache_if_short[Result](function: Callable[[str], Result]) -> Callable[[str], Result]:
    """Cache the latest results, except for long code: a syntax tree takes a hundred times the memory of its text."""
    cached = lru_cache(32)(function)
    return wraps(function)(lambda code: (cached if len(code) <= _MAX_CACHED_CHARACTERS else function)(code))


def parse_module(code: str) -> ast.Module:
    """Call ast.parse() without its warnings, such as of an invalid escape, which would land in the user's terminal."""
    with warnings.catch_warnings(action="ignore"):
        return ast.parse(code)


def parse_literal(text: str) -> Any:
    """Call ast.literal_eval() without its warnings."""
    with warnings.catch_warnings(action="ignore"):
        return ast.literal_eval(text)


@_cache_if_short
def parse_python(code: str) -> ast.Module | None:
    """Return the syntax tree of `code`, or None if it does not parse.

    The tree is cached and shared. To get one that may be modified, use `parse_module`.
    """
    try:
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
            compile(code, "answer", "exec", dont_inherit=True)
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
    indents = {}
    depth = 0
    is_continued = False
    lines = code.split("\n")
    for index, masked_line in enumerate(_mask_marked(code, language)):
        begins_with_code = masked_line.startswith(_LINE_MARK) and masked_line[1:].strip()
        if begins_with_code and not depth and not is_continued:
            indents[index] = len(lines[index]) - len(lines[index].lstrip(" \t"))
        depth = max(0, depth + sum(measure_nesting(char, "([{", ")]}") for char in masked_line))
        is_continued = masked_line.endswith("\\")
    return indents


def _mask_marked(code: str, language: str) -> list[str]:
    """Return the lines with literals and comments masked. A line that begins outside them starts with _LINE_MARK."""
    return mask_literals(_LINE_MARK + code.replace("\n", "\n" + _LINE_MARK), language).split("\n")


def shift_code(code: str, indent: str, language: str) -> str:
    """Reindent the code so that its outermost statements are at `indent`. Lines that begin in a literal are kept."""
    lines = code.split("\n")
    statements = measure_statements(code, language)
    min_indent = min(statements.values(), default=0)
    if all(lines[index].startswith(indent) for index in statements) and min_indent == len(indent):
        return code
    for index, masked in enumerate(_mask_marked(code, language)):
        if masked.startswith(_LINE_MARK) and lines[index].strip():
            lines[index] = indent + re.sub(rf"^[ \t]{{0,{min_indent}}}", "", lines[index])
    return "\n".join(lines)


def replace_spans(text: str, edits: Iterable[tuple[int, int, str]]) -> str:
    """Return `text` with each (start, end, new text) applied. Insertions at one place keep their order."""
    pieces = []
    position = 0
    for start, end, replacement in sorted(edits, key=lambda edit: edit[:2]):
        pieces += [text[position:start], replacement]
        position = end
    return "".join([*pieces, text[position:]])
