"""GoogleTest, Catch2, doctest and Unity give a verdict on each test, and are compiled once."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from haloforge.core.errors import BadInput
from haloforge.judge.languages.gnu.framework_code import find_framework, remove_framework
from haloforge.judge.languages.gnu.precompiled import PrecompiledHeaders
from haloforge.judge.tasks.prompts import parse_task
from haloforge.judge.verifiers import get_verifier
from haloforge.judge.verifiers.toolchain import has_tool
from tests.support.c_frameworks import FORMS, RIGHT, WRONG, make_task

pytestmark = pytest.mark.xdist_group("frameworks")
GOOGLETEST_SOURCES = Path("/usr/src/googletest")
_QUICK = {("doctest", False), ("gtest", True)}


@pytest.mark.few(1)
@pytest.mark.parametrize(
    ("framework", "has_main"),
    [
        pytest.param(framework, has_main, marks=() if (framework, has_main) in _QUICK else pytest.mark.long)
        for framework in FORMS
        for has_main in (False, True)
    ],
)
def test_single_tests_are_counted_and_the_first_failure_is_named(auto, framework, has_main):
    task = make_task(framework, has_main)
    auto.check([task])
    right = auto.verify(f"```c\n{RIGHT}int main(void) {{ return 1; }}\n```", task)
    assert (right.status, right.passed, right.total, right.trust) == ("passed", 3, 3, "in_process"), right.error

    wrong = auto.verify(WRONG, task)
    assert (wrong.status, wrong.passed, wrong.total) == ("tests_failed", 2, 3)
    assert wrong.details.endswith("negative")
    assert ("FAIL" if framework == "unity" else "add(-2, 2)") in wrong.error


def test_a_crash_names_its_test(auto):
    result = auto.verify("int add(int a, int b) { return a < 0 ? *(volatile int *)0 : a + b; }", make_task("doctest"))
    assert (result.status, result.details) == ("tests_failed", "killed by SIGSEGV; first failure: negative")


@pytest.mark.long
@pytest.mark.parametrize(
    ("framework", "more_tests", "total"),
    [
        ("gtest", "TEST(Add, DISABLED_later) { FAIL(); }", 3),
        (
            "gtest",
            "struct P : testing::TestWithParam<int> {};\nTEST_P(P, zero) { ASSERT_GT(add(GetParam(), 0), 0); }\n"
            "INSTANTIATE_TEST_SUITE_P(All, P, testing::Values(1, 2));",
            5,
        ),
        ("gtest", 'TEST(Add, dies) { EXPECT_DEATH(abort(), ""); }', 4),
        ("catch2", 'TEST_CASE("later", "[.]") { FAIL(); }\nTEST_CASE("s") { SECTION("a") {} SECTION("b") {} }', 4),
        (
            "doctest",
            'TEST_CASE("later" * doctest::skip()) { FAIL(""); }\nTEST_CASE("s") { SUBCASE("a") {} SUBCASE("b") {} }',
            4,
        ),
        ("doctest", '#ifdef EXERCISM_RUN_ALL_TESTS\nTEST_CASE("more") {}\n#endif', 4),
    ],
)
def test_the_count_is_the_frameworks_own(auto, framework, more_tests, total):
    result = auto.verify(RIGHT, make_task(framework, more_tests=more_tests))
    assert (result.status, result.total) == ("passed", total), (result.details, result.error)


@pytest.mark.long
@pytest.mark.skipif(not GOOGLETEST_SOURCES.is_dir(), reason="needs gtest: toolbox/install-tools.sh --languages")
@pytest.mark.parametrize("framework", ["gtest", "gmock"])
def test_googletest_may_come_with_the_task(auto, framework):
    paths = [path for part in ("include", "src") for path in GOOGLETEST_SOURCES.glob(f"*/{part}/**/*.*")]
    files = {f"vendor/{path.relative_to(GOOGLETEST_SOURCES)}": path.read_text() for path in paths}
    # The installed copy lacks this function.
    files["vendor/googletest/include/gtest/gtest.h"] += "int own_copy();\n"
    files["vendor/googletest/src/gtest.cc"] += "int own_copy() { return 1; }\n"
    task = replace(make_task(framework, more_tests="TEST(Copy, own) { ASSERT_TRUE(own_copy()); }"), files=files)

    auto.check([task])
    results = [auto.verify(answer, task) for answer in (RIGHT, WRONG) * 3]  # the later ones have a precompiled header
    assert [(result.status, result.passed) for result in results] == [("passed", 4), ("tests_failed", 3)] * 3


def test_of_two_frameworks_in_an_if_the_tasks_own_is_taken():
    tests = '#ifdef SYSTEM\n#include <catch2/catch.hpp>\n#else\n#include "test/catch_amalgamated.hpp"\n#endif\n'
    framework = find_framework(tests)
    assert (framework.name, "include" in remove_framework(tests, framework)) == ("Catch2 3", False)


@pytest.mark.long
def test_a_framework_is_compiled_once_for_all_verifiers_and_tasks(auto, monkeypatch):
    auto.check([make_task("doctest")])
    monkeypatch.setattr(PrecompiledHeaders, "_compile", None)
    get_verifier("gcc").check([make_task("doctest", has_main=True)])


@pytest.mark.long
@pytest.mark.skipif(not has_tool("clang++"), reason="needs clang: toolbox/install-tools.sh --languages")
def test_clang_runs_a_framework_too_with_and_without_its_precompiled_header():
    task = make_task("doctest", language="cpp")
    clang = get_verifier("clang", max_workers=1)
    assert [clang.verify(answer, task).passed for answer in (RIGHT, WRONG) * 3] == [3, 2] * 3


@pytest.mark.parametrize(
    ("row", "words"),
    [
        ({"tests": '#include "unity.h"\nvoid test_a(void) {}', "cflags": "-nostdinc"}, "need Unity.*ThrowTheSwitch"),
        ({"tests": "#include <gtest/gtest.h>", "cflags": "-nostdinc"}, "need GoogleTest.*libgtest-dev"),
        ({"tests": '#include "doctest.h"', "files": {"doctest.h": "#error too old"}}, "doctest.*too old"),
        ({"tests": '#include "doctest.h"', "language": "c"}, "doctest is for C\\+\\+"),
    ],
)
def test_a_framework_that_cannot_be_used_is_named_before_the_run(auto, row, words):
    task = parse_task({"prompt": "Write add.", **row})
    with pytest.raises(BadInput, match=f"(?s){words}"):
        auto.check([task])
    assert auto.verify(RIGHT, task).status == "unknown"


@pytest.mark.long
def test_the_rows_warnings_count_for_the_answer(auto):
    task = replace(make_task("doctest"), cflags="-Wall -Werror")
    assert auto.verify(RIGHT.replace("return", "int unused; return"), task).status == "compile_error"


@pytest.mark.long
def test_unity_runs_only_the_tests_that_the_preprocessor_keeps(auto):
    failing = "void test_%s(void) { TEST_ASSERT_EQUAL_INT(1, add(1, 1)); }"
    passing = "void test_on(void) { TEST_ASSERT_EQUAL_INT(2, add(1, 1)); }"
    task = make_task("unity", more_tests=f"#if 0\n{failing % 'off'}\n{failing % 'on'}\n#else\n{passing}\n#endif")
    result = auto.verify(RIGHT, task)
    assert (result.status, result.total) == ("passed", 4), result.error


@pytest.mark.long
def test_unitys_fixtures_are_refused_before_the_run(auto):
    task = make_task("unity", more_tests='#include "unity_fixture.h"\nTEST_GROUP(sums);')
    with pytest.raises(BadInput, match=r"unity_fixture\.h is not supported"):
        auto.check([task])
