"""Joins an answer's header and source file, which models write as two code blocks, and splits them again.

The joined text compiles as one file. A comment marks where the source file begins, and where it included the header.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pathlib import PurePosixPath

from haloforge.judge.answers.lexing import find_declarations, find_function_name, mask_literals, replace_spans
from haloforge.judge.languages.gnu.includes import Include, is_header, is_source, list_includes

_SOURCE_MARK = "// ---- source file ----\n"
_ABOVE = "// the header above: "
_FORMER_INCLUDE = re.compile(rf'^{_ABOVE}(#include "[^"\n]+")', re.M)
_MAX_FILES = 20
"""No more files than this are looked for, because an answer may name any number."""
_GUARD = re.compile(
    r"\A\s*#[ \t]*(?:pragma[ \t]+once|if[ \t]*(?:ndef|![ \t]*defined)[ \t(]*(\w+)[ \t)]*\s#\s*define \1)"
)
_PRAGMA_ONCE = re.compile(r"^[ \t]*#[ \t]*pragma[ \t]+once[ \t]*\n", re.M)
_NAME_COMMENT = re.compile(
    r"^(?://|/\*)[ \t=*-]*+(?:(?i:file)(?:name)?:? *)?[\w/-]+\.[ch](?:c|h|pp|xx)?[ \t=*/-]*$", re.M
)
"""Matches a comment that only names a file, such as `// leap.h`."""


def join_header_and_source(header: str, source: str, name: str) -> str:
    """Return the header called `name` and its source file as one text."""
    own_includes = [include for include in list_includes(source) if _names(include, name)]
    edits = [(include.start, include.end, f"{_ABOVE}#include {include.spelling}") for include in own_includes]
    return f"{_PRAGMA_ONCE.sub('', header).rstrip()}\n\n{_SOURCE_MARK}{replace_spans(source, edits)}"


def split_header_and_source(code: str) -> tuple[str, str]:
    """Undo `join_header_and_source`. Any other code is returned with "" as its source file."""
    header, _, source = code.partition(_SOURCE_MARK)
    return header, _FORMER_INCLUDE.sub(r"\1", source)


def resolve_own_header(codes: Sequence[str], names: Mapping[int, str]) -> list[str]:
    """Replace the block that is a header, and the blocks that include it, by one block.

    Args:
        names: maps the index of a block to the file name that the answer gives it.
    """
    if any(_SOURCE_MARK in code for code in codes):
        return [*codes]
    if len(codes) == 1:
        return _resolve_one_block(codes[0])

    included = [include.path.name for code in codes for include in list_includes(code) if include.is_quoted]
    for name in list(dict.fromkeys(filter(is_header, included)))[:_MAX_FILES]:
        includers = [index for index, code in enumerate(codes) if _includes(code, name)]
        header = _find_header(codes, names, name, includers)
        if header is None:
            continue

        sources = _choose_sources([codes[index] for index in includers])
        resolved = ["" if index == header or index in includers else code for index, code in enumerate(codes)]
        resolved[includers[-1]] = join_header_and_source(codes[header], "\n".join(sources), name)
        return resolved
    return [*codes]


def _resolve_one_block(code: str) -> list[str]:
    """Resolve a block that has several files, each below a comment with its name."""
    comments = list(_NAME_COMMENT.finditer(code))
    if not 2 <= len(comments) <= _MAX_FILES or mask_literals(code[: comments[0].start()], "cpp").strip():
        return [code]

    ends = [comment.start() for comment in comments[1:]] + [len(code)]
    files = [code[comment.start() : end] for comment, end in zip(comments, ends, strict=True)]
    names = {index: re.findall(r"[\w-]+\.\w+", comment[0])[-1] for index, comment in enumerate(comments)}
    resolved = resolve_own_header(files, names)
    return ["".join(resolved) if resolved != files else code]


def _find_header(codes: Sequence[str], names: Mapping[int, str], name: str, includers: list[int]) -> int | None:
    """Return the block that is the header `name`. Of several versions, the last one counts."""
    others = [index for index in reversed(range(len(codes))) if index not in includers]
    guards = {index: guard for index in others if (guard := _GUARD.match(mask_literals(codes[index], "cpp")))}
    words = re.sub(r"\W", "_", PurePosixPath(name).stem).upper()

    named = [index for index in others if names.get(index) == name]
    guarded = [index for index, guard in guards.items() if index in named or words in (guard[1] or "").upper()]
    unnamed = [index for index in others if not is_header(names.get(index, "")) and not is_source(names.get(index, ""))]
    likely = [index for index in unnamed if index in guards or (index == includers[0] - 1 and _declares(codes[index]))]
    return next(iter(guarded + named[::-1] + likely), None)


def _choose_sources(codes: list[str]) -> list[str]:
    """Return the source files without earlier versions of them, and without the answer's own tests."""
    kept: list[str] = []
    defined: set[str] = set()
    for code in reversed(codes):
        functions = _list_functions(code)
        is_test = any(name.isupper() for name in functions) or "RUN_TEST" in code  # TEST(…) { looks like a function
        if not is_test and not functions & defined:
            kept.insert(0, code)
            defined |= functions
    return kept or codes[-1:]


def _list_functions(code: str) -> set[str]:
    """Return the names of the functions and namespaces that `code` defines at its top level."""
    mask = mask_literals(code, "cpp", directives=True)
    definitions = [item for item in find_declarations(mask, "cpp") if item.brace >= 0]
    return {find_function_name(item, "cpp") or item.head for item in definitions} - {"namespace"}


def _declares(code: str) -> bool:
    """Whether the code looks like a header: it has a prototype or a type, and no main."""
    mask = mask_literals(code, "cpp", directives=True)
    has_declaration = re.search(r"\w[ \t*&]+\w+\([^()=]*\)[\w \t]*;|\b(?:class|struct|enum|typedef)\b", mask)
    return bool(has_declaration) and "main" not in _list_functions(code)


def _includes(code: str, name: str) -> bool:
    return any(_names(include, name) for include in list_includes(code))


def _names(include: Include, name: str) -> bool:
    return include.is_quoted and include.path.name == name
