"""Stubs in Go."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from haloforge.judge.answers.lexing import find_closing_bracket
from haloforge.judge.answers.stubs import find_signatures, walk_functions
from haloforge.judge.languages.record import Function, Stubbing

_NUMBER = r"u?int\d*|float\d+|byte|rune"
_RESULT = rf" (?:\([^()]*\)|(?:\[\]|\*|map\[\w+\])*(?:{_NUMBER}|string|bool|error)\b)"
_ZEROS = "defer func() { recover() }(); panic(0)"
"""Returns zero values, whatever their types are."""
_NO_BODY = "panic(0)"


def _find_functions(code: str) -> Iterator[Function]:
    for name, head, body in walk_functions(code, "go"):
        parameters = re.search(rf"\b{name} ?(?:\[.*?\])? ?\(", head)
        if parameters and name != "init":
            end = find_closing_bracket(head, parameters.end() - 1, len(head))
            yield Function(name, head[end + 1 :].strip(), body, "if true { {} };")


def _declare(names: Sequence[str], prompt: str, tests: str) -> str:
    heads = find_signatures(names, prompt, guess="NAME(given ...any) int", before="", after=_RESULT)
    functions = "".join(f"func {head} {{ {_NO_BODY} }}\n" for head in heads)
    package = re.search(r"^package \w+", tests, re.M)
    return f"{package[0] if package else 'package main'}\n{functions}" if functions else ""


STUBBING = Stubbing(
    returns=(
        ("bool", (_ZEROS, "return true")),
        (_NUMBER, (_ZEROS, "return 1")),
        ("string", (_ZEROS, 'return "x"')),
        (rf"\[\](?:{_NUMBER})", (_ZEROS, "return TYPE{0}", "return TYPE{1}")),
        (r"\[\].*", (_ZEROS, "return make(TYPE, 1)")),
        (".*", (_ZEROS,)),
    ),
    find_functions=_find_functions,
    declare=_declare,
    no_body=_NO_BODY,
    crash=r"runtime error:|interface conversion",
    ways_to_fail=r"(?<!fmt)\.(?:Errorf|Fatal\w*|Fail\w*|Panic\w*)\b|\.Error\((?!\))|\b(?:panic|assert|require|Example\w*)\b"
    r"|\bExit\s*\((?!\s*0\s*\))",
)
