"""Harnesses store one right answer in many forms. It passes in each, and a wrong one passes in none."""

from __future__ import annotations

import random
import re
from collections.abc import Iterator
from dataclasses import replace

import pytest

from haloforge.core.records import Answer, Task
from haloforge.judge.answers.assemble import assemble_program
from haloforge.judge.answers.lexing import find_closing_bracket, mask_literals
from haloforge.judge.tasks.prompts import parse_task
from haloforge.judge.verifiers import get_verifier
from tests.support.in_sandboxes import needs
from tests.support.public_sets import read_public_set

pytestmark = pytest.mark.xdist_group("stored forms")

JAVA_TESTS = "    public static void main(String[] a) { assert twice(2) == 4; }\n}\n"
CSHARP_TESTS = "    static void Main() { if (twice(2) != 4) throw new Exception(); }\n}\n"
TASKS = {
    "c": (
        "#include <stdlib.h>\n/* Doubles. */\nlong twice(long n)", "return 2 * labs(n);",
        "int main() { assert(twice(2) == 4); }",
    ),
    "cpp": (
        "#include <vector>\nusing namespace std;\nint twice(int n)", "return vector<int>(2 * n).size();",
        "int main() { assert(twice(2) == 4); }",
    ),
    "javascript": ("const TWO = 2;\n// Doubles.\nfunction twice(n)", "return TWO * n;", "assert(twice(2) === 4);"),
    "typescript": ("// Doubles.\nfunction twice(n: number): number", "return 2 * n;", "assert(twice(2) === 4);"),
    "rust": (
        "use std::cmp::max;\nfn twice(n: i32) -> i32", "max(0, n) + n", "fn main() { assert_eq!(twice(2), 4); }",
    ),
    "go": (
        "package main\n\n// Doubles.\nfunc twice(n int) int", "return 2 * n",
        "func TestTwice(t *testing.T) {\n\tif twice(2) != 4 {\n\t\tt.Fail()\n\t}\n}\n",
    ),
    "java": ("import java.util.*;\nclass Problem {\n    static int twice(int n)", "return 2 * n;", JAVA_TESTS),
    "csharp": ("using System;\nclass Problem {\n    static int twice(int n)", "return 2 * Math.Abs(n);", CSHARP_TESTS),
}  # fmt: skip
"""Language → a prompt that ends in a signature, a right body, and tests."""


@pytest.fixture(scope="module")
def verifier():
    verifier = get_verifier("auto", max_workers=1, cpu_s=10)
    yield verifier
    verifier.cleanup()


def list_forms(task: Task, body: str, rest: str) -> Iterator[tuple[str, Answer]]:
    """Yield the forms of an answer, each with its name.

    Args:
        task: its prompt ends in the function's opening brace.
        body: what stands between the function's braces.
        rest: what follows the closing one.
    """
    signature = task.text.rstrip().removesuffix("{").rstrip()
    whole = f"{task.text}{body}\n}}{rest}"
    cut = task.text + body

    yield "body", Answer(f"{body}\n}}{rest}", task)
    yield "prompt and body", Answer(whole, task)
    yield "prompt and body in a reply", Answer(f"Here it is:\n```{task.language}\n{whole}\n```\nDone.", task)
    yield "body with both braces", Answer(f"{{\n{body}\n}}{rest}", replace(task, text=signature))
    yield "prompt and body behind a signature", Answer(whole, replace(task, text=signature))
    if not rest.strip("}\n "):  # a harness that cuts at the function's end loses any helpers behind it
        yield "open body", Answer(body, task)
        yield "prompt and open body", Answer(cut, task)
        yield "open body behind a signature", Answer(f" {{\n{body}", replace(task, text=signature))
    if not rest.strip():
        closing = replace(task, tests=f"}}\n{task.tests}")
        yield "open body that the tests close", Answer(body, closing)
        yield "closed body that the tests would close", Answer(f"{body}\n}}", closing)
        yield "prompt and open body that the tests close", Answer(cut, closing)


def group_by_program(forms: Iterator[tuple[str, Answer]]) -> dict[str, Answer]:
    """Keep one form of those that become the same program, but for white space. They would get the same verdict."""
    distinct = {}
    for name, answer in forms:
        files = assemble_program(answer.text, answer.task, as_it_stands=answer.as_it_stands).files
        distinct.setdefault("".join("".join(files.values()).split()), (name, answer))
    return dict(distinct.values())


@pytest.mark.parametrize("language", [pytest.param(name, marks=needs(name)) for name in TASKS])
@pytest.mark.few(3)
def test_a_function_gets_the_same_verdict_in_each_form(verifier, language):
    prompt, right, tests = TASKS[language]
    task = parse_task({"prompt": f"{prompt} {{\n", "language": language, "tests": tests})
    closing = replace(task, tests=f"}}\n{tests}")
    signature = prompt.rpartition("\n")[2]

    for body, passes in ((right, True), (re.sub(r"\bn\b", "1", right), False)):
        function = f"{signature} {{\n    {body}\n}}"
        forms = [
            *list_forms(task, f"    {body}", ""),
            ("braces behind a brace", Answer(f"{{\n    {body}\n}}", task)),
            ("function behind a signature", Answer(function, replace(task, text=prompt))),
            ("function behind a prototype", Answer(function, replace(task, text=f"{prompt};"))),
            ("body behind a prototype", Answer(f"```\n{{\n    {body}\n}}\n```", replace(task, text=f"{prompt};"))),
        ]
        if language != "go":  # its tests bring no imports to a program that is judged as it stands
            forms.append(("open program", Answer(f"{task.text}    {body}", closing, as_it_stands=True)))
        for name, answer in group_by_program(iter(forms)).items():
            verdict = verifier.judge(answer)
            assert verdict.status == ("passed" if passes else "tests_failed"), (name, verdict.error)


@pytest.mark.parametrize(
    ("language", "signature", "body", "rest", "tests"),
    [
        pytest.param(
            "javascript", "function area({w, h}, more = {})", "return w * h;", "", "assert(area({w: 2, h: 3}) === 6);",
            marks=needs("javascript"),
        ),
        pytest.param(
            "javascript", "class Maths {\n  static twice(n)", "return 2 * n;", "\n}", "assert(Maths.twice(2) === 4);",
            marks=needs("javascript"),
        ),
        pytest.param(
            "rust", "fn first<T>(a: T) -> T\nwhere\n    T: Copy,", "a", "", "fn main() { assert_eq!(first(1), 1); }",
            marks=needs("rust"),
        ),
    ],
    ids=["braces in parameters", "method", "where clause"],
)  # fmt: skip
def test_a_body_passes_behind_a_less_plain_signature(verifier, language, signature, body, rest, tests):
    task = parse_task({"prompt": f"{signature} {{\n", "language": language, "tests": tests})
    for name, answer in group_by_program(list_forms(task, f"    {body}", rest)).items():
        verdict = verifier.judge(answer)
        assert verdict.status == "passed", (name, verdict.error)


def split_reference(row: dict) -> tuple[Task, str, str] | None:
    """Return a public row's task, the body of its right function, and what follows that."""
    signature = row["prompt"].rstrip().rpartition("\n")[2].strip()
    before, found, after = row["code"].partition(signature)
    if row["verdict"] != "pass" or not found or not signature.endswith("{"):
        return None
    end = find_closing_bracket("{" + mask_literals(after, row["language"]), 0, len(after) + 1) - 1
    task = replace(parse_task(row), text=f"{before}{signature}\n")
    return task, after[:end].strip("\n").rstrip(), after[end + 1 :]


@pytest.mark.long
@pytest.mark.parametrize(
    "name",
    [
        *(pytest.param(f"humanevalx_{name}", marks=needs(name)) for name in ("cpp", "go", "java", "javascript")),
        pytest.param("humanevalpack_rust", marks=needs("rust")),
        pytest.param("multiple_gpt_csharp", marks=needs("csharp")),
    ],
)
def test_public_references_pass_in_each_form(verifier, name):
    """Every reference is assembled in each form. Those whose forms differ are run, and a sample of the others."""
    references = [reference for reference in map(split_reference, read_public_set(name)) if reference]
    assert len(references) > 30
    sample = random.Random(0).sample(range(len(references)), 3)

    failed = []
    for number, reference in enumerate(references):
        forms = group_by_program(list_forms(*reference))
        if len(forms) > 1 or number in sample:
            passed = {form: verifier.judge(answer).success for form, answer in forms.items()}
            if len(set(passed.values())) > 1 or (number in sample and not any(passed.values())):
                failed.append((reference[0].id, passed))
    assert failed == []


@pytest.mark.long
def test_public_references_in_python_pass_in_each_form(verifier):
    failed = []
    for row in read_public_set("humaneval"):
        body = row["code"].removeprefix(row["prompt"])
        function = row["code"][row["code"].rindex(f"def {row['entry_point']}(") :]
        task = parse_task(row)
        texts = (body, row["code"], function, f"Here:\n```python\n{row['code']}```", f"```\n{body}```")
        for form, answer in group_by_program((text[:20], Answer(text, task)) for text in texts).items():
            if not verifier.judge(answer).success:
                failed.append((row["id"], form))
    assert failed == []


SKELETON = '''class Tally:
    """
    Counts.
    """

    def __init__(self):
        self.seen = 0

    def reset(self):
        """Start anew."""

    def add(self):
        """Count one."""
'''
TALLY = "class Tally:\n    def __init__(self):\n        self.seen = 0\n\n    def add(self):\n        self.seen += 1\n"


@pytest.mark.parametrize(
    ("prompt", "answer", "tests", "passes"),
    [
        (SKELETON, TALLY, "t = Tally()\nt.add()\nassert t.seen == 1", True),
        (SKELETON, TALLY, "assert Tally().reset() is None", False),
        ("from math import *\ndef f(n):\n", "def f(n):\n    return pow(n, 2, 7)", "assert f(3) == 2", True),
        ("from math import *\ndef f(n):\n", "def f(n):\n    return isqrt(n)", "assert f(9) == 3", True),
    ],
)
def test_the_prompt_neither_breaks_nor_finishes_a_whole_answer_in_python(verifier, prompt, answer, tests, passes):
    task = parse_task({"prompt": prompt, "tests": tests, "language": "python"})
    assert verifier.verify(f"```python\n{answer}\n```", task).success == passes


@pytest.mark.parametrize(
    ("prompt", "continuation"),
    [
        ("def f(n):\n    total = 0\n    for x in range(n):\n", "        total += x\n    return total\n"),
        ("def g(n):\n", "    return sum(range(n))\n\ndef f(n):\n    return g(n)\n"),
    ],
)
def test_a_continuation_in_python_may_begin_anywhere_in_a_function(verifier, prompt, continuation):
    task = parse_task({"prompt": prompt, "tests": "assert f(4) == 6", "language": "python"})
    assert verifier.verify(continuation, task).success


@needs("cpp")
def test_a_whole_program_that_the_prompts_lines_would_break_is_judged_as_it_stands(verifier):
    prompt = "#include <algorithm>\nusing namespace std;\nint next_id() {\n"
    task = parse_task({"prompt": prompt, "language": "cpp", "tests": "int main() { assert(next_id() == 1); }"})
    answer = "#include <cstdio>\nint count = START;\nint next_id() { return ++count; }"
    statuses = [verifier.verify(answer.replace("START", start), task).status for start in ("0", "1", "")]
    assert statuses == ["passed", "tests_failed", "compile_error"]


@pytest.mark.parametrize(
    ("language", "prompt"),
    [
        ("c", "Write a function int twice(int n)"),
        ("c", "Double it. For example:\n```c\ntwice(2);\n```"),
        ("javascript", "Write a function twice(n)"),
        ("java", "Implement `static int twice(int n)`"),
    ],
)
def test_a_sentence_or_a_call_is_no_signature(language, prompt):
    task = parse_task({"prompt": prompt, "language": language, "tests": TASKS[language][2]})
    assert "twice" not in assemble_program("{ return 2 * n; }", task).code
