"""Join a C# answer and its tests: a Main and its helpers, placed after the answer.

The tests often continue the answer's class and close it. That class then moves to the end and loses its last brace.
The prompt's `using System...` lines are added to an answer that lacks them. The prompt's other `using` lines are
dropped, unless `cflags` references a library. If the tests have a Main, every Main of the answer is removed.
"""

from __future__ import annotations

import re

from haloforge.judge.answers.assemble.parts import Assembly, Parts
from haloforge.judge.answers.lexing import SYNTAX, count_open_braces, find_scope_name
from haloforge.judge.answers.names import remove_spans

_SYSTEM_USING = re.compile(r"^using\s+(?:static\s+)?System\b[\w.]*\s*;$")


def assemble(raw: str, code: str, assembly: Assembly) -> Parts:
    tests = assembly.task.tests
    scopes_to_close = max(0, -count_open_braces(assembly.mask(tests)))
    checks = ("Main",) if tests else ()
    code = assembly.complete_answer(raw, code, scopes_to_close)
    if not code.strip():
        return Parts(code, tests, checks)

    if assembly.as_it_stands:  # the tests' usings move to the top, because C# allows none after a class
        test_usings, test_body = ([], tests) if scopes_to_close else _split_usings(tests, assembly)
        code = _open_scopes(code, scopes_to_close, assembly)
        answer_usings = set(_split_usings(code, assembly)[0])
        lines = [line for line in dict.fromkeys(test_usings) if line not in answer_usings]
        return Parts("".join(f"{line}\n" for line in lines) + code, test_body, checks)

    # An answer without a class of its own goes into the prompt's class.
    prompt = assembly.find_open_prompt()
    if prompt and not _declares_type(code, assembly):
        class_body_start = prompt.scopes[-2] + 1 if len(prompt.scopes) > 1 else 0
        code = prompt.code[:class_body_start] + "\n" + code.rstrip("\n") + "\n"
        code += "}\n" * max(0, count_open_braces(assembly.mask(code)) - scopes_to_close)

    code = assembly.add_prompt_declarations(code)
    if assembly.find_mains(tests):
        code = remove_spans(code, assembly.find_mains(code))
    code = _open_scopes(code, scopes_to_close, assembly)

    # Merge the `using` lines of the prompt, the tests and the answer at the top of the file.
    usings, code = _split_usings(code, assembly)
    required = _split_usings(prompt.code, assembly)[0] if prompt else []
    usings = [line for line in usings if _is_available(line, assembly) or line not in required]
    if not scopes_to_close:
        test_usings, tests = _split_usings(tests, assembly)
        required += test_usings
    missing = [line for line in required if _is_available(line, assembly) and line not in usings]

    header = "".join(f"{line}\n" for line in dict.fromkeys(missing + usings))
    body = code.strip("\n") if scopes_to_close == 0 else code.lstrip("\n").rstrip()
    return Parts(f"{header}\n{body}\n", tests, checks)


def _open_scopes(code: str, count: int, assembly: Assembly) -> str:
    """Return the code with `count` scopes left open for the tests to close."""
    if count_open_braces(assembly.mask(code)) < count:
        return assembly.leave_open(code, count)
    return code


def _declares_type(code: str, assembly: Assembly) -> bool:
    scopes = [find_scope_name(item) for item, _ in assembly.walk(code)]
    kinds = {scope[0] for scope in scopes if scope}
    return bool(kinds - {"namespace", "extern"})


def _is_available(using: str, assembly: Assembly) -> bool:
    """Whether a `using` line may compile: it names System, or the task references a library."""
    has_libraries = re.search(r"[-/]r(?:eference)?:", assembly.task.cflags or "")
    return bool(has_libraries or _SYSTEM_USING.match(using))


def _split_usings(code: str, assembly: Assembly) -> tuple[list[str], str]:
    """Return the `using` lines, including those inside a namespace, and the code without them."""
    header = SYNTAX["csharp"].header
    spans = [(item.start, item.end) for item, _ in assembly.walk(code) if re.match(header, item.head)]
    usings = [" ".join(code[start:end].split()) for start, end in spans]
    return usings, remove_spans(code, spans)
