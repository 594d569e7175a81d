"""Join a C or C++ answer and its tests. The tests are a `main` function, which is placed after the answer.

The answer's own main is removed. <assert.h> is included again before the tests, in case the answer redefined `assert`.
"""

from __future__ import annotations

import re

from haloforge.judge.answers.assemble.parts import Assembly, Parts
from haloforge.judge.answers.lexing import mask_literals, replace_spans
from haloforge.judge.answers.names import remove_spans
from haloforge.judge.languages import LANGUAGES
from haloforge.judge.languages.gnu.layout import lay_out

_VOID_MAIN = re.compile(r"\bvoid\s+main\s*\(([^()]{0,200})\)")
_RESTORE_ASSERT = "#undef NDEBUG\n#include <assert.h>\n"


def assemble(raw: str, code: str, assembly: Assembly) -> Parts:
    tests = assembly.prompt.tests
    code = assembly.complete_answer(raw, code)
    if code.strip() and not assembly.as_it_stands:
        if assembly.find_mains(tests):
            code = remove_spans(code, assembly.find_mains(code))
        code = assembly.add_prompt_declarations(code)
        if re.search(r"\bassert\s*\(", assembly.mask(tests)) and not re.match(r"\s*#undef NDEBUG", tests):
            tests = _RESTORE_ASSERT + tests
    if not tests:
        return Parts(code)

    layout = lay_out(code, tests, assembly.prompt)
    main_file = f"{layout.before}{layout.answer}\n\n" + layout.tests.strip("\n") + "\n"
    return Parts(code, tests, ("main",), arranged={LANGUAGES[assembly.language].file: main_file, **layout.files})


def wrap_void_main(code: str) -> str:
    """Wrap C's `void main`, whose exit code is unspecified, in a main that returns 0."""
    mask = mask_literals(code, "c") if "void" in code else ""
    void_main = _VOID_MAIN.search(mask)
    if void_main is None:
        return code

    arguments = "count, words" if "," in void_main[1] else ""
    renamed = replace_spans(code, ((*name.span(), "void_main") for name in re.finditer(r"\bmain\b", mask)))
    return f"{renamed}\nint main(int count, char **words) {{ void_main({arguments}); return 0; }}\n"
