"""Stubs in C and C++."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial

from haloforge.judge.answers.stubs import find_signatures, read_type_before, walk_functions
from haloforge.judge.languages.record import Function, Stubbing

_NO_BODY = "__builtin_trap();"
_C_HEADERS = "#include <stdbool.h>\n#include <stddef.h>\n#include <stdint.h>\n"
_CPP_HEADERS = "#include <bits/stdc++.h>\nusing namespace std;\n"
# Tests may free a pointer, or write through it.
_POINTERS = (
    (r"(?:const )?char ?\*", ('return __builtin_strdup("")', 'return __builtin_strdup("x")', "return 0")),
    (r".*\*", ("return (TYPE)__builtin_calloc(1, 4096)", "return 0")),
)


def _find_functions(code: str) -> Iterator[Function]:
    for name, head, body in walk_functions(code, "cpp"):
        yield Function(name, read_type_before(name, head, "cpp"), body, "if (1) { {}; }")


def _declare(headers: str, guess: str, names: Sequence[str], prompt: str, tests: str) -> str:
    functions = [f"{signature} {{ {_NO_BODY} }}\n" for signature in find_signatures(names, prompt, guess)]
    return headers + "".join(functions) if functions else ""


_make_record = partial(
    Stubbing,
    find_functions=_find_functions,
    no_body=_NO_BODY,
    crash=r"SIG(?:SEGV|BUS|FPE)|std::(?:out_of_range|bad_\w+|length_error)|free\(\)|munmap_chunk",
    ways_to_fail=r"(?i:assert)|\b(?:throw|abort|terminate|raise|__builtin_trap)\b|(?i:exit)\s*\((?!\s*(?:0|EXIT_SUCCESS)\s*\))"
    r"|\bmain\s*\([\s\S]*\breturn\b(?!\s*\(?\s*(?:0|EXIT_SUCCESS)?\s*\)?\s*;)"
    r"|\b[A-Z_]*(?:CHECK|REQUIRE|EXPECT|FAIL)\w*\s*\(|#\s*include",  # a library may exit by itself
)
C_STUBBING = _make_record(
    returns=(("void", ("return",)), *_POINTERS, (".+", ("return (TYPE){0}", "return (TYPE){1}"))),
    declare=partial(_declare, _C_HEADERS, "int NAME()"),
)
CPP_STUBBING = _make_record(
    returns=(
        ("void", ("return",)),
        *_POINTERS,
        (r".*\bauto\b.*|.*&", ()),
        (r"(?:std::)?(?:vector|list|deque)<.*", ("return {}", "return TYPE(1)", "return {1}")),
        (r".*(?:<|\b[A-Z]).*", ("return {}", "return {{}}")),
        (".+", ("return {}", "return {1}")),
    ),
    declare=partial(_declare, _CPP_HEADERS, "template <class... Any> int NAME(Any &&...)"),
)
