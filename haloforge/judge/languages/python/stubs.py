"""Stubs in Python."""

from __future__ import annotations

import builtins
import keyword
import re
from collections.abc import Iterator, Sequence

from haloforge.judge.answers.parsing import find_span, parse_code
from haloforge.judge.kinds.python.plan.names import may_ask_for_classes
from haloforge.judge.languages.record import Function, Stubbing

_CONSTRUCTORS = ("__init__", "__new__", "__post_init__")


def _find_functions(code: str) -> Iterator[Function]:
    waiting = [parse_code(code, "python")]
    while waiting:
        node = waiting.pop()
        name = node.child_by_field_name("name")
        body = node.child_by_field_name("body")
        if node.type != "function_definition" or not name or not body:
            waiting += node.named_children
        elif (text := (name.text or b"").decode()) not in _CONSTRUCTORS:
            start, end = find_span(body, code)
            indent = code[code.rfind("\n", 0, start) + 1 : start]
            yield Function(text, "", (start, end), f"{{}}\n{indent}" if indent.isspace() else "{}; ")


def _declare(names: Sequence[str], prompt: str, tests: str) -> str:
    names = [name for name in names if not keyword.iskeyword(name)]
    methods = [name for name in names if re.search(rf"\.{name}\(", tests)]
    members = "".join(f"    def {name}(*given, **named): pass\n" for name in ("__init__", *methods))
    own_names = [name for name in names if not hasattr(builtins, name)] or names

    # If a class were stubbed as a function, `parse("1,2") == Point(1, 2)` would compare two equal constants.
    has_classes = bool(methods) or may_ask_for_classes(prompt)
    return "".join(
        f"class {name}:\n{members}" if name[0].isupper() and has_classes else f"def {name}(*given, **named): pass\n"
        for name in own_names
    )


STUBBING = Stubbing(
    returns=(("", tuple(f"return {value}" for value in ("0", "1", "[]", "'x'", "None"))),),
    find_functions=_find_functions,
    declare=_declare,
    no_body="pass",
    crash=r"^(?![\s\S]*Assertion)[\s\S]*\b(?:Type|Attribute|Index|Key|ZeroDivision)Error\b"
    r"|values to unpack|checks were reached",
    missing_name=r"\b(?:Name|Import|ModuleNotFound)Error\b",
    ways_to_fail=r"(?i:assert)|\b(?:raise|raises|warns|fail\w*|exit|doctest)\b",
)
