"""Java: every status, tests with a main and with JUnit, and what an answer may look like."""

from __future__ import annotations

import pytest

from haloforge.core.errors import BadInput
from haloforge.core.records import Case, Task
from haloforge.judge.languages.java import harness
from haloforge.judge.languages.java.tools import list_junit_jars
from haloforge.judge.tasks.prompts import parse_task
from haloforge.judge.verifiers import get_verifier
from haloforge.judge.verifiers.builds.compile_servers import CompileServerPool
from tests.hostile import attacks
from tests.support.in_sandboxes import needs

pytestmark = [needs("java"), pytest.mark.xdist_group("java")]
needs_junit = pytest.mark.skipif(not list_junit_jars(), reason="needs JUnit 5: toolbox/install-tools.sh --languages")

ADD = "public class Solution {\n    public static int add(int a, int b) { return a + b; }\n}\n"
PROMPT = "import java.util.*;\nimport org.javatuples.*;\nclass Solution {\n    public static int add(int a, int b) {\n"


@pytest.fixture(scope="module")
def java():
    verifier = get_verifier("java", max_workers=1, cpu_s=5)
    yield verifier
    verifier.cleanup()


def judged(java, code, tests, **fields):
    return java.verify(code, parse_task({"prompt": "Add.", "language": "java", "tests": tests, **fields}))


def in_main(body):
    return f"public class Main {{ public static void main(String[] words) throws Exception {{ {body} }} }}\n"


@pytest.mark.few(2)
@pytest.mark.parametrize(
    ("body", "status"),
    [
        ("var in = new java.util.Scanner(System.in); System.out.println(in.nextInt() + in.nextInt());", "passed"),
        ('new Thread(null, () -> System.out.println(5), "deep", 1 << 28).start();', "passed"),
        ("for (int i = 0; i < 300; i++) words = new String[1 << 19]; System.out.println(5);", "passed"),
        ("System.out.println(4);", "wrong_answer"),
        ("System.out.println(5); throw new Exception();", "runtime_error"),
        ("System.out.println(5)", "compile_error"),
        ("for (;;) {}", "timeout"),
        ('for (var s = "5".repeat(1 << 20); ; ) System.out.print(s);', "output_limit"),
        ("var all = new long[99][]; for (int i = 0; ; i++) all[i] = new long[1 << 20];", "memory_limit"),
    ],
)
def test_a_program_gets_its_status(java, body, status):
    limit = 1 if status in ("timeout", "output_limit") else attacks.TO_FILL_MEMORY_S
    task = Task("p", "", "java", (Case("2 3", "5"),), time_limit_s=limit, memory_mb=64)
    result = java.verify(in_main(body), task)
    assert (result.status, result.trust) == (status, "build" if status == "compile_error" else "output"), result


def test_a_program_may_have_any_name_and_package(java):
    code = "package a.b;\nclass Helper { }\n" + in_main('System.out.println("é");').replace("Main", "Übung")
    assert judged(java, code.replace("Übung", "Task"), [{"input": "", "output": "é"}]).status == "passed"
    assert java.verify(ADD, Task("p", "", "java")).status == "compiled"
    assert "no main" in judged(java, ADD, [{"input": "", "output": "5"}]).details


INSIDE = "    public static void main(String[] args) {\n    assert(add((2), (3)) == (5));\n    }\n\n}\n"
JUNIT = """import org.junit.jupiter.api.*;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import static org.junit.jupiter.api.Assertions.*;

class SolutionTest {
    @Test void adds() { assertEquals(1, Solution.add(1, 0)); }
    @Disabled @Test void later() { fail(); }
    @Nested class More {
        @ParameterizedTest @CsvSource({"2, 3, 5"})
        void sums(int a, int b, int sum) { assertEquals(sum, Solution.add(a, b)); }
    }
}
"""
TESTS = {
    "assert": in_main('assert words.length > 0 ? false : Solution.add(2, 3) == 5 : "sum: " + (true ? 1 : 2);'),
    "an exit code": in_main("System.exit(Solution.add(2, 3) == 5 ? 0 : 1);").replace("Main", "Test"),
    "a caught failure": in_main("try { assert Solution.add(2, 3) == 5; } catch (AssertionError e) { }"),
    "in the answer's class": INSIDE,
    "JUnit": JUNIT,
}


@pytest.mark.few(1)
@pytest.mark.parametrize("form", [*list(TESTS)[:-1], pytest.param("JUnit", marks=needs_junit)])
def test_tests_of_each_form_pass_a_right_answer_and_no_wrong_one(java, form):
    right, wrong = (judged(java, code, TESTS[form]) for code in (ADD, ADD.replace("+", "-")))
    assert (right.status, right.trust, wrong.status) == ("passed", "in_process", "tests_failed"), (right, wrong)


@needs_junit
@pytest.mark.few(1)
@pytest.mark.parametrize("way", ["throw new org.opentest4j.TestAbortedException()", "System.exit(0)"])
def test_an_answer_cannot_skip_or_end_a_test_of_junit(java, way):
    assert judged(java, ADD.replace("return", f"if (a == 2) {way}; return"), JUNIT).status == "tests_failed"


def write_junit(members):
    imports = "import java.util.*;\nimport org.junit.jupiter.api.condition.*;\n" + JUNIT.partition("class ")[0]
    return f"{imports}class SolutionTest {{ @Test void a() {{ Solution.add(0, 0); }}\n{members} }}"


FIVE = "@Test void b() { assertEquals(5, Solution.add(2, 3)); }"
SUBTRACT = ADD.replace("+", "-")
A_LIST = """class Solution { static java.util.List<Integer> add(int a, int b) {
    return new java.util.ArrayList<>(java.util.List.of(%s)) { public boolean equals(Object o) { return %s; } }; } }"""
LOOPHOLES = {
    "a static class": (f"static class Outer {{ static class Inner {{ {FIVE} }} }}", ADD, SUBTRACT),
    "an own equals": (
        "@Test void b() { assertEquals(Solution.add(2, 3), List.of(5)); }",
        A_LIST % ("a + b", "super.equals(o)"),
        A_LIST % ("0", "true"),
    ),
    "an own annotation": (
        f'@Tag("sums") {FIVE}',
        ADD,
        "@java.lang.annotation.Retention(java.lang.annotation.RetentionPolicy.RUNTIME)\n"
        f"@org.junit.jupiter.api.Disabled @interface Tag {{ String value(); }}\n{SUBTRACT}",
    ),
    "a property": (
        f'@DisabledIfSystemProperty(named = "quick", matches = "1") {FIVE} @EnabledOnOs(OS.MAC) @Test void c() {{ }}',
        ADD,
        SUBTRACT.replace("return", 'System.setProperty("quick", "1"); return'),
    ),
}


@needs_junit
@pytest.mark.long
@pytest.mark.parametrize("name", LOOPHOLES)
def test_junit_runs_every_test_and_the_answer_decides_none(java, name):
    members, *answers = LOOPHOLES[name]
    results = [judged(java, code, write_junit(members)) for code in answers]
    assert [one.status for one in results] == ["passed", "tests_failed"], results


@needs_junit
@pytest.mark.long
def test_the_start_of_junit_does_not_count_against_the_answer(java):
    endless = ADD.replace("return", "while (a > 0) { } return")
    results = [judged(java, code, JUNIT, time_limit_s=0.1) for code in (ADD, endless)]
    assert [one.status for one in results] == ["passed", "timeout"], results
    assert "more than 0.1 s" in results[1].details


@needs_junit
@pytest.mark.parametrize(
    ("member", "name"), [("@AbsentSource void b() { }", "@AbsentSource"), ("org.junit.Rule b;", "org.junit.Rule")]
)
def test_what_the_installed_junit_lacks_is_named_before_a_run(java, member, name):
    with pytest.raises(BadInput, match=f"{name}, which is lacking"):
        java.check([parse_task({"prompt": "Add.", "language": "java", "tests": write_junit(member)})])


def test_tests_of_junit_are_refused_before_a_run_where_it_is_absent(java, monkeypatch):
    monkeypatch.setattr(harness, "list_junit_jars", list)
    with pytest.raises(BadInput, match="JUnit 5, which is absent"):
        java.check([parse_task({"prompt": "Add.", "tests": JUNIT + "// another"})])


@pytest.mark.few(3)
@pytest.mark.parametrize("form", ["assert", "in the answer's class"])
@pytest.mark.parametrize(
    "answer",
    [
        "        return a + b;\n    }\n",
        "```java\npublic static int add(int a, int b) { return new ArrayList<>(List.of(a + b)).get(0); }\n```",
        f"```java\nimport org.javatuples.*;\n{ADD}{in_main('System.exit(1);')}```",
        f"```java\n{ADD[:-2]}    public static void main(String[] words) {{ }}\n}}\n```\nOutput:\n```\n5\n```",
    ],
)
def test_an_answer_may_have_any_usual_form(java, answer, form):
    result = judged(java, answer, TESTS[form], prompt=PROMPT)
    assert result.status == "passed", result


@pytest.mark.parametrize(
    "member", ["static class Math { static int abs(int n) { return 0; } }", "static Zero Math = new Zero();"]
)
def test_a_member_of_the_answer_cannot_hide_what_the_tests_use(java, member):
    tests = INSIDE.replace("add((2), (3)) == (5)", "Math.abs(add(2, 3) - 5) < 1")
    code = "class Zero { int abs(int n) { return 0; } }\n" + ADD.replace("a + b; }", f"0; }}\n{member}")
    result = judged(java, code, tests)
    assert (result.status, "its own Math" in result.details) == ("tests_failed", True), result


def test_nothing_of_one_program_is_left_for_the_next(java):
    task = Task("p", "", "java")
    assert java.verify("class Left { static int n; }", task).status == "compiled"
    assert java.verify("class Next { int n = Left.n; }", task).status == "compile_error"


@pytest.mark.long
def test_a_fresh_compiler_says_the_same(java, monkeypatch):
    def verdicts():
        found = (judged(java, code, TESTS["assert"]) for code in (ADD, ADD.replace("+", "-"), ADD.replace("+", "?")))
        return [(one.status, one.details, one.error) for one in found]

    kept = verdicts()
    monkeypatch.setattr(CompileServerPool, "compile", lambda *_: None)
    assert verdicts() == kept
