"""Join a C or C++ answer and its tests. The tests are a `main` function, or written for a framework.

The answer's own main is removed. <assert.h> is included again before the tests, in case the answer redefined `assert`.
"""

from __future__ import annotations

import re

from haloforge.judge.answers.assemble.parts import Assembly, Parts
from haloforge.judge.answers.lexing import mask_literals, replace_spans
from haloforge.judge.answers.names import remove_spans
from haloforge.judge.languages import LANGUAGES
from haloforge.judge.languages.gnu.framework_code import find_framework, remove_framework
from haloforge.judge.languages.gnu.layout import is_answers_path, lay_out
from haloforge.judge.languages.gnu.own_headers import split_header_and_source

_VOID_MAIN = re.compile(r"\bvoid\s+main\s*\(([^()]{0,200})\)")
_RESTORE_ASSERT = "#undef NDEBUG\n#include <assert.h>\n"


def assemble(raw: str, code: str, assembly: Assembly) -> Parts:
    tests = assembly.task.tests
    # A header in the prompt is a file to complete or to include, and no start of a function.
    _, source = split_header_and_source(code)
    has_header = bool(source) or any(is_answers_path(path, assembly.task) for path in assembly.task.files)
    if not has_header:
        code = assembly.complete_answer(raw, code)

    if code.strip() and not assembly.as_it_stands:
        if assembly.find_mains(tests) or find_framework(tests):
            code = remove_spans(code, assembly.find_mains(code))
        if not has_header:
            code = assembly.add_prompt_declarations(code)
        if re.search(r"\bassert\s*\(", assembly.mask(tests)) and not re.match(r"\s*#undef NDEBUG", tests):
            tests = _RESTORE_ASSERT + tests
    checks = ("main",) if tests else ()
    if not tests and not assembly.task.code_path:
        return Parts(code)

    # These files are built without the harness, for their warnings. A framework cannot be linked then.
    framework = find_framework(tests)
    layout = lay_out(code, remove_framework(tests, framework) if framework else tests, assembly.task)
    rest = layout.source or ("" if framework else layout.tests)
    main_file = f"{layout.before}{layout.answer}\n\n" + rest.strip("\n") + "\n"
    main_name = LANGUAGES[assembly.language].file
    other_files = {name: text for name, text in layout.files.items() if name != main_name}
    return Parts(code, tests, checks, arranged={main_name: main_file, **other_files})


def wrap_void_main(code: str) -> str:
    """Wrap C's `void main`, whose exit code is unspecified, in a main that returns 0."""
    mask = mask_literals(code, "c") if "void" in code else ""
    void_main = _VOID_MAIN.search(mask)
    if void_main is None:
        return code

    arguments = "count, words" if "," in void_main[1] else ""
    renamed = replace_spans(code, ((*name.span(), "void_main") for name in re.finditer(r"\bmain\b", mask)))
    return f"{renamed}\nint main(int count, char **words) {{ void_main({arguments}); return 0; }}\n"
