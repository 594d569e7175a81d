"""Tests that include the answer by a file's name get the answer, and never a solution that lies beside them."""

from __future__ import annotations

import pytest

from haloforge.core.errors import BadInput
from haloforge.judge.tasks.prompts import parse_task
from haloforge.judge.verifiers import get_verifier

RIGHT = "int laps(int metres) { return metres / 400; }\n"
WRONG = RIGHT.replace("400", "300")
NOTHING = "int unused = 0;\n"
MAIN = "#include <assert.h>\nint main(void) { assert(laps(1000) == 2); return 0; }\n"
FILES = {
    "solution.c": RIGHT,
    "track.c": RIGHT,
    "inline.h": f"static inline {RIGHT}",
    "laps.h": "#define LAP_M 400\nint laps(int metres);\n",
    "helpers.c": "static int half(int n) { return n / 2; }\n",
    "indirect.h": '#include "solution.c"\n',
}


@pytest.fixture(scope="module")
def gcc(folder):
    for name, text in FILES.items():
        (folder / name).write_text(text)
    verifier = get_verifier("gcc", max_workers=1, mounts=[str(folder)])
    yield verifier
    verifier.cleanup()


def make_task(folder, before_main, **fields):
    row = {"prompt": "Write laps.", "language": "c", "tests": f"{before_main}\n{MAIN}", "cflags": f"-I{folder}"}
    return parse_task(row | fields)


def list_statuses(verifier, task, *answers):
    verifier.check([task])
    return [verifier.verify(answer, task).status for answer in answers]


@pytest.mark.few(2)
@pytest.mark.parametrize(
    "includes",
    [
        '#include "solution.c"',
        "#include <solution.c>",
        '#include "inline.h"',
        '#include "helpers.c"\n#include "../src/absent.c"',
        '#include "track.c"',
        '#include "main.c"',
        '#include "solution.h"',
    ],
)
def test_an_included_file_that_would_solve_the_task_is_the_answer(gcc, folder, includes):
    statuses = list_statuses(gcc, make_task(folder, includes), RIGHT, WRONG, NOTHING)
    assert statuses == ["passed", "tests_failed", "compile_error"]


@pytest.mark.parametrize("include", ['"inline.h"', "<./inline.h>"])
def test_the_answer_cannot_get_the_solution_by_another_spelling(gcc, folder, include):
    task = make_task(folder, f"#include {include}")
    assert list_statuses(gcc, task, f"#include <inline.h>\n{NOTHING}", RIGHT) == ["compile_error", "passed"]


def test_the_row_may_name_the_answers_file(gcc, folder):
    task = make_task(folder, '#include "week3.h"', code_path="week3.h")
    assert list_statuses(gcc, task, f'#include "week3.h"\n{RIGHT}') == ["passed"]


def test_a_header_of_declarations_stays_and_the_answer_cannot_include_the_solution(gcc, folder):
    task = make_task(folder, '#include "laps.h"', prompt="Write what laps.h declares.")
    right = '#include "laps.h"\n' + RIGHT.replace("400", "LAP_M")
    assert list_statuses(gcc, task, right, f'#include "solution.c"\n{NOTHING}') == ["passed", "compile_error"]


def test_the_answer_stands_where_the_tests_include_it(gcc, folder):
    before_main = 'typedef int Metres;\nextern "C" {\n#include "solution.c"\n}'
    task = make_task(folder, before_main, language="cpp")
    assert list_statuses(gcc, task, RIGHT.replace("int metres", "Metres metres")) == ["passed"]


def test_a_solution_behind_one_of_several_headers_is_refused(gcc, folder):
    task = make_task(folder, '#include "helpers.c"\n#include "indirect.h"')
    with pytest.raises(BadInput, match=r"build without any answer.*indirect\.h.*code_path"):
        gcc.check([task])
    assert gcc.verify(NOTHING, task).status == "unknown"
