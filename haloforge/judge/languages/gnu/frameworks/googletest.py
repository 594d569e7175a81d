"""GoogleTest, with or without its library of mocks."""

from dataclasses import replace

from haloforge.judge.languages.gnu.frameworks.record import Framework
from haloforge.judge.languages.record import KnownTool

_REPORTER = """
struct Listener : testing::EmptyTestEventListener {
    void OnTestIterationStart(const testing::UnitTest &all, int) override {
        // The count ignores filters, which an answer could set through the environment.
        for (int i = 0; i < all.total_test_suite_count(); i++)
            for (int j = 0; j < all.GetTestSuite(i)->total_test_count(); j++) {
                std::string name = spell(*all.GetTestSuite(i)->GetTestInfo(j));
                if (!is_disabled(name)) report("planned", name.c_str());
            }
    }
    void OnTestStart(const testing::TestInfo &test) override { report("started", spell(test).c_str()); }
    void OnTestEnd(const testing::TestInfo &test) override {
        report(test.result()->Passed() ? "passed" : "failed", spell(test).c_str());
    }
    static std::string spell(const testing::TestInfo &test) {
        return std::string(test.test_suite_name()) + "." + test.name();
    }
    static bool is_disabled(const std::string &name) {
        return ("." + name).find(".DISABLED_") != name.npos || name.find("/DISABLED_") != name.npos;
    }
};
static bool is_listening = (testing::UnitTest::GetInstance()->listeners().Append(new Listener), true);

int haloforge_run(int argc, char **argv) {
    testing::INITIALISE(&argc, argv);
    return RUN_ALL_TESTS();
}
"""
# Releases until 1.11 can be fused into one header and one source file, which then lie together.
_SOURCES = """
#if __has_include("gtest/gtest-all.cc")
#include "gtest/gtest-all.cc"
#else
#include "src/gtest-all.cc"
#endif
"""
_GOOGLETEST = Framework(
    name="GoogleTest",
    header=r"gtest/gtest\.h",
    system_header="gtest/gtest.h",
    package=KnownTool("googletest", "libgtest-dev", "gtest-devel", files=("/usr/include/gtest/gtest.h",)),
    macros=r"(?:GTEST|GMOCK|EXPECT|ASSERT|MOCK|INSTANTIATE|TYPED)_\w+|TEST(?:_[FP])?|FAIL|SUCCEED|ADD_FAILURE\w*",
    private_names=("testing", "RUN_ALL_TESTS"),
    reporter=_REPORTER.replace("INITIALISE", "InitGoogleTest"),
    files=("gtest/gtest.h", "gtest/gtest*", "gtest/internal/*.h", "gtest/internal/custom/*.h", "src/gtest*"),
    sources=_SOURCES,
    libraries=("-lgtest",),
    link_flags=("-pthread",),
)
_GOOGLEMOCK = replace(
    _GOOGLETEST,
    header=r"gmock/gmock[\w-]*\.h",
    system_header="gmock/gmock.h",
    package=KnownTool("googlemock", "libgmock-dev", "gmock-devel", files=("/usr/include/gmock/gmock.h",)),
    implementation='#include "gmock/gmock.h"',
    reporter=_REPORTER.replace("INITIALISE", "InitGoogleMock"),
    files=(*(pattern.replace("gtest", "gmock") for pattern in _GOOGLETEST.files), *_GOOGLETEST.files),
    sources=f'{_SOURCES}#include "src/gmock-all.cc"\n',
    libraries=("-lgmock", "-lgtest"),
)
FRAMEWORKS = (_GOOGLEMOCK, _GOOGLETEST)
