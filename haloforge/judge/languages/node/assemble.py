"""JavaScript and TypeScript: the tests are statements that use the answer's names, or import them from a file."""

from __future__ import annotations

from haloforge.judge.answers.assemble.parts import Assembly, Parts
from haloforge.judge.languages.node.modules import list_package_imports


def assemble(raw: str, code: str, task: Assembly) -> Parts:
    tests = task.prompt.tests
    code = task.complete_answer(raw, code)
    if began := task.find_open_prompt():
        tests = "".join(list_package_imports(began.code, tests)) + tests
    if code.strip() and not task.as_it_stands:
        code = task.add_needed(code)
        code = "".join(list_package_imports(tests, code)) + code  # MBXP's own harness joins both in one file
    return Parts(code, tests, ("main",) if tests else ())
