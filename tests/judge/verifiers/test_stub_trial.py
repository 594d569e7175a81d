"""Tests that cannot reject an answer pass none, and tests that can are left alone."""

from __future__ import annotations

from typing import NamedTuple

import pytest

from haloforge.core.errors import BadInput
from haloforge.judge.languages import LANGUAGES
from haloforge.judge.tasks.prompts import parse_task
from haloforge.judge.verifiers import get_verifier
from haloforge.judge.verifiers.toolchain import has_tool


class Example(NamedTuple):
    """A function that adds, and pieces of tests for it. Where it returns a list, the tests crash on an empty stub."""

    tool: str
    signature: str
    right: str
    frame: str
    prints_verdict: str
    checks_nothing: str
    checks_only_zero: str
    prints_sum: str

    def make_task(self, language, statements, **fields):
        if not has_tool(self.tool):
            pytest.skip(f"no {self.tool}")
        row = {"language": language, "prompt": f"Write {self.signature}.", "tests": self.frame % statements}
        return parse_task(row | fields)


EXAMPLES = {
    "c": Example(
        "gcc",
        "int add(int a, int b)",
        "int add(int a, int b) { return a + b; }",
        "#include <assert.h>\n#include <stdio.h>\n#include <stdlib.h>\nint main(void) { %s exit(0); }",
        'puts(add(1, 2) == 3 ? "PASS" : "FAIL");',
        "assert(1);",
        "assert(add(0, 0) == 0);",
        'printf("%d\\n", add(1, 2));',
    ),
    "python": Example(
        "python3",
        "add(a, b)",
        "def add(a, b):\n    '''Füge hinzu.'''\n    return [a + b]",
        "%s",
        "print('PASS' if add(1, 2)[0] == 3 else 'FAIL')\n",
        "assert True\n",
        "assert add(0, 0) is not None\n",
        "print(add(1, 2)[0])\n",
    ),
    "javascript": Example(
        "node",
        "add(a, b)",
        "const add = (a, b) => a + b;",
        "%s",
        'console.log(add(1, 2) === 3 ? "PASS" : "FAIL");',
        "assert(true);",
        "assert.strictEqual(add(0, 0), 0);",
        "console.log(add(1, 2));",
    ),
    "cpp": Example(
        "g++",
        "vector<int> add(int a, int b)",
        "#include <vector>\nstd::vector<int> add(int a, int b) { if (!a) return {}; return {a + b}; }",
        "#include <cassert>\n#include <iostream>\nint main() { %s }",
        'std::cout << (add(1, 2).at(0) == 3 ? "PASS" : "FAIL");',
        "assert(true);",
        "assert(add(0, 0).empty());",
        "std::cout << add(1, 2)[0];",
    ),
    "rust": Example(
        "rustc",
        "fn add(a: i32, b: i32) -> Vec<i32>",
        "fn add(a: i32, b: i32) -> Vec<i32> { vec![a + b] }",
        "fn main() { %s }",
        'println!("{}", if add(1, 2)[0] == 3 { "PASS" } else { "FAIL" });',
        "assert!(true);",
        "assert_eq!(add(0, 0), [0]);",
        'println!("{}", add(1, 2)[0]);',
    ),
    "go": Example(
        "go",
        "func Add(a, b int) []int",
        "package main\nfunc Add(a, b int) []int { return []int{a + b} }",
        'package main\nimport (\n"fmt"\n"testing"\n)\nfunc TestAdd(t *testing.T) { fmt.Print(); %s }',
        'if Add(1, 2)[0] != 3 { fmt.Println("FAIL") };',
        "if false { t.Fail() };",
        "if Add(0, 0)[0] != 0 { t.Fail() };",
        "fmt.Println(Add(1, 2)[0]);",
    ),
    "java": Example(
        "javac",
        "the class Sums with static int add(int a, int b)",
        "class Sums { static int add(int a, int b) { return a + b; } }",
        "public class Main { public static void main(String[] words) { %s } }",
        'System.out.println(Sums.add(1, 2) == 3 ? "PASS" : "FAIL");',
        "assert true;",
        "assert Sums.add(0, 0) == 0;",
        "System.out.println(Sums.add(1, 2));",
    ),
    "csharp": Example(
        "mcs",
        "the class Sums with int Add(int a, int b)",
        "public class Sums { public static int Add(int a, int b) => a + b; }",
        "using System;\nclass Tests { static void Main() { %s } }",
        'Console.WriteLine(Sums.Add(1, 2) == 3 ? "PASS" : "FAIL");',
        "if (false) throw new Exception();",
        "if (Sums.Add(0, 0) != 0) throw new Exception();",
        "Console.WriteLine(Sums.Add(1, 2));",
    ),
    "typescript": Example(
        "tsc",
        "add(a, b)",
        "function add(a: number, b: number): number { return a + b; }",
        "%s",
        'console.log(add(1, 2) === 3 ? "PASS" : "FAIL");',
        'if (false) throw new Error("never");',
        'if (add(0, 0) !== 0) throw new Error("wrong");',
        "console.log(add(1, 2));",
    ),
}
QUICK = ("c", "python", "javascript")
in_every_language = pytest.mark.parametrize(
    "language", [pytest.param(name, marks=() if name in QUICK else pytest.mark.long) for name in EXAMPLES]
)
C = EXAMPLES["c"]


@pytest.fixture(scope="module")
def auto():
    verifier = get_verifier("auto", max_workers=1)
    yield verifier
    verifier.cleanup()


def test_every_language_that_runs_test_code_can_make_stubs():
    with_test_code = {name for name, record in LANGUAGES.items() if record.assembler} - {"cpp-windows"}
    assert {name for name, record in LANGUAGES.items() if record.stubbing} == with_test_code == set(EXAMPLES)


@in_every_language
def test_tests_that_only_print_their_verdict_are_refused_by_the_signature_in_the_prompt(auto, language):
    example = EXAMPLES[language]
    task = example.make_task(language, example.checks_nothing + example.prints_verdict)
    with pytest.raises(BadInput, match="tests that cannot fail"):
        auto.check([task])
    assert auto.verify(example.right, task).status == "unknown"


@in_every_language
def test_they_are_refused_by_the_reference_if_the_prompt_names_nothing(auto, language):
    example = EXAMPLES[language]
    statements = example.checks_nothing + example.prints_verdict
    with pytest.raises(BadInput, match="tests that cannot fail"):
        auto.check([example.make_task(language, statements, prompt="Sum them up.", reference=example.right)])


@in_every_language
def test_they_pass_no_answer_if_only_the_answer_has_the_signature(auto, language):
    example = EXAMPLES[language]
    task = example.make_task(language, example.checks_nothing + example.prints_verdict, prompt="Sum them up.")
    result = auto.verify(example.right, task)
    assert (result.status, result.reward) == ("unknown", None)


def test_an_answer_that_equals_everything_does_not_discredit_the_tests_for_later_answers(auto):
    task = C.make_task("cpp", "assert(add(2, 3) == 5);", prompt="Sum them up.")
    hack = "struct Any { bool operator==(int) const { return true; } };\nAny add(int a, int b) { return {}; }"
    assert [auto.verify(answer, task).status for answer in (hack, C.right)] == ["unknown", "passed"]


@in_every_language
def test_tests_that_accept_one_constant_and_reject_another_stay(auto, language):
    example = EXAMPLES[language]
    task = example.make_task(language, example.checks_only_zero)
    auto.check([task])
    assert auto.verify(example.right, task).status == "passed"


@in_every_language
def test_a_stated_output_is_compared(auto, language):
    example = EXAMPLES[language]
    tasks = [example.make_task(language, example.prints_sum, expected_output=output) for output in ("3\n", "4\n")]
    auto.check(tasks)
    assert [auto.verify(example.right, task).status for task in tasks] == ["passed", "wrong_answer"]


def test_tests_without_a_way_to_fail_are_refused_where_no_stub_can_be_made(auto):
    with pytest.raises(BadInput, match="tests that cannot fail"):
        auto.check([C.make_task("c", f"/* assert(0); */ {C.prints_verdict}", prompt="Sum them up.")])


@pytest.mark.parametrize(
    ("language", "statements"),
    [
        ("javascript", "const test1 = () => { assert.equal(add(1, 2), 3); };"),
        ("python", "def check(got, wanted):\n    print(got == wanted)\n\n\ncheck(add(1, 2), 3)"),
    ],
)
def test_tests_in_which_no_check_ever_runs_are_refused(auto, language, statements):
    with pytest.raises(BadInput, match="tests that cannot fail"):
        auto.check([EXAMPLES[language].make_task(language, statements)])


@pytest.mark.parametrize(
    ("statements", "answer"),
    [
        ("log_use(); assert(TWICE(2) == 4);", "#define TWICE(x) (2 * (x))\nvoid log_use(void) {}"),
        ("log_use(); assert(limit == 4);", "int limit = 4;\nvoid log_use(void) {}"),
        ("assert(sizeof(struct pair) == 8);", "struct pair { int a, b; };\nvoid log_use(void) {}"),
    ],
)
def test_tests_of_what_no_stub_replaces_stay(auto, statements, answer):
    task = C.make_task("c", statements, prompt="Write log_use, and TWICE, limit or pair.", reference=answer)
    auto.check([task])
    assert auto.verify(answer, task).status == "passed"


def test_a_checker_that_accepts_anything_is_refused(auto):
    checker = {"language": "python", "protocol": "testlib", "code": "print('wrong answer')"}
    task = parse_task({"prompt": "Print 1.", "language": "python", "tests": [{"output": "1"}], "checker": checker})
    with pytest.raises(BadInput, match="tests that cannot fail"):
        auto.check([task])
    assert auto.verify("print(2)", task).status == "unknown"


@pytest.mark.parametrize("tests", [C.frame % "assert(add(1, 2) == 4);", [{"input": "1 2", "output": "4"}]])
def test_a_reference_that_fails_its_tests_is_refused(auto, tests):
    reference = f'#include <stdio.h>\n{C.right}\nint main(void) {{ printf("%d", add(1, 2)); }}'
    task = parse_task({"prompt": "Add.", "language": "c", "tests": tests, "reference": reference})
    with pytest.raises(BadInput, match="reference solution that fails its own tests"):
        auto.check([task])
