"""What a row asks for is done, or the row is refused: none of its fields is cancelled or passed over in silence."""

from __future__ import annotations

import pytest

from haloforge.core.errors import BadInput
from haloforge.judge.importers.answer_files import parse_answer
from haloforge.judge.tasks.prompts import parse_task, read_prompts
from haloforge.judge.tasks.writing import format_prompt_row
from haloforge.judge.verifiers import get_verifier
from tests.support.in_sandboxes import needs

pytestmark = pytest.mark.xdist_group("row requests")

C_ADD = "static int add(int a, int b) { UNUSED return a + b; }"
C_TESTS = "int main(void) { assert(add(1, 2) == 3); return 0; }"
RUST_ADD = "fn add(a: i32, b: i32) -> i32 { UNUSED a + b }"
DISTANCE = {
    "prompt": 'def distance(a, b):\n    """How far apart they are."""\n',
    "entry_point": "distance",
    "test": "def check(candidate):\n    assert candidate(5, 2) == 3\n",
}


@pytest.fixture(scope="module")
def auto():
    verifier = get_verifier("auto", max_workers=1, cpu_s=10)
    yield verifier
    verifier.cleanup()


def with_flags(language, cflags, code, unused, tests):
    return pytest.param(language, cflags, code, unused, tests, marks=needs(language))


@pytest.mark.long
@pytest.mark.parametrize(
    ("language", "cflags", "code", "unused", "tests"),
    [
        with_flags("c", "-Wall -Werror", "int main(void) { UNUSED return 0; }", "int x;", [{"output": ""}]),
        with_flags("c", "-Wall -Wextra -pedantic -Werror", C_ADD, "int x;", C_TESTS),
        with_flags("cpp", "-Werror=unused-variable", C_ADD, "int x;", C_TESTS),
        with_flags(
            "rust", "-D unused-variables", RUST_ADD, "let x = 1;", "fn main() { assert_eq!(add(1, 2), 3); }",
        ),
        with_flags(
            "rust", "-D warnings", RUST_ADD, "let x = 1;", "#[test]\nfn adds() { assert_eq!(add(1, 2), 3); }",
        ),
        with_flags(
            "java", "-Xlint:all -Werror", "class A { static int add(int a, int b) { UNUSED return a + b; } }",
            "java.util.List x;", "class Main { public static void main(String[] a) { assert A.add(1, 2) == 3; } }",
        ),
        with_flags(
            "csharp", "-warnaserror", "class A { public static int Add(int a, int b) { UNUSED return a + b; } }",
            "int x;", "class T { static void Main() { if (A.Add(1, 2) != 3) throw new System.Exception(); } }",
        ),
    ],
)  # fmt: skip
def test_a_warning_fails_the_answer_where_the_flags_say_so(auto, language, cflags, code, unused, tests):
    row = {"prompt": "Write it.", "language": language, "tests": tests}
    strict = parse_task(row | {"cflags": cflags})
    auto.check([strict])

    clean = auto.verify(code.replace("UNUSED", ""), strict)
    assert clean.status == "passed", clean.error
    assert auto.verify(code.replace("UNUSED", unused), strict).status == "compile_error"
    assert auto.verify(code.replace("UNUSED", unused), parse_task(row)).status == "passed"


@pytest.mark.parametrize(
    ("language", "tests"),
    [
        ("python", "assert f() == 1"),
        ("javascript", "console.assert(f() === 1);"),
        ("go", "func TestF(t *testing.T) { f() }"),
    ],
)
def test_flags_that_no_compiler_would_get_are_refused(auto, language, tests):
    with pytest.raises(BadInput, match="cflags"):
        auto.check([parse_task({"prompt": "Write f.", "language": language, "tests": tests, "cflags": "-N"})])


@pytest.mark.parametrize("field", ["test_case_list", "test_list", "more_asserts", "plus_tests", "fail_to_pass_tests"])
def test_a_further_list_of_asserts_is_run(auto, field):
    task = parse_task(DISTANCE | {field: ["assert distance(2, 5) == 3"]})
    assert parse_task(format_prompt_row(task)) == task
    assert [auto.verify(f"    return {body}", task).success for body in ("abs(a - b)", "a - b")] == [True, False]


def test_the_tests_of_a_row_are_run_beside_its_test_list():
    task = parse_task({"prompt": "Write f.", "tests": "assert f(1)", "test_list": ["assert f(2)"]})
    assert sorted(task.tests.split("\n")) == ["assert f(1)", "assert f(2)"]


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("test_case_list", ["assert candidate(2, 5) == 3"]),
        ("plus_test", "def check(f):\n    assert f(2, 5) == 3"),
        ("more_cases", [{"input": "2 5", "output": "3"}]),
        ("more_tests", [["2 5", "3"]]),
        ("edges", ["assert distance(2, 5) == 3"]),
    ],
)
def test_further_tests_that_cannot_be_run_are_refused_by_name(field, value):
    with pytest.raises(BadInput, match=f"'{field}', which no answer would be tried on"):
        parse_task(DISTANCE | {field: value})


def test_a_field_that_is_only_about_tests_is_kept():
    about = {"num_tests": 3, "test_names": ["test_a"], "test_output": "assert failed", "example_test": "assert f()"}
    assert parse_task(DISTANCE | about).metadata == about


@pytest.mark.parametrize("field", ["response", "model_output", "generations", "output"])
def test_a_solution_is_judged_beside_a_reply_only_if_it_was_taken_from_it(field):
    row = {"tests": "assert half(8) == 4", "solution": "def half(n):\n    return n // 2"}
    with pytest.raises(BadInput, match=f'"solution" and "{field}"'):
        parse_answer(row | {field: "```python\ndef half(n):\n    return n - 2\n```"})
    with pytest.raises(BadInput, match=f'"solution" and "{field}"'):
        parse_answer(row | {field: f"{row['solution']}0"})
    assert parse_answer(row | {field: f"```python\n{row['solution']}\n```"}).field == "solution"


def test_the_last_message_of_an_assistant_is_a_reply_too():
    def make_row(reply):
        messages = [{"role": "user", "content": "Write half."}, {"role": "assistant", "content": reply}]
        return {"prompt": "Write half.", "tests": "assert half(8) == 4", "solution": right, "messages": messages}

    right = "def half(n):\n    return n // 2"
    with pytest.raises(BadInput, match='"solution" and "messages"'):
        parse_answer(make_row("def half(n):\n    return n - 2"))
    assert parse_answer(make_row(right)).field == "solution"


def test_an_expected_answer_beside_a_solution_is_no_reply():
    assert parse_answer({"prompt": "Where?", "answer": "(1, 2)", "solution": "It is at (2, 1)."}).field == "solution"


@pytest.mark.parametrize(
    ("fields", "language"),
    [
        ({"task_id": "C/7", "prompt": "int f(void)", "test": "int main() { assert(f()); }"}, "c"),
        ({"prompt": "#include <assert.h>\nint f(void)", "test": "int main() { assert(f()); }"}, "c"),
        ({"prompt": "#include <vector>\nint f()", "test": "int main() { assert(f()); }"}, "cpp"),
        ({"task_id": "TypeScript/1", "prompt": "function f(): boolean", "test": "console.assert(f());"}, "typescript"),
        ({"task_id": "Own/1", "prompt": "def f():\n", "test": "assert f()"}, "python"),
    ],
)
def test_a_row_with_the_fields_of_humaneval_has_the_language_of_its_code(fields, language):
    assert parse_task({"entry_point": "f", **fields}).language == language


def test_nan_in_a_csv_file_is_a_missing_value(tmp_path):
    path = tmp_path / "tasks.csv"
    path.write_text(
        "prompt,tests,time_limit_s,memory_mb,in_process\na,assert f(),NaN,nan,NaN\nb,assert f(),1.5,64.0,true\n"
    )
    limits = [(task.time_limit_s, task.memory_mb, task.in_process) for task in read_prompts(path)]
    assert limits == [(None, None, False), (1.5, 64, True)]


@pytest.mark.long
def test_the_first_broken_reference_is_named_before_the_others_have_run(auto, caplog):
    rows = [
        {"id": f"t{n}", "prompt": "Write f.", "tests": f"assert f() == {n}", "reference": f"def f(): return {n or -1}"}
        for n in range(25)
    ]
    with pytest.raises(BadInput, match="t0"):
        auto.check([parse_task(row) for row in rows])
    assert "prompt 't0': its reference fails its own tests" in caplog.text
    assert "checking the other 24 rows" in caplog.text
