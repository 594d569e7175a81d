"""Unity, the C framework of ThrowTheSwitch. Its source file lies beside its header."""

import re

from haloforge.judge.languages.gnu.frameworks.record import Framework
from haloforge.judge.languages.record import KnownTool

_IMPLEMENTATION = """
#define UnityDefaultTestRun run_one_test
#if __has_include("unity.c")
#include "unity.c"
#else
#include <unity/unity.c>
#endif
#undef UnityDefaultTestRun
"""
# RUN_TEST calls UnityDefaultTestRun. Unity has no listeners, so the reporter takes the place of that function.
_REPORTER = """
#ifdef __cplusplus
extern "C"
#endif
void UnityDefaultTestRun(UnityTestFunction test, const char *name, const int line) {
    UNITY_COUNTER_TYPE bad_before = Unity.TestFailures + Unity.TestIgnores;
    UNITY_COUNTER_TYPE tests_before = Unity.NumberOfTests;
    report("planned", name);
    report("started", name);
    run_one_test(test, name, line);
    int has_run = Unity.NumberOfTests == tests_before + 1;
    report(has_run && Unity.TestFailures + Unity.TestIgnores == bad_before ? "passed" : "failed", name);
}
__attribute__((weak)) void setUp(void) {}
__attribute__((weak)) void tearDown(void) {}
"""
# Exercism puts TEST_IGNORE() into every test but the first. All must run.
_DECLARATIONS = """
#undef TEST_IGNORE
#undef TEST_IGNORE_MESSAGE
#define TEST_IGNORE() ((void)0)
#define TEST_IGNORE_MESSAGE(message) ((void)0)
"""
# C has no namespaces, so each name is hidden by itself. An inline function could otherwise take an assertion's place.
_STATE = ("Unity", "UnityBegin", "UnityConcludeTest", "UnityDefaultTestRun", "UnityFail", "run_one_test")
_ASSERTIONS = (
    "Bits", "DoubleSpecial", "DoublesNotWithin", "DoublesWithin", "EqualDoubleArray", "EqualFloatArray",
    "EqualIntArray", "EqualMemory", "EqualNumber", "EqualString", "EqualStringArray", "EqualStringLen", "FloatSpecial",
    "FloatsNotWithin", "FloatsWithin", "GreaterOrLessDouble", "GreaterOrLessFloat", "GreaterOrLessOrEqualNumber",
    "NumbersArrayWithin", "NumbersWithin", "WithinDoubleArray", "WithinFloatArray",
)  # fmt: skip
_TEST_FUNCTION = re.compile(r"\bvoid\s+((?:test|spec|should)\w*)\s*\(\s*(?:void)?\s*\)\s*\{")
"""Matches the functions that Unity's own generator of runners takes for tests."""


def _add_main(tests: str, mask: str) -> str:
    """Run each test that the preprocessor keeps. Where one is kept, a macro is defined that says so."""
    functions = [*_TEST_FUNCTION.finditer(mask)]
    for function in reversed(functions):
        tests = f"{tests[: function.end()]}\n#define HALOFORGE_HAS_{function[1]}\n{tests[function.end() :]}"

    names = dict.fromkeys(function[1] for function in functions)
    runs = [f"#ifdef HALOFORGE_HAS_{name}\nRUN_TEST({name});\n#endif" for name in names]
    return "\n".join([tests, ";", "int main(void) {", "UNITY_BEGIN();", *runs, "return UNITY_END();", "}\n"])


FRAMEWORKS = (
    Framework(
        name="Unity",
        header=r"(?:[\w./-]*/)?unity(?:_fixture)?\.h",
        system_header="unity/unity.h",
        package=KnownTool("unity", page="https://github.com/ThrowTheSwitch/Unity (its folder src)"),
        macros=r"UNITY_\w+|TEST_(?:ASSERT|FAIL|PASS|IGNORE|ABORT|PROTECT)\w*|RUN_TEST",
        private_names=(*_STATE, *(f"UnityAssert{name}" for name in _ASSERTIONS)),
        implementation=_IMPLEMENTATION,
        reporter=_REPORTER,
        declarations=_DECLARATIONS,
        settings=r"UNITY_\w+",
        files=("unity.h", "unity_internals.h", "unity_config.h", "unity.c"),
        add_main=_add_main,
        works_in_c=True,
        unsupported=(("unity_fixture.h", "include unity.h, and write each TEST as a function test_…(void)"),),
    ),
)
