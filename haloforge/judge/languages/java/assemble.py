"""Join a Java answer and its tests, which are either separate classes or members that close the answer's class.

The answer gets the prompt's JDK imports and those library imports that it uses. A bare method gets the prompt's class.
If the tests define a class that the answer has too, such as a `Main` with an example, the answer's is removed.
"""

from __future__ import annotations

from haloforge.judge.answers.assemble.parts import Assembly, Parts
from haloforge.judge.answers.lexing import count_open_braces
from haloforge.judge.answers.names import remove_spans
from haloforge.judge.languages.java.source import JDK_IMPORT, list_classes, list_needed_imports, split_imports


def assemble(raw: str, code: str, assembly: Assembly) -> Parts:
    tests = assembly.task.tests
    scopes_to_close = max(0, -count_open_braces(assembly.mask(tests)))
    code = assembly.complete_answer(raw, code, scopes_to_close)

    open_prompt = assembly.find_open_prompt()
    prompt_imports: list[str] = []
    class_head = ""
    if open_prompt:
        class_body_start = open_prompt.scopes[0] + 1
        prompt_imports, class_head = split_imports(open_prompt.code[:class_body_start])
    tests = "".join(f"{line} " for line in list_needed_imports(prompt_imports, tests)) + tests

    if code.strip() and not assembly.as_it_stands:
        imports, code = split_imports(code)
        if open_prompt and not _has_method(code, open_prompt.name, assembly):  # a bare method gets the prompt's class
            code = f"{class_head}\n{code.rstrip()}\n}}\n"
        if scopes_to_close:
            code = remove_spans(code, assembly.find_mains(code))
        code = assembly.add_prompt_declarations(code)
        if count_open_braces(assembly.mask(code)) <= 0:
            code = assembly.leave_open(code, 1) if scopes_to_close else _drop_classes(code, tests)

        kept_imports = [line for line in prompt_imports if JDK_IMPORT.match(line)]
        kept_imports += [line for line in imports if line not in prompt_imports]
        kept_imports += list_needed_imports(prompt_imports, code)
        code = "".join(f"{line}\n" for line in dict.fromkeys(kept_imports)) + code.strip("\n") + "\n"
    elif scopes_to_close and count_open_braces(assembly.mask(code)) == 0:
        code = assembly.leave_open(code, 1)
    return Parts(code, tests, ("main",) if tests else ())


def _has_method(code: str, name: str, assembly: Assembly) -> bool:
    return any(assembly.defines(code[span.start : span.end], name) for _, span in list_classes(code))


def _drop_classes(code: str, tests: str) -> str:
    test_classes = {name for name, _ in list_classes(tests)}
    duplicates = [(span.start, span.end) for name, span in list_classes(code) if name in test_classes]
    return remove_spans(code, duplicates)
