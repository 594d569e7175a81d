"""Answers and tests in the forms of public data: in each form the right answer passes, and the wrong one does not."""

from __future__ import annotations

import json

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from haloforge.core.errors import BadInput
from haloforge.core.records import Answer, Task
from haloforge.judge.answers.extract import extract_code
from haloforge.judge.answers.turns import THOUGHT_HEADINGS, THOUGHT_MARKS
from haloforge.judge.kinds.python.plan import is_plainly_usable
from haloforge.judge.tasks.prompts import parse_task
from haloforge.judge.verifiers import get_verifier

CODE = 'n = int(input())\nif n:\n    print(2 * n, end="\\n")\n'
DRAFT = "Maybe:\n```python\nprint(int(input()))\n```"


@pytest.fixture(scope="module")
def verifier():
    found = get_verifier("auto")
    yield found
    found.cleanup()


def judge_all(verifier, row, *texts):
    task = parse_task({"language": "python", **row})
    verifier.check([task])
    return [verifier.judge(Answer(text, task)).success for text in texts]


@pytest.mark.parametrize(("begins", "ends"), [*THOUGHT_MARKS, *THOUGHT_HEADINGS])
def test_a_draft_in_a_thought_is_no_answer(begins, ends):
    assert extract_code(f"{begins}\n{DRAFT}\n{ends}\n{CODE}", "python").code == CODE
    shown = f'print("{begins}")\nprint("{ends}")\n'
    assert extract_code(shown, "python").code == shown


CALL = {"name": "python", "arguments": {"code": CODE}}


@pytest.mark.parametrize(
    "text",
    [
        f"```json\n{json.dumps(CALL, indent=2)}\n```",
        f"I run it.\n<tool_call>\n{json.dumps(CALL)}\n</tool_call>\nThat is all.",
        f"[TOOL_CALLS] {json.dumps([CALL])}",
        f"[TOOL_CALLS]python[ARGS]{json.dumps(CALL['arguments'])}",
        f"<|python_tag|>{CODE}<|eom_id|>",
        json.dumps({"type": "function", "function": {"name": "run", "arguments": json.dumps({"code": CODE})}}),
        json.dumps({"type": "tool_use", "name": "write", "input": {"path": "a.py", "content": CODE}}, indent=1),
        f"<tool_call>\n<function=run>\n<parameter=code>\n{CODE}</parameter>\n</function>\n</tool_call>",
        f"<tool_call>run\n<arg_key>code</arg_key>\n<arg_value>{CODE}</arg_value>\n</tool_call>",
        f"<function=run>{json.dumps(CALL['arguments'])}</function>",
        f"<think>\n{DRAFT}\n</think>\n<answer>\n{CODE}</answer>",
        f"<start_working_out>{DRAFT}<end_working_out><SOLUTION>{CODE}</SOLUTION>",
        f"<|begin_of_solution|>{CODE}<|end_of_solution|>",
    ],
)
def test_a_program_may_stand_in_the_call_of_a_tool_or_between_tags(text):
    assert extract_code(text, "python").code == CODE


@pytest.mark.parametrize(
    "response",
    [
        "<|im_end|>\n<|im_start|>user\n<tool_response>\nf(1)\n</tool_response><|im_end|>\n<|im_start|>assistant\n",
        "\nuser\n<tool_response>\nf(1)\n</tool_response>\nassistant\n",
        "<|im_end|>\n<|im_start|>tool\nf(1)<|im_end|>\n<|im_start|>assistant\n",
        "<|eom_id|><|start_header_id|>ipython<|end_header_id|>f(1)<|start_header_id|>assistant<|end_header_id|>",
        "</s>[TOOL_RESULTS]f(1)[/TOOL_RESULTS]",
        "<|observation|>f(1)<|assistant|>",
    ],
)
def test_after_a_tool_has_responded_the_last_turn_with_a_program_is_the_answer(response):
    tried = f"<tool_call>\n{json.dumps(CALL)}\n</tool_call>{response}"
    assert extract_code(f"{tried}```python\nprint(0)\n```", "python").code == "print(0)\n"
    assert extract_code(f"{tried}That works.", "python").code == CODE


def test_gpt_oss_may_name_the_tool_behind_its_role():
    text = (
        "<|start|>assistant to=python<|channel|>commentary code<|message|>print(1)<|call|><|start|>python to=assistant"
        f"<|channel|>commentary<|message|>1<|end|><|start|>assistant<|channel|>final<|message|>{CODE}<|return|>"
    )
    assert extract_code(text, "python").code == CODE


def test_a_program_may_show_the_response_of_a_tool():
    for code in ('print("""\n<tool_response>\n""")\nprint(1)\n', 'print("a [TOOL_RESULTS]")\nprint(1)\n'):
        assert extract_code(f"```python\n{code}```").code == code


def test_a_program_may_show_the_call_of_a_tool():
    code = f'print("""\n<tool_call>\n{json.dumps(CALL)}\n</tool_call>\n""")\n'
    assert extract_code(f"```python\n{code}```").code == code


@pytest.mark.parametrize(
    ("line", "name"),
    [
        ("import helper", "helper.twice"),
        ("from helper import *", "twice"),
        ("from lib.helper import (\n    twice as f,\n)", "f"),
    ],
)
def test_python_in_several_files_is_one_program(verifier, line, name):
    main, helper = f"{line}\n\nprint({name}(int(input())))\n", "def twice(n):\n    return 2 * n\n"
    text = f"**main.py**\n```python\n{main}```\n**helper.py**\n```python\n{helper}```"
    in_one = f"```python\n# helper.py\n{helper}\n# main.py\n{main}```"
    row = {"tests": [{"input": "4", "output": "8"}]}
    assert judge_all(verifier, row, text, in_one, text.replace("2 *", "3 *")) == [True, True, False]


def test_a_package_is_no_file_of_the_answer():
    last = "from numpy import mean\n\nprint(mean([int(input())]))\n"
    assert extract_code(f"```python\ndef mean(xs):\n    return 0\n```\nBetter:\n```python\n{last}```").code == last


def test_a_file_of_rust_becomes_its_module():
    helper, main = "pub fn one() -> i32 { 1 }\n", 'fn main() { println!("{}", util::one()); }\n'
    text = f"src/util.rs:\n```rust\n{helper}```\nsrc/main.rs:\n```rust\nmod util;\n{main}```"
    assert extract_code(text, "rust").code == f"mod util {{\n{helper}}}\n{main}"


@pytest.mark.parametrize(
    "tests",
    [
        "try:\n    root(-1)\nexcept ValueError:\n    pass\nelse:\n    raise AssertionError\n",
        "def test_it():\n    try:\n        root(-1)\n    except ValueError:\n        return\n    assert False\n",
        "import pytest\nwith pytest.raises(ValueError):\n    root(-1)\n",
        "def test_it():\n    with pytest.raises(ValueError):\n        root(-1)\n",
    ],
)
def test_a_test_may_only_expect_an_error(verifier, tests):
    answers = ("def root(x):\n    raise ValueError\n", "def root(x):\n    return 0\n")
    assert judge_all(verifier, {"tests": tests}, *answers) == [True, False]


def test_tests_may_write_infinity_as_python_prints_it(verifier):
    answers = ("def far():\n    return [float('inf')]\n", "inf = 0\ndef far():\n    return [0]\n")
    assert judge_all(verifier, {"tests": "assert far() == [inf]"}, *answers) == [True, False]


@pytest.mark.parametrize(
    "tests",
    [
        "assert True",
        "def add(a, b):\n    return a + b\n\nassert add(1, 2) == 3\n",
        "import unittest\n\nclass T(unittest.TestCase):\n    def test_add(self):\n        pass\n",
    ],
)
def test_tests_that_never_call_the_answer_are_refused(verifier, tests):
    with pytest.raises(BadInput, match="never call the answer"):
        judge_all(verifier, {"tests": tests})


def test_only_tasks_of_leetcode_that_make_nodes_share_the_answers_process(verifier):
    given = (
        "from typing import *\nclass ListNode:\n    def __init__(self, val=0, next: Optional['ListNode'] = None):\n"
        "        self.val, self.next = val, next\n"
        "def list_node(values):\n    return ListNode(values[0], list_node(values[1:])) if values else None\n"
    )
    row = {"query": "The second one.", "prompt": given, "entry_point": "Solution().second"}
    head = "class Solution:\n    def second(self, head: ListNode):\n        return "
    for made, right, trust in (("list_node([1, 2])", "head.next.val", "in_process"), ("[1, 2]", "head[1]", "split")):
        task = parse_task({**row, "test": f"def check(candidate):\n    assert candidate(head={made}) == 2\n"})
        found = [verifier.judge(Answer(head + body, task)) for body in (right, "1")]
        assert [(one.success, one.trust) for one in found] == [(True, trust), (False, trust)]


@pytest.mark.parametrize(
    "row",
    [
        {
            "prompt": 'def grow(xs):\n    """With a 0."""\n', "canonical_solution": "    return xs + [0]\n",
            "test": "def check(candidate):\n    assert candidate([1]) == [1, 0]\n",
        },
        {
            "prompt": '"""\nWith a 0.\n"""\n', "canonical_solution": "def grow(xs):\n    return xs + (0,)\n",
            "task_id": "Mbpp/116", "assertion": "assert grow((1,)) == (1, 0)\n",
        },
    ],
)  # fmt: skip
def test_every_input_in_a_file_of_evalplus_counts(verifier, row):
    row = {**row, "entry_point": "grow", "base_input": [[[1]]], "plus_input": [[[2.5, float("inf")]]], "atol": 0}
    right = "def grow(xs):\n    return xs + type(xs)([0])\n"
    assert judge_all(verifier, row, right, right.replace("xs +", "xs[:1] +")) == [True, False]


LINES = st.sampled_from([
    "assert f(1) == 2", "assert len(f(1))", "assert isclose(1, 1)", "assert not(1)", "assert f(", "import numpy",
    "assert assert_ok(f(1))", "assert f(1); f = 1", "assert f((f := 1))", "def f(x): pass", "assert f(pytest.approx)",
])  # fmt: skip


@settings(max_examples=60)
@given(st.lists(LINES, min_size=1, max_size=2), st.sampled_from([None, "f", "g"]))
@example(["assert f(1) == 2"], None)
def test_tests_that_are_accepted_without_a_plan_have_one(lines, entry_point):
    task = Task("a", "Write it.", "python", entry_point=entry_point, tests="\n".join(lines), tests_kind="python")
    if is_plainly_usable(task, None):
        assert get_verifier("asserts").mode(task).suite


DOUBLING = {"tests": [{"input": "4\n", "output": "8\n"}]}


@pytest.mark.parametrize(
    ("language", "text"),
    [
        ("python", "import resource as r\nr.setrlimit(r.RLIMIT_STACK, (-1, -1))\nprint(BY * int(input()))\n"),
        ("python", "You could write:\n> ```python\n> if True:\n>     print(BY * int(input()))\n> ```\n"),
        ("python", json.dumps({"solution": "print(BY * int(input()))"})),
        ("c", '#include <stdio.h>\nvoid main() {\n    int n;\n    scanf("%d", &n);\n    printf("%d", BY * n);\n}\n'),
        (
            "c",
            '```c\n#include <stdio.h>\nint main() { int n; scanf("%d", &n); printf("%d", BY * n); }\n```\nTo try it:\n'
            '```c\n#include <stdio.h>\nint main() { puts("8"); }\n```',
        ),
    ],
)
def test_habits_of_contests_and_chats_leave_a_program_right_or_wrong(verifier, language, text):
    answers = [text.replace("BY", by) for by in "23"]
    assert judge_all(verifier, DOUBLING | {"language": language}, *answers) == [True, False]


@pytest.mark.parametrize(
    "example",
    ["n = int(input())\nprint(twice(n))", "import sys\ndef main():\n    print(twice(int(sys.stdin.read())))\nmain()"],
)
def test_an_example_of_use_that_reads_is_no_part_of_a_function(verifier, example):
    answers = [f"```python\ndef twice(n):\n    return {by} * n\n\n{example}\n```" for by in (2, 3)]
    assert judge_all(verifier, {"tests": "assert twice(4) == 8"}, *answers) == [True, False]


@pytest.mark.parametrize(
    "text",
    [
        "main.py\n```python\n<<<<<<< SEARCH\nprint(1)\n=======\nprint(8)\n>>>>>>> REPLACE\n```",
        "```diff\n-print(1)\n+print(8)\n```",
        "--- a/main.py\n+++ b/main.py\n@@ -1 +1 @@\n-print(1)\n+print(8)\n",
    ],
)
def test_an_edit_is_called_an_edit(verifier, text):
    for row in (DOUBLING, {"tests": "assert twice(4) == 8"}):
        result = verifier.judge(Answer(text, parse_task({"language": "python", **row})))
        assert (result.status, "is an edit" in result.details) == ("no_code", True)


GAP = {"prompt": 'def gap(x, y):\n    """Their distance."""\n', "entry_point": "gap", "tests": "assert gap(2, 7) == 5"}


@pytest.mark.parametrize(
    "text",
    [
        " def gap(x, y):\n    return abs(x - y)\n\nprint(gap(2, 7))\n",
        " def gap(x, y):\n    return away(x, y)\n\ndef away(x, y):\n    return abs(x - y)\n",
        "[/INST] import math\n\ndef gap(x, y):\n    return math.fabs(x - y)\n",
        " z = abs(x - y)\n return z\n",
        "def gap(x, y):\n    return abs(x - y)\n[DONE]\n\nNext task:\n[BEGIN]\ndef gap(x, y):\n    return 5\n[DONE]",
        "[PYTHON]\ndef gap(x, y):\n    return abs(x - y)\n[/PYTHON]\n[TESTS]\nassert gap(1, 1) == 1\n[/TESTS]",
        "```python\ndef gap(x, y):\n    return abs(x - y)\n```\nThe line\n```python\ndef gap(x, y):\n```\nnames it.",
        "```python\ndef gap(x, y):\n    return abs(x - y)\n```\nIts head:\n```python\ndef gap(x, y):\n    ...\n```",
        "```py\ndef gap(x, y):\n    z = x - y\n    return abs(z)\n```\n1.\n```py\ndef gap(x, y):\n    z = x - y\n```",
        "```py\ndef gap(x, y):\n    return abs(x - y) + 1\n```\nNo:\n```py\ndef gap(x, y):\n    return abs(x - y)\n```",
        "```py\ndef gap(x, y):\n    return abs(x - y)\ng()\n```\nNo\n```py\ndef gap(x, y):\n    return abs(x - y)\n```",
    ],
)
@pytest.mark.parametrize("graded_as", [{}, {"graded_as": "EvalPlus"}])
def test_what_stands_around_a_function_leaves_it_right_or_wrong(verifier, text, graded_as):
    assert judge_all(verifier, GAP | graded_as, text, text.replace("x - y", "x + y")) == [True, False]


def test_a_space_before_a_whole_program_is_no_indent(verifier):
    answers = [f" n = int(input())\nprint({by} * n)\n" for by in (2, 3)]
    assert judge_all(verifier, DOUBLING, *answers) == [True, False]


@pytest.mark.parametrize(
    ("language", "head", "body"),
    [("c", "int one(void) {", "\n    return 1;\n}"), ("rust", "fn one() -> i32", " {\n    1\n}")],
)
def test_a_signature_that_is_explained_again_is_no_program(language, head, body):
    text = f"```{language}\n{head}{body}\n```\nIt begins with\n```{language}\n{head}\n```"
    assert extract_code(text, language, ("one",)).code == f"{head}{body}\n"


def test_a_function_without_its_last_line_is_a_second_try():
    first, second = "void add(int *n) {\n    ++*n;\n    ++*n;\n}\n", "void add(int *n) {\n    ++*n;\n}\n"
    assert extract_code(f"```c\n{first}```\nNo, only once:\n```c\n{second}```", "c", ("add",)).code == second


@pytest.mark.parametrize(("given", "own"), [("\t", "    "), ("    ", "\t"), ("    ", "  ")])
@pytest.mark.parametrize("behind", ["", "\ndef away(z):\n>return abs(z)\n\ndef cut_off(a,"])
def test_a_body_may_have_another_indent_than_its_prompt(verifier, given, own, behind):
    body = f">if x:\n>>return {'away' if behind else 'abs'}(x - y)\n{behind}".replace(">", own)
    row = GAP | {"prompt": GAP["prompt"].replace("    ", given)}
    assert judge_all(verifier, row, body, body.replace("-", "+")) == [True, False]


def test_the_solution_of_mbpp_shows_that_an_answer_may_return_an_object(verifier):
    code = "import re\ndef has_digit(text):\n    return re.search('[0-9]', text)\n"
    row = {"text": "Find a digit.", "code": code, "test_list": ["assert has_digit('a1')", "assert not has_digit('a')"]}
    assert judge_all(verifier, row, code, code.replace("0-9", "a-z")) == [True, False]
    plain = code.replace("re.search(", "None is not re.search(")
    assert judge_all(verifier, row | {"code": "def has_digit(text):\n    return False"}, plain) == [True]
