"""doctest, the C++ framework."""

from haloforge.judge.languages.gnu.frameworks.record import Framework
from haloforge.judge.languages.record import KnownTool

_REPORTER = """
struct Listener : doctest::IReporter {
    Listener(const doctest::ContextOptions &) {}
    void test_run_start() override {
        for (const auto &test : doctest::detail::getRegisteredTests())
            if (!test.m_skip) report("planned", test.m_name);
    }
    void test_case_start(const doctest::TestCaseData &test) override {
        name = test.m_name;
        report("started", name);
    }
    void test_case_end(const doctest::CurrentTestCaseStats &stats) override {
#if DOCTEST_VERSION >= 20409  // which also knows whether a failure was expected
        report(stats.testCaseSuccess ? "passed" : "failed", name);
#else
        report(stats.failure_flags ? "failed" : "passed", name);
#endif
    }
    void report_query(const doctest::QueryData &) override {}
    void test_run_end(const doctest::TestRunStats &) override {}
    void test_case_reenter(const doctest::TestCaseData &) override {}
    void test_case_exception(const doctest::TestCaseException &) override {}
    void test_case_skipped(const doctest::TestCaseData &) override {}
    void subcase_start(const doctest::SubcaseSignature &) override {}
    void subcase_end() override {}
    void log_assert(const doctest::AssertData &) override {}
    void log_message(const doctest::MessageData &) override {}
    const char *name = "";
};
DOCTEST_REGISTER_LISTENER("haloforge", 1, Listener);

int haloforge_run(int argc, char **argv) { return doctest::Context(argc, argv).run(); }
"""
FRAMEWORKS = (
    Framework(
        name="doctest",
        header=r"(?:[\w./-]*/)?doctest\.h",
        system_header="doctest/doctest.h",
        package=KnownTool("doctest", "doctest-dev", "doctest-devel", files=("/usr/include/doctest/doctest.h",)),
        macros=r"DOCTEST_\w+|(?:REQUIRE|CHECK)(?:_(?:EQ|NE|[GL][TE]|FALSE\w*|UNARY\w*|THROWS\w*|NOTHROW\w*|MESSAGE))?"
        r"|TEST_(?:CASE|SUITE)\w*|SUBCASE|SCENARIO|(?:AND_)?(?:GIVEN|WHEN|THEN)|FAIL(?:_CHECK)?",
        private_names=("doctest",),
        implementation="#define DOCTEST_CONFIG_IMPLEMENT\n#define DOCTEST_CONFIG_NO_POSIX_SIGNALS",
        reporter=_REPORTER,
        settings=r"DOCTEST_CONFIG_\w+",
        files=("doctest.h",),
    ),
)
