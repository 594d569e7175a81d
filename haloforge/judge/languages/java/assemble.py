"""Java: the tests are classes of their own, or members of the answer's class, which they close.

The answer gets the prompt's imports of the JDK, those of libraries that it uses, and its class if it is only a method.
Its classes that the tests have too, such as a `Main` with an example, go.
"""

from __future__ import annotations

from haloforge.judge.answers.assemble.parts import Assembly, Parts
from haloforge.judge.answers.lexing import count_open_braces
from haloforge.judge.answers.names import remove_spans
from haloforge.judge.languages.java.source import JDK_IMPORT, list_classes, list_needed_imports, split_imports


def assemble(raw: str, code: str, task: Assembly) -> Parts:
    tests = task.prompt.tests
    closes = max(0, -count_open_braces(task.mask(tests)))
    code = task.complete_answer(raw, code, closes)

    began = task.find_open_prompt()
    wanted, before = split_imports(began.code[: began.scopes[0] + 1]) if began else ([], "")
    tests = "".join(f"{line} " for line in list_needed_imports(wanted, tests)) + tests

    if code.strip() and not task.as_it_stands:
        imports, code = split_imports(code)
        if began and not _has_method(code, began.name, task):  # a bare method gets the prompt's class
            code = f"{before}\n{code.rstrip()}\n}}\n"
        code = task.add_needed(remove_spans(code, task.find_mains(code)) if closes else code)
        if count_open_braces(task.mask(code)) <= 0:
            code = task.leave_open(code, 1) if closes else _drop_classes(code, tests)

        kept = [line for line in (*wanted, *imports) if JDK_IMPORT.match(line) or line not in wanted]
        kept += list_needed_imports(wanted, code)
        code = "".join(f"{line}\n" for line in dict.fromkeys(kept)) + code.strip("\n") + "\n"
    elif closes and count_open_braces(task.mask(code)) == 0:
        code = task.leave_open(code, 1)
    return Parts(code, tests, ("main",) if tests else ())


def _has_method(code: str, name: str, task: Assembly) -> bool:
    return any(task.defines(code[span.start : span.end], name) for _, span in list_classes(code))


def _drop_classes(code: str, tests: str) -> str:
    theirs = {name for name, _ in list_classes(tests)}
    return remove_spans(code, [(span.start, span.end) for name, span in list_classes(code) if name in theirs])
