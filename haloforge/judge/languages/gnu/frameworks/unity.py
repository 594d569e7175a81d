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


def _write_main(tests: str) -> str:
    runs = "".join(f"    RUN_TEST({name});\n" for name in _TEST_FUNCTION.findall(tests))
    return f"int main(void) {{\n    UNITY_BEGIN();\n{runs}    return UNITY_END();\n}}\n"


FRAMEWORKS = (
    Framework(
        name="Unity",
        header=r"(?:[\w./-]*/)?unity\.h",
        system_header="unity/unity.h",
        package=KnownTool("unity", page="https://github.com/ThrowTheSwitch/Unity (its folder src)"),
        macros=r"UNITY_\w+|TEST_(?:ASSERT|FAIL|PASS|IGNORE|ABORT|PROTECT)\w*|RUN_TEST",
        private_names=(*_STATE, *(f"UnityAssert{name}" for name in _ASSERTIONS)),
        implementation=_IMPLEMENTATION,
        reporter=_REPORTER,
        declarations=_DECLARATIONS,
        settings=r"UNITY_\w+",
        files=("unity.h", "unity_internals.h", "unity_config.h", "unity.c"),
        write_main=_write_main,
        works_in_c=True,
    ),
)
