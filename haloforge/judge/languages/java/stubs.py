"""Stubs in Java."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from haloforge.judge.answers.stubs import find_owner, find_signatures, read_type_before, walk_functions
from haloforge.judge.languages.record import Function, Stubbing

_TYPE_PARAMETERS = re.compile(r"^<.*?>\s+")
_NO_BODY = "throw null;"


def _find_functions(code: str) -> Iterator[Function]:
    for name, head, body in walk_functions(code, "java"):
        returns = _TYPE_PARAMETERS.sub("", read_type_before(name, head, "java"))
        yield Function(name, returns.removeprefix("java.util."), body, "if (true) {};")


def _declare(names: Sequence[str], prompt: str, tests: str) -> str:
    heads = find_signatures(names, prompt, guess="int NAME(Object... given)")
    methods = "".join(f"static {head} {{ {_NO_BODY} }}\n" for head in heads)
    return f"import java.util.*;\nclass {find_owner(names, tests)} {{\n{methods}}}\n" if methods else ""


STUBBING = Stubbing(
    returns=(
        ("void", ("return",)),
        ("[bB]oolean", ("return false", "return true")),
        ("int|Integer|short|Short|byte|Byte|char|Character", ("return 0", "return 1")),
        ("[lL]ong", ("return 0L", "return 1L")),
        ("[fF]loat", ("return 0f", "return 1f")),
        ("[dD]ouble", ("return 0d", "return 1d")),
        ("String|Object", ('return ""', 'return "x"', "return null")),
        (r"(?:int|long|short|byte|float|double)\[\]", ("return new TYPE{}", "return new TYPE{1}")),
        (r"\w+(?:\[\])+", ("return new TYPE{}", "return null")),
        (
            "(?:Array)?List<.*|Collection<.*",
            ("return new java.util.ArrayList<>()", "return new java.util.ArrayList<>() {{ add(null); }}"),
        ),
        ("(?:Hash)?Set<.*", ("return new java.util.HashSet<>()", "return new java.util.HashSet<>() {{ add(null); }}")),
        (
            "(?:Hash)?Map<.*",
            ("return new java.util.HashMap<>()", "return new java.util.HashMap<>() {{ put(null, null); }}"),
        ),
        ("Optional<.*", ("return java.util.Optional.empty()",)),
        (".+", ("return null",)),
    ),
    find_functions=_find_functions,
    declare=_declare,
    no_body=_NO_BODY,
    crash=r"NullPointer|IndexOutOfBounds|NoSuchElement|ArithmeticException|ClassCast|NumberFormat",
    ways_to_fail=r"(?i:assert)|\b(?:throw|fail|orElseThrow|requireNonNull)\b|\b(?:exit|halt)\s*\((?!\s*0\s*\))",
)
