"""An answer may be a header and a source file, in the forms in which models write them."""

from __future__ import annotations

import pytest

from haloforge.judge.answers.extract import extract_code
from haloforge.judge.tasks.prompts import parse_task

DECLARATIONS = "typedef struct { int metres; } Run;\nint laps(Run run);\n"
HEADER = f"#ifndef LAPS_H\n#define LAPS_H\n{DECLARATIONS}#endif\n"
SOURCE = (
    '#include "laps.h"\nstatic int check(int m) { return m / 400; }\nint laps(Run run) { return check(run.metres); }\n'
)
EXAMPLE = '#include <stdio.h>\n#include "laps.h"\nint main(void) { Run run = {900}; printf("%d", laps(run)); }\n'
MAIN = "#include <assert.h>\nint main(void) { Run run = {1000}; assert(laps(run) == 2); }\n"
TESTS = f'#include "laps.h"\nstatic int check;\n{MAIN}'
"""These have a name that the source file has too, so they build only if it is compiled separately."""


def fence(*codes):
    return "\n".join(f"```c\n{code}```\n" for code in codes)


FORMS = {
    "named above": f"**laps.h**\n{fence(HEADER)}\n**laps.c**\n{fence(SOURCE)}",
    "source first": f"In `laps.c`:\n{fence(SOURCE)}\nAnd the header:\n{fence('#pragma once' + chr(10) + DECLARATIONS)}",
    "no names or guard": fence(DECLARATIONS, SOURCE),
    "one block": fence(f"// laps.h\n{HEADER}\n// laps.c\n{SOURCE}"),
    "with an example": fence(HEADER, SOURCE, EXAMPLE) + "Build it:\n```bash\ngcc laps.c main.c\n```",
    "corrected": fence(HEADER, SOURCE.replace("400", "300")) + "That is wrong. Better:\n" + fence(SOURCE),
}


def make_task(tests, **fields):
    return parse_task({"prompt": "Write laps.", "language": "c", "tests": tests, **fields})


@pytest.mark.parametrize("form", FORMS)
def test_both_files_are_judged(auto, form):
    result = auto.verify(FORMS[form], make_task(TESTS))
    assert result.status == "passed", (result.error, result.code)
    assert extract_code(result.code, "c").code == result.code


@pytest.mark.parametrize("tests", [MAIN, f'#include "laps.c"\n{MAIN}', [{"input": "", "output": "2"}]])
def test_they_are_one_program_for_tests_that_include_no_header(auto, tests):
    answer = FORMS["with an example"]
    assert auto.verify(answer, make_task(tests)).status == "passed"
    assert auto.verify(answer.replace("400", "300"), make_task(tests)).status in ("tests_failed", "wrong_answer")


def test_a_source_file_alone_gets_the_tasks_header(auto):
    task = make_task(TESTS, prompt=f"Implement this:\n{fence(HEADER)}", code_path="laps.c", files={"laps.h": HEADER})
    assert auto.verify(fence(SOURCE), task).status == "passed"


def test_a_solution_among_the_rows_files_is_not_tested(auto):
    task = make_task(f'#include "laps.h"\n{MAIN}', files={"laps.h": HEADER + SOURCE.partition("\n")[2]})
    assert auto.verify('#include "laps.h"\nint unused;\n', task).status == "compile_error"
