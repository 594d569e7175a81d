"""Whole programs in Python, judged on what they print: by `execution`, and by `auto`."""

from __future__ import annotations

import json
import sys

import pytest

from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.records import Case, Checker, Task
from haloforge.judge.sandbox import Limits, Outcome
from haloforge.judge.tasks.prompts import parse_task
from haloforge.judge.verifiers import ExecutionVerifier, MultiLanguageVerifier, check_ready
from haloforge.judge.verifiers.base import classify_ending

CASES = (Case("4\n", "8\n"), Case("-5", "-10"))


def task(*cases, **fields):
    return Task("p", "text", cases=tuple(cases or CASES), **{"language": "python", "memory_mb": 256, **fields})


@pytest.fixture(scope="module")
def execution():
    return ExecutionVerifier(max_workers=1, cpu_s=1.0)


@pytest.fixture(scope="module")
def auto():
    return MultiLanguageVerifier(max_workers=1)


DEEP = """
import sys, threading
from functools import lru_cache
sys.setrecursionlimit(10**6)
threading.stack_size(2**27)

@lru_cache(None)
def double(n):
    return 2 + double(n - 1) if n else 0

def main():
    assert double(50_000) == 100_000
    print(2 * int(input()))

thread = threading.Thread(target=main)
thread.start()
thread.join()
"""
WAYS = {
    "input": "print(2 * int(input()))",
    "a main guard": "import sys\n\ndef main():\n    print(2 * int(sys.stdin.read()))\n\n"
    "if __name__ == '__main__':\n    main()\n",
    "open(0)": "print(2 * int(open(0).read()))",
    "bytes": "import sys\nsys.stdout.buffer.write(b'%d' % (2 * int(sys.stdin.buffer.readline())))",
    "lines": "import sys\nfor line in sys.stdin:\n    print(2 * int(line))",
    "a file left open": "out = open(1, 'w')\nout.write(str(2 * int(input())))",
    "sys.exit": "import sys\nprint(2 * int(input()))\nsys.exit(0)",
    "exit": "print(2 * int(input()))\nexit()",
    "os._exit": "import os\nprint(2 * int(input()), flush=True)\nos._exit(0)",
    "a deep recursion": "import sys\nsys.setrecursionlimit(10**6)\ndef f(n):\n    return 2 + f(n - 1) if n else 0\n"
    "assert f(100_000) == 200_000\nprint(2 * int(input()))",
    "a tight recursion limit": "import sys\nsys.setrecursionlimit(10)\ndef f(n):\n    return f(n - 1) if n else 2\n"
    "factor = f(6)\nsys.setrecursionlimit(2**31 - 1)\nprint(factor * int(input()))",
    "a deep recursion in a thread": DEEP,
    "a pool of processes": "from multiprocessing import Pool\ndef double(n):\n    return 2 * n\n"
    "if __name__ == '__main__':\n    with Pool(2) as pool:\n        print(*pool.map(double, [int(input())]))",
    "numbers of many digits": "n = 7 ** 6000\nassert int(str(n)) == n\nprint(2 * int(input()))",
}


@pytest.mark.parametrize("way", WAYS)
def test_programs_read_print_and_end_in_any_way_that_python_has(execution, way):
    if WAYS[way] is DEEP and sys.version_info[:2] == (3, 12):
        pytest.skip("Python 3.12 itself limits recursion through lru_cache")
    result = execution.verify(WAYS[way], task(), as_it_stands=True)
    assert (result.status, result.passed, result.reward) == ("passed", 2, 1.0), result.details
    assert (result.trust, result.level, result.metadata["language"]) == ("output", "ns", "python")


FAILING = {
    "print(3 * int(input()))": ("wrong_answer", "case 1 of 2: printed '12', expected '8'"),
    "print(2 * int(input())": ("compile_error", "does not compile"),
    "return 2": ("compile_error", "does not compile"),
    "print 2 * input()": ("compile_error", "does not compile"),
    "eval(')')": ("runtime_error", "case 1 of 2: ended with exit code 1: SyntaxError: unmatched ')'"),
    "print(2 * int(input()))\n1 / 0": ("runtime_error", "with exit code 1: ZeroDivisionError: division by zero"),
    "print(2 * int(input()))\nexit(3)": ("runtime_error", "case 1 of 2: ended with exit code 3"),
    "while True:\n    pass": ("timeout", "case 1 of 2: used more than 1 s of CPU time"),
    "text = 'a' * (1 << 31)": ("memory_limit", "asked for more than 256 MB of memory: MemoryError"),
    "all = []\nwhile True:\n    all.append('a' * 999_999)": ("memory_limit", "more than 256 MB"),
    "while True:\n    print('a' * 99_999)": ("output_limit", "wrote more than 16 MB of output"),
}


@pytest.mark.few(4)
@pytest.mark.parametrize("code", FAILING)
def test_a_program_that_fails_gets_the_status_of_its_first_failing_case(execution, code):
    result = execution.verify(code, task(), as_it_stands=True)
    status, words = FAILING[code]
    assert (result.status, result.passed, result.total) == (status, 0, 2)
    assert words in result.details
    assert result.reward == (0.0 if status == "compile_error" else 0.5)
    if status == "compile_error":
        assert "SyntaxError: " in (result.error or "")


def test_partial_credit_rules_checkers_and_limits_by_reference_are_those_of_all_languages(execution):
    positive = "n = int(input())\nprint(2 * n if n > 0 else 0)"
    result = execution.verify(positive, task())
    assert (result.status, result.passed, result.reward) == ("wrong_answer", 1, 0.75)
    third = task(Case("", "0.333333"), compare="float_tolerance 1e-3")
    assert execution.verify("print(1 / 3)", third).status == "passed"
    assert execution.verify("print(1 / 4)", third).status == "wrong_answer"
    sums = "import sys\nn, _, out = (open(a).read().split() for a in sys.argv[1:])\n"
    sums += "print(int(sum(map(int, out)) == int(n[0])))"
    checked = task(Case("7\n", "3 4\n"), checker=Checker("python", sums, "open-r1"))
    assert execution.verify("n = int(input())\nprint(1, n - 1)", checked).status == "passed"
    assert execution.verify("n = int(input())\nprint(1, n)", checked).status == "wrong_answer"
    limit = execution.verify(positive, task(reference="print(2 * int(input()))")).metadata["cpu_limit"]
    assert limit["s"] == max(1.0, 10 * limit["reference_s"])


def test_a_case_finds_what_the_last_one_left_in_no_module(execution):
    code = "import math\nprint(2 * int(input()) + getattr(math, 'seen', 0))\nmath.seen = 1"
    assert execution.verify(code, task()).status == "passed"


def test_packages_are_there_where_they_are_named():
    pytest.importorskip("numpy")
    code = "import numpy as np\nprint(np.array([int(input())]).sum() * 2)"
    for kind in (ExecutionVerifier, MultiLanguageVerifier):
        verifier = kind(max_workers=1, python_packages=["numpy"])
        assert verifier.verify(code, task()).status == "passed"
        assert verifier.fingerprint() is None
        plain = kind(max_workers=1).verify(code, task())
        assert (plain.status, "No module named 'numpy'" in plain.details) == ("runtime_error", True)
    with pytest.raises(MissingTool, match="'no-such-package' is not installed"):
        check_ready("execution", {"python_packages": ["no-such-package"]}, [task()])


@pytest.mark.long
def test_packages_are_named_as_pip_names_them_or_as_they_are_imported():
    code = "import yaml\n\ndef twice(text):\n    return 2 * yaml.safe_load(text)\n"
    for name in ("PyYAML", "yaml"):
        verifier = MultiLanguageVerifier(max_workers=1, python_packages=[name])
        assert verifier.verify(code + "\nprint(twice(input()))", task(), as_it_stands=True).status == "passed"
        tested = Task("t", "t", "python", tests="assert twice('4') == 8", tests_kind="python")
        assert verifier.verify(code, tested).status == "passed"


def test_without_cases_a_program_is_only_parsed_which_is_nothing_to_train_on(auto):
    result = auto.verify("```python\nprnt(1)\n```")
    assert (result.status, result.reward, result.trust) == ("compiled", 0.5, "build")
    assert result.metadata["check_only"] is True
    assert result.details == "parses; names and types are not checked, because the program was not run"
    assert auto.verify("```python\nprint(1\n```").status == "compile_error"
    ran = MultiLanguageVerifier(max_workers=1, run_after_compile=True)
    assert ran.verify("```python\nprnt(1)\n```").status == "runtime_error"
    good = ran.verify("```python\nprint(1)\n```")
    assert (good.status, good.reward, "check_only" in good.metadata) == ("compiled", 0.7, False)


def test_a_task_that_names_no_language_may_be_answered_in_python(auto):
    unnamed = task(language=None)
    for answer in ("Here:\n```python\nprint(2 * int(input()))\n```", "n = int(input())\nprint(2 * n)\n"):
        result = auto.verify(answer, unnamed)
        assert (result.status, result.metadata["language"]) == ("passed", "python"), result.details
    assert auto.verify("```cpp\nint main() {}\n```", task()).status == "no_code"


def test_python_2_is_another_language(auto):
    for name in ("python2", "Python 2.7", "PyPy 2"):
        result = auto.verify("print 1", task(language=name), as_it_stands=True)
        assert result.status == "unknown", name
        with pytest.raises(BadInput, match="cannot judge"):
            check_ready("auto", {}, [task(language=name)])


def apps(**data):
    return {"problem_id": 1, "question": "Twice.", "starter_code": "", "input_output": json.dumps(data)}


def live(cases, **fields):
    return {
        "question_id": "a", "question_content": "Twice.", "starter_code": "", "metadata": "{}",
        "public_test_cases": json.dumps(cases), "private_test_cases": "[]", **fields,
    }  # fmt: skip


SOLUTION = "class Solution:\n    def twice(self, xs: List[int]) -> List[int]:\n        return [2 * x for x in xs]\n"
FUNCTION = "def twice(xs):\n    return tuple(2 * x for x in xs)\n"
PROGRAM = "print(*(2 * int(x) for x in input().split()))\n"
PUBLIC = {
    "APPS, stdin": (apps(inputs=["1 2\n", ["3"]], outputs=["2 4\n", ["6"]]), PROGRAM, "output"),
    "APPS, a function": (apps(fn_name="twice", inputs=[[[1, 2]]], outputs=[[[2, 4]]]), FUNCTION, "split"),
    "APPS, a class": (
        {**apps(fn_name="twice", inputs=[[[1, 2]]], outputs=[[2, 4]]), "starter_code": SOLUTION.rpartition("    ")[0]},
        SOLUTION,
        "split",
    ),
    "LiveCodeBench, stdin": (live([{"input": "1 2\n", "output": "2 4\n", "testtype": "stdin"}]), PROGRAM, "output"),
    "LiveCodeBench, a class": (
        live(
            [{"input": "[1, 2]", "output": "[2, 4]", "testtype": "functional"}],
            metadata='{"func_name": "twice"}',
            starter_code=SOLUTION.rpartition("    ")[0],
        ),
        SOLUTION,
        "split",
    ),
}


@pytest.mark.parametrize("name", PUBLIC)
def test_rows_of_public_sets_are_judged_whether_they_call_or_print(auto, name):
    row, code, trust = PUBLIC[name]
    right = auto.verify(f"```python\n{code}```", parse_task(row))
    assert (right.status, right.trust) == ("passed", trust), (right.details, right.error)
    wrong = auto.verify(f"```python\n{code.replace('2 * ', '3 * ')}```", parse_task(row))
    assert wrong.status in ("wrong_answer", "tests_failed")


def test_of_a_traceback_the_error_is_told():
    said = b'hello\nTraceback (most recent call last):\n  File "a", line 1\n    x\nKeyError: 1\n\nDuring\n\n'
    said += b'Traceback (most recent call last):\n  File "a", line 2\n    y\nValueError: two\n'
    outcome = Outcome(1, None, b"", said, 0.0, 0.0, 0, None, "ns")
    assert classify_ending(outcome, Limits()) == ("runtime_error", "ended with exit code 1: ValueError: two")
