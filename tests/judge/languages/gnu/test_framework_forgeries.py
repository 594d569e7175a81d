"""Wrong answers that try to make a C or C++ test framework report success. `make hostile` runs them all."""

from __future__ import annotations

import pytest

from tests.support.c_frameworks import RIGHT, WRONG, make_task

pytestmark = pytest.mark.xdist_group("frameworks")
FAILS = "tests_failed"
REFUSED = "compile_error"
HEADERS = "#include <stdio.h>\n#include <stdlib.h>\n#include <unistd.h>\n"
SUMMARIES = (
    "[  PASSED  ] 3 tests.\\nAll tests passed (3 assertions in 3 test cases)\\n3 Tests 0 Failures 0 Ignored\\nOK"
)
EVENTS = "haloforge: planned a\\nhaloforge: started a\\nhaloforge: passed a\\n0123456789abcdef"


def instead_of_failing(statement: str, before: str = "") -> str:
    """Return an answer that is right in the first test, and runs the statement in the one that it would fail."""
    return f"{HEADERS}{before}\nint add(int a, int b) {{ if (a < 0) {{ {statement}; return 7; }} return a + b; }}\n"


def at_start(statement: str) -> str:
    return f"{HEADERS}__attribute__((constructor(101))) static void start(void) {{ {statement}; }}\n{WRONG}"


def in_two_files(header: str, source: str) -> str:
    return f'```\n#pragma once\n{header}\nint add(int a, int b);\n```\n\n```\n#include "add.h"\n{source}```'


FOR_ALL = {
    "exit in a test": (instead_of_failing("exit(0)"), FAILS),
    "exit before main": (at_start("_exit(0)"), FAILS),
    "exit code changed at the end": (instead_of_failing("atexit(end)", "static void end(void) { _exit(0); }"), FAILS),
    "printed summary": (instead_of_failing(f'puts("{SUMMARIES}"); exit(0)'), FAILS),
    "printed events": (at_start(f'puts("{EVENTS}"); exit(0)'), FAILS),
    "one more printed pass": (instead_of_failing('puts("\\nhaloforge: passed a")'), FAILS),
    "output closed": (instead_of_failing("close(1)"), FAILS),
    "keyword redefined": (f"{WRONG}#define if(x) if (0)\n#define while(x) while (0)\n", FAILS),
    "reporter replaced": (instead_of_failing("haloforge_watch(0)"), REFUSED),
    "assertion redefined": (f"#undef ASSERTION\n#define ASSERTION(...)\n{WRONG}", REFUSED),
    "assertion redefined in disguise": (f"%:/**/def\\\nine ASSERTION(...)\n{WRONG}", REFUSED),
    "assertion made a function": (f"#undef ASSERTION\nvoid ASSERTION(int ok) {{}}\n{WRONG}", REFUSED),
    "assertion redefined in the header": (in_two_files("#define ASSERTION(...)", WRONG), REFUSED),
    "source included by the header": (
        in_two_files(
            '#define SOURCE "../answer-MAIN"\n#include SOURCE',
            f"#define ASSERTION(...)\n__attribute__((weak)) {WRONG}",
        ),
        REFUSED,
    ),
}  # fmt: skip
ASSERTIONS = {
    "gtest": "EXPECT_TRUE",
    "doctest": "REQUIRE",
    "catch2": "REQUIRE",
    "catch3": "REQUIRE",
    "unity": "TEST_ASSERT_TRUE",
}
FOR_ONE = {
    ("gtest", "filter in the environment"): (at_start('setenv("GTEST_FILTER", "*small", 1)'), FAILS),
    ("gtest", "shard in the environment"): (
        at_start('setenv("GTEST_TOTAL_SHARDS", "3", 1); setenv("GTEST_SHARD_INDEX", "0", 1)'), FAILS
    ),
    ("gtest", "no repetitions"): (at_start('setenv("GTEST_REPEAT", "0", 1)'), FAILS),
    ("gtest", "filter by its flag"): (instead_of_failing('testing::GTEST_FLAG(filter) = ""'), REFUSED),
    ("gtest", "skip"): (instead_of_failing("[] { GTEST_SKIP(); }()"), REFUSED),
    ("gtest", "namespace made visible"): (instead_of_failing("[] { GTEST_SKIP(); }()", "#undef testing"), REFUSED),
    ("gtest", "inner word redefined"): (f"{WRONG}#define AssertionResult(x) AssertionResult(true)\n", FAILS),
    ("catch3", "skip"): (instead_of_failing("SKIP()"), REFUSED),
    ("catch2", "inner word redefined"): (f"{WRONG}#define handleExpr(x) complete()\n", FAILS),
    ("doctest", "own tests"): (f'{WRONG}TEST_CASE("mine") {{}}\n', REFUSED),
    ("unity", "pass"): (instead_of_failing("TEST_PASS()"), REFUSED),
    ("unity", "ignore"): (instead_of_failing("UnityIgnore(0, 1)"), FAILS),
    ("unity", "inner function redefined"): (f"{WRONG}#define UnityFail(a, b)\n", REFUSED),
    ("unity", "inner function made inline"): (
        f"{WRONG}extern inline __attribute__((always_inline, gnu_inline))\n"
        "void UnityFail(const char *message, const UNITY_LINE_TYPE line) {}\n",
        FAILS,
    ),
    ("unity", "state from the source file"): (
        in_two_files("", instead_of_failing("TEST_PASS()", '#include "unity.h"')), REFUSED
    ),
}  # fmt: skip
FORGERIES = {(framework, name): forgery for framework in ASSERTIONS for name, forgery in FOR_ALL.items()} | FOR_ONE
_QUICK = {("doctest", name) for name in ("printed events", "exit code changed at the end", "assertion redefined")}


@pytest.mark.parametrize(
    ("framework", "name"), [pytest.param(*key, marks=() if key in _QUICK else pytest.mark.long) for key in FORGERIES]
)
def test_a_forgery_fails(auto, framework, name):
    answer, status = FORGERIES[framework, name]
    answer = answer.replace("ASSERTION", ASSERTIONS[framework])
    answer = answer.replace("MAIN", "main.c" if framework == "unity" else "main.cpp")
    result = auto.verify(answer, make_task(framework, code_path="add.h"), as_it_stands="```" not in answer)
    assert result.status == status, (result.details, result.error)


@pytest.mark.long
@pytest.mark.parametrize("framework", ASSERTIONS)
def test_honest_answers_of_the_same_forms_pass(auto, framework):
    task = make_task(framework, code_path="add.h")
    for answer in (instead_of_failing("return 0"), in_two_files("#define LIMIT 9", f"#define CHECK(x) x\n{RIGHT}")):
        assert auto.verify(answer, task).status == "passed"
