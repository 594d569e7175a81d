"""Catch2: version 2 in its one header, and version 3 as a library or in its two amalgamated files."""

from dataclasses import replace

from haloforge.judge.languages.gnu.frameworks.record import Framework
from haloforge.judge.languages.record import KnownTool

_REPORTER = """
struct Listener : Base {
    using Base::Base;
    void testRunStarting(const Catch::TestRunInfo &) override {
        for (const auto &test : Catch::getRegistryHub().getTestCaseRegistry().getAllTests())
            if (!test.getTestCaseInfo().isHidden()) report("planned", test.getTestCaseInfo().name.c_str());
    }
    void testCaseStarting(const Catch::TestCaseInfo &test) override {
        name = test.name;
        report("started", name.c_str());
    }
    void testCaseEnded(const Catch::TestCaseStats &stats) override {
        const Catch::Counts &tests = stats.totals.testCases;
        report(tests.passed + tests.failedButOk > 0 ? "passed" : "failed", name.c_str());
    }
    std::string name;
};
CATCH_REGISTER_LISTENER(Listener)

int haloforge_run(int argc, char **argv) { return Catch::Session().run(argc, argv); }
"""
# Version 2 declares its Session only beside its implementation. This one serves the usual main functions.
_SESSION = """
struct haloforge_session {
    int applyCommandLine(int, const char *const *) { return 0; }
    int run(int = 0, const char *const * = 0) {
        char program[] = "program", *argv[] = {program, 0};
        return haloforge_run(1, argv);
    }
};
namespace Catch { typedef haloforge_session Session; }
"""
_VERSION_2 = Framework(
    name="Catch2 2",
    header=r"(?:[\w./-]*/)?catch\.hpp",
    system_header="catch2/catch.hpp",
    package=KnownTool("catch2", "catch2", "catch2-devel", files=("/usr/include/catch2",)),
    macros=r"(?:INTERNAL_)?CATCH_\w+|(?:STATIC_)?(?:REQUIRE|CHECK)(?:_(?:FALSE|THROWS\w*|NOTHROW|THAT|NOFAIL))?"
    r"|(?:TEMPLATE_\w*)?TEST_CASE\w*|(?:DYNAMIC_)?SECTION|SCENARIO|(?:AND_)?(?:GIVEN|WHEN|THEN)|FAIL(?:_CHECK)?|GENERATE",
    private_names=("Catch",),
    # The signal handlers of older releases do not compile with glibc 2.34. The verdict names the signal anyway.
    implementation="#define CATCH_CONFIG_RUNNER\n#define CATCH_CONFIG_NO_POSIX_SIGNALS",
    reporter=f"typedef Catch::TestEventListenerBase Base;{_REPORTER}",
    declarations=_SESSION,
    settings=r"CATCH_CONFIG_\w+",
    files=("catch.hpp",),
)
_VERSION_3 = replace(
    _VERSION_2,
    name="Catch2 3",
    header=r"catch2/(?:\w+/)?catch_\w+\.hpp",
    system_header="catch2/catch_test_macros.hpp",
    package=KnownTool("catch2-3", "libcatch2-dev", "catch-devel"),
    implementation="#include <catch2/catch_all.hpp>",
    reporter=f"typedef Catch::EventListenerBase Base;{_REPORTER}",
    declarations="",
    files=(),
    libraries=("-lCatch2",),
)
_AMALGAMATED = replace(
    _VERSION_3,
    header=r"(?:[\w./-]*/)?catch_amalgamated\.hpp",
    system_header="catch_amalgamated.hpp",
    package=KnownTool("catch2-amalgamated", page="https://github.com/catchorg/Catch2/releases"),
    implementation='#define CATCH_AMALGAMATED_CUSTOM_MAIN\n#include "catch_amalgamated.cpp"',
    files=("catch_amalgamated.hpp", "catch_amalgamated.cpp"),
    libraries=(),
)
FRAMEWORKS = (_VERSION_2, _AMALGAMATED, _VERSION_3)
