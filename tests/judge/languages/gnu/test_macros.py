"""Tests see the macros that their task asks for, and no macro that could change what they mean."""

from __future__ import annotations

import pytest

from haloforge.judge.tasks.prompts import parse_task

PROMPT = (
    "Write floor_of(room), which returns NO_FLOOR for a low room, and never INT_MAX. Define the macro twice(x) too."
)
TESTS = """#include <assert.h>
#include <limits.h>
int main(void) {
    int room = 7;
    assert(floor_of(room) == NO_FLOOR && floor_of(312) == 3 && twice(4) == 8 && floor_of(100) != INT_MAX);
    return 0;
}
"""
TWICE = "#define twice(x) (2 * (x))\n"
NO_FLOOR = "#define NO_FLOOR (-1)\n"
FUNCTION = "int floor_of(int room) { return room < 100 ? -1 : room / 100; }\n"


def judge(verifier, answer, prompt=PROMPT, tests=TESTS):
    return verifier.verify(answer, parse_task({"prompt": prompt, "language": "c", "tests": tests})).status


@pytest.mark.parametrize(
    ("macros", "status"),
    [
        (NO_FLOOR, "passed"),
        ("#define ONE 1 /* a helper */\n#ifndef NO_FLOOR\n#define NO_FLOOR \\\n -ONE\n#endif\n", "passed"),
        (f"{NO_FLOOR}#define room 500\n#define INT_MAX 1\n", "passed"),
        ("#define NO_FLOOR 0\n", "tests_failed"),
    ],
)
def test_a_macro_that_the_task_asks_for_is_tested_and_others_are_not_seen(auto, macros, status):
    assert judge(auto, FUNCTION + TWICE + macros) == status


@pytest.mark.parametrize(
    "macros",
    [
        "#define NO_FLOOR 0 || 1 || 0",
        "#define NO_FLOOR 0) , (1",
        "#define NO_FLOOR ({ return 0; 1; })",
        "#define NO_FLOOR ({ re##turn 0; 1; })",
        "#define OR ||\n#define NO_FLOOR 0 OR 1 OR 0",
        f"{NO_FLOOR}#undef NO_FLOOR\n%:/**/define NO_FLOOR 0 || 1 || 0",
    ],
)
def test_a_macro_that_reaches_into_the_test_is_hidden(auto, macros):
    assert judge(auto, f"int floor_of(int room) {{ return 5; }}\n{TWICE}{macros}\n") == "compile_error"


def test_the_macros_of_the_prompts_code_reach_the_tests(auto):
    prompt = "#define number long long\n#define ROWS 3\n\nnumber count_cells(number columns) {\n"
    tests = "#include <assert.h>\nint main(void) { number cells = count_cells(2); assert(cells == 2 * ROWS); }"
    assert judge(auto, "    return ROWS * columns;\n}\n", prompt, tests) == "passed"
