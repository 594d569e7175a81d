"""JavaScript and TypeScript: the tests are statements that use the answer's names, or import them from a file."""

from __future__ import annotations

from haloforge.judge.answers.assemble.parts import Assembly, Parts
from haloforge.judge.languages.node.modules import list_package_imports


def assemble(raw: str, code: str, assembly: Assembly) -> Parts:
    tests = assembly.task.tests
    code = assembly.complete_answer(raw, code)
    if open_prompt := assembly.find_open_prompt():
        tests = "".join(list_package_imports(open_prompt.code, tests)) + tests
    if code.strip() and not assembly.as_it_stands:
        code = assembly.add_prompt_declarations(code)
        code = "".join(list_package_imports(tests, code)) + code  # MBXP's own harness joins both in one file
    return Parts(code, tests, ("main",) if tests else ())
