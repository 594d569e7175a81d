"""C#: the tests are a Main and what it needs, behind the answer; often inside the answer's class, which they close.

A class that the tests close is left open: it moves to the end and loses its last brace. The prompt's `using` lines of
the System namespaces stand before an answer that lacks them, those of other libraries go unless `cflags` names one.
Every Main of the answer goes where the tests bring one.
"""

from __future__ import annotations

import re

from haloforge.judge.answers.assemble.parts import Assembly, Parts
from haloforge.judge.answers.lexing import SYNTAX, count_open_braces, find_scope_name
from haloforge.judge.answers.names import remove_spans

_SYSTEM = re.compile(r"^using\s+(?:static\s+)?System\b[\w.]*\s*;$")


def assemble(raw: str, code: str, task: Assembly) -> Parts:
    tests = task.prompt.tests
    closes = max(0, -count_open_braces(task.mask(tests)))
    checks = ("Main",) if tests else ()
    code = task.complete_answer(raw, code, closes)
    if not code.strip():
        return Parts(code, tests, checks)
    if task.as_it_stands:  # the tests' own usings cannot stand behind classes
        own, rest = ([], tests) if closes else _usings(tests, task)
        code = task.leave_open(code, closes) if count_open_braces(task.mask(code)) < closes else code
        there = set(_usings(code, task)[0])
        lines = [line for line in dict.fromkeys(own) if line not in there]
        return Parts("".join(f"{line}\n" for line in lines) + code, rest, checks)
    began = task.find_open_prompt()
    kinds = {scope[0] for item, _ in task.walk(code) if (scope := find_scope_name(item))}
    if began and kinds <= {"namespace", "extern"}:
        code = began.code[: began.scopes[-2] + 1 if len(began.scopes) > 1 else 0] + "\n" + code.rstrip("\n") + "\n"
        code += "}\n" * max(0, count_open_braces(task.mask(code)) - closes)
    code = task.add_needed(code)
    if task.find_mains(tests):
        code = remove_spans(code, task.find_mains(code))
    if count_open_braces(task.mask(code)) < closes:
        code = task.leave_open(code, closes)
    usings, code = _usings(code, task)
    wanted = _usings(began.code, task)[0] if began else []
    has_libraries = bool(re.search(r"[-/]r(?:eference)?:", task.prompt.cflags or ""))
    usings = [line for line in usings if has_libraries or _SYSTEM.match(line) or line not in wanted]
    if not closes:
        own, tests = _usings(tests, task)
        wanted += own
    lines = [line for line in wanted if (has_libraries or _SYSTEM.match(line)) and line not in usings] + usings
    body = code.strip("\n") if closes == 0 else code.lstrip("\n").rstrip()
    return Parts("".join(f"{line}\n" for line in dict.fromkeys(lines)) + "\n" + body + "\n", tests, checks)


def _usings(code: str, task: Assembly) -> tuple[list[str], str]:
    """Return the `using` lines, including those inside a namespace, and the code without them."""
    header = SYNTAX["csharp"].header
    spans = [(item.start, item.end) for item, _ in task.walk(code) if re.match(header, item.head)]
    return [" ".join(code[start:end].split()) for start, end in spans], remove_spans(code, spans)
