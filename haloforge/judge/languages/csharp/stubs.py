"""Stubs in C#."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from haloforge.judge.answers.lexing import find_function_name, mask_literals, walk_declarations
from haloforge.judge.answers.stubs import find_owner, find_signatures, read_type_before, walk_functions
from haloforge.judge.languages.record import Function, Stubbing

_NO_BODY = "throw null;"


def _find_functions(code: str) -> Iterator[Function]:
    for name, head, body in walk_functions(code, "csharp"):
        if not re.search(r"\b(?:out|async)\b", head) and "yield" not in code[slice(*body)]:  # these cannot return early
            yield Function(name, read_type_before(name, head, "csharp"), body, "if (true) return {};")

    # A method may be one expression, as in `int Add(int a, int b) => a + b;`.
    mask = mask_literals(code, "csharp", directives=True)
    for item, _ in walk_declarations(mask, "csharp"):
        name = find_function_name(item, "csharp") or ""
        returns = read_type_before(name, item.head, "csharp") if name and item.brace < 0 else ""
        if returns not in ("", "void"):
            body = (mask.index("=>", item.start) + len("=>"), item.end - 1)
            yield Function(name, returns, body, f" true ? ({returns})({{}}) :")


def _declare(names: Sequence[str], prompt: str, tests: str) -> str:
    owner = find_owner(names, tests)
    modifiers = "public" if re.search(rf"\bnew\s+{owner}\b", tests) else "public static"
    heads = find_signatures(names, prompt, guess="int NAME(params object[] given)")
    methods = "".join(f"{modifiers} {head} {{ {_NO_BODY} }}\n" for head in heads)
    return f"using System.Collections.Generic;\npublic class {owner} {{\n{methods}}}\n" if methods else ""


# These are values and not statements, because both forms of a method take them.
STUBBING = Stubbing(
    returns=(
        ("void", ("",)),
        (r"bool\??", ("false", "true")),
        (r"(?:u?int|u?long|u?short|s?byte|char|float|double|decimal)\??", ("(TYPE)0", "(TYPE)1", "default(TYPE)")),
        ("[sS]tring|[oO]bject", ('""', '"x"', "null")),
        (r"(?:u?int|u?long|float|double)\[\]|List<(?:u?int|u?long|float|double)>", ("new TYPE{}", "new TYPE{1}")),
        (r"string\[\]|List<string>", ("new TYPE{}", 'new TYPE{"x"}')),
        (r".*\[\]|(?:List|Dictionary|HashSet)<.*", ("new TYPE{}", "null")),
        (".+", ("default(TYPE)",)),
    ),
    find_functions=_find_functions,
    declare=_declare,
    no_body=_NO_BODY,
    crash=r"NullReference|OutOfRange|KeyNotFound|ArgumentNull|DivideByZero|InvalidCast|FormatException",
    ways_to_fail=r"Assert|\b(?:throw|Fail|FailFast|ExitCode)\b|\bExit\s*\((?!\s*0\s*\))"
    r"|\bint>?\s+Main\b[\s\S]*\breturn\b(?!\s*0\s*;)",
)
