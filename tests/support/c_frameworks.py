"""The same three tests of `add` in each C and C++ framework. Only the second one has a negative number."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from haloforge.core.records import Task
from haloforge.judge.tasks.prompts import parse_task

DATA = Path(os.environ.get("HALOFORGE_TEST_DATA", ""))
RIGHT = "int add(int a, int b) { return a + b; }\n"
WRONG = "int add(int a, int b) { return a < 0 ? 7 : a + b; }\n"
CHECKS = {"small": "add(2, 3) == 5", "negative": "add(-2, 2) == 0", "large": "add(200, 300) == 500"}

_CATCH_TEST = 'TEST_CASE("NAME") { REQUIRE(CHECK); }'
_CATCH_MAIN = "int main(int argc, char **argv) { return Catch::Session().run(argc, argv); }"
_UNITY_MAIN = "int main(void) { UNITY_BEGIN(); " + "".join(f"RUN_TEST(test_{name}); " for name in CHECKS)
FORMS = {
    "gtest": (
        "#include <gtest/gtest.h>",
        "TEST(Add, NAME) { EXPECT_TRUE(CHECK); }",
        "int main(int argc, char **argv) { testing::InitGoogleTest(&argc, argv); return RUN_ALL_TESTS(); }",
    ),
    "gmock": (
        '#include "gmock/gmock.h"\n#include "gtest/gtest.h"',
        "TEST(Add, NAME) { EXPECT_THAT(CHECK, testing::IsTrue()); }",
        "int main(int argc, char **argv) { testing::InitGoogleMock(&argc, argv); exit(RUN_ALL_TESTS()); }",
    ),
    "doctest": (
        '#define DOCTEST_CONFIG_IMPLEMENT_WITH_MAIN\n#include "doctest.h"',
        _CATCH_TEST,
        "int main(int argc, char **argv) { doctest::Context context(argc, argv); return context.run(); }",
    ),
    "catch2": ('#define CATCH_CONFIG_MAIN\n#include "catch.hpp"', _CATCH_TEST, _CATCH_MAIN),
    "catch3": ('#include "catch_amalgamated.hpp"', _CATCH_TEST, _CATCH_MAIN),
    "unity": (
        '#include "unity.h"',
        "void test_NAME(void) { TEST_IGNORE(); TEST_ASSERT_TRUE(CHECK); }",
        _UNITY_MAIN + "return UNITY_END(); }",
    ),
}
"""Framework → its includes, one test, and a main."""
_SYSTEM_HEADERS = {"gtest": "gtest/gtest.h", "gmock": "gmock/gmock.h", "doctest": "doctest/doctest.h"}
_COPIES = {
    "catch2": "exercism/cpp/exercises/practice/leap/test/catch.hpp",
    "catch3": "sources/catchorg/Catch2/extras/catch_amalgamated.*",
    "unity": "exercism/c/exercises/practice/leap/test-framework/*",
}
"""Debian 12 lacks two of these, and the third changes its version there. So the tasks bring them along."""


def make_task(framework: str, has_main: bool = False, more_tests: str = "", **fields) -> Task:
    """Return the task, or skip the test if this machine lacks the framework."""
    files = {file.name: file.read_text() for file in DATA.glob(_COPIES[framework])} if framework in _COPIES else {}
    if framework in _COPIES and not files:
        pytest.skip(f"{framework} is not in HALOFORGE_TEST_DATA: make test-data")
    if not files and not Path("/usr/include", _SYSTEM_HEADERS[framework]).exists():
        pytest.skip(f"needs {framework}: toolbox/install-tools.sh --languages")

    includes, test, main = FORMS[framework]
    tests = [test.replace("NAME", name).replace("CHECK", check) for name, check in CHECKS.items()]
    code = "\n".join([includes, *tests, more_tests, main if has_main else ""])
    return parse_task({"prompt": "Write add.", "tests": code, "files": files, **fields})
