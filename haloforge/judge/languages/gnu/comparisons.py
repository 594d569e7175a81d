"""Keeps a C or C++ answer from replacing the functions and operators with which its tests compare."""

from __future__ import annotations

import re
from collections.abc import Iterator

from haloforge.judge.answers.assemble import Program
from haloforge.judge.answers.lexing import (
    MAX_NESTING,
    Declaration,
    find_declarations,
    find_function_name,
    find_identifiers,
    mask_literals,
)
from haloforge.judge.languages.gnu.macros import join_lines, list_changed_macros

_OVERLOADED = frozenset({"memchr", "strchr", "strstr"})
"""Functions that have two overloads in the C++ library."""
PROTOTYPES = {
    "memcmp": "int memcmp(const void *, const void *, __SIZE_TYPE__)",
    "bcmp": "int bcmp(const void *, const void *, __SIZE_TYPE__)",
    "memchr": "void *memchr(const void *, int, __SIZE_TYPE__)",
    "strcmp": "int strcmp(const char *, const char *)",
    "strncmp": "int strncmp(const char *, const char *, __SIZE_TYPE__)",
    "strcasecmp": "int strcasecmp(const char *, const char *)",
    "strncasecmp": "int strncasecmp(const char *, const char *, __SIZE_TYPE__)",
    "strcoll": "int strcoll(const char *, const char *)",
    "strlen": "__SIZE_TYPE__ strlen(const char *)",
    "strchr": "char *strchr(const char *, int)",
    "strstr": "char *strstr(const char *, const char *)",
    "wcscmp": "int wcscmp(const __WCHAR_TYPE__ *, const __WCHAR_TYPE__ *)",
    "wcslen": "__SIZE_TYPE__ wcslen(const __WCHAR_TYPE__ *)",
}
_COMPARERS = frozenset({*PROTOTYPES, "wmemcmp"})
"""The C library's functions that tests use to compare values."""
_LIBRARY = find_identifiers(
    """abort calloc exit fflush fprintf free malloc memcpy memset printf putchar puts snprintf sprintf strcpy
    strdup"""
)
"""Library functions that tests call besides the function under test."""
_OPERATOR = re.compile(r"\boperator\s*(?:==|!=|<=>|<=|>=|<|>)\s*\(([^()]*)\)\s*[^()\s]")
"""The definition of a comparison operator. The group holds its parameters."""
_TYPE_DEFINITION = re.compile(r"\b(?:class|struct|union|enum(?:\s+class)?)\s+(\w+)\s*(?:final\s*)?[{:]")
_OPERATOR_IN_MACRO = re.compile(r"^[ \t]*#[ \t]*define\b.*\boperator\b", re.M)


class _TooDeep(Exception):
    """The answer's namespaces are nested deeper than MAX_NESTING."""


def list_protected_functions(program: Program) -> frozenset[str]:
    """Return the library's comparison functions that an answer must not define, except any that the task asks for."""
    return _COMPARERS - set(program.names) if set(program.names) <= _COMPARERS | _LIBRARY else _COMPARERS


def list_used_comparers(program: Program, language: str) -> list[str]:
    """List the protected functions that the tests call, and that have one prototype."""
    mask = mask_literals(program.tests, language, directives=True)
    test_functions = {find_function_name(item, "cpp") for item in find_declarations(mask, "cpp")}
    overloaded = _OVERLOADED if language == "cpp" else set()
    used = find_identifiers(mask) & list_protected_functions(program) & PROTOTYPES.keys()
    return sorted(used - test_functions - overloaded)


def find_replaced(program: Program) -> list[str]:
    """List the answer's replacements for the tests' comparisons that the symbol check would miss."""
    mask = mask_literals(program.code, "cpp", directives=True)
    try:
        declarations = list(_outside_of_functions(mask, 0, len(mask)))
    except _TooDeep:
        return [f"namespaces deeper than {MAX_NESTING}"]

    macros = list_changed_macros(program.code)
    heads = [item.head for item in declarations if not _only_declares(item, macros)]
    names = {name for head in heads for name in re.findall(r"\b(\w+)\s*\(", head)} & list_protected_functions(program)
    replacements = [f"{name}()" for name in sorted(names)]

    answer_types = set(_TYPE_DEFINITION.findall(mask))
    for operator in _OPERATOR.finditer(mask):  # a comma means two parameters, so it is not a member
        if "," in operator[1] and not answer_types & find_identifiers(operator[1]):
            replacements.append("an operator for types that are not its own")
    if _OPERATOR_IN_MACRO.search(join_lines(program.code)):
        replacements.append("a macro that hides an operator")
    return replacements


def _only_declares(item: Declaration, macros: set[str]) -> bool:
    """Return whether `item` is a prototype or variable that no macro or digraph turns into a function."""
    may_be_function = "<%" in item.head or find_identifiers(item.head) & {*macros, "__attribute__", "asm"}
    return item.brace < 0 and not may_be_function


def _outside_of_functions(mask: str, start: int, end: int, depth: int = 0) -> Iterator[Declaration]:
    """Yield top-level declarations, descending into namespaces and extern blocks. Raises _TooDeep."""
    if depth > MAX_NESTING:
        raise _TooDeep
    for item in find_declarations(mask, "cpp", start, end):
        if re.match(r"(?:extern|(?:inline\s+)?namespace)\b[^()]*$", item.head) and item.brace >= 0:
            yield from _outside_of_functions(mask, item.brace + 1, item.end - item.closed, depth + 1)
        else:
            yield item
