"""What the studies of docs/results/ count."""

import re

import pytest

from benchmarks.learning import contest, gym_verifiers
from benchmarks.learning.studies import format_gain
from haloforge.core.records import Task


def test_only_distinct_programs_that_compile_read_and_print_count():
    real = 'int main() { int n; cin >> n; cout << n << "a"; }'
    codes = [real, real.replace('"a"', '"b"').replace("; ", ";\n"), "int main() {}", 'int main() { puts("cin >> n"); }']
    rows = [{"id": f"task{n}/1", "status": "wrong_answer", "code": code} for n, code in enumerate(codes)]
    rows.append({"id": "task0/2", "status": "compile_error", "code": real + "}"})
    assert contest.score(rows, contest.find_real_programs(rows)) == {"task0": 0.5, "task1": 0, "task2": 0, "task3": 0}


def test_the_tasks_of_one_function_widen_the_interval_of_a_gain():
    before, after = dict.fromkeys(map(str, range(40)), 0.0), {str(n): float(n < 20) for n in range(40)}
    # Half of 40 tasks has Wilson's interval of 35 to 65%. A gain's is wider, as unseen tasks might be lost.
    assert re.fullmatch(r"\+50\.0 \(\+3[0-4]\.\d to \+7\d\.\d\)", format_gain(before, after))
    in_two_functions = {str(n): str(n // 20) for n in range(40)}
    assert re.fullmatch(r"\+50\.0 \(-\d+\.\d to \+100\.0\)", format_gain(before, after, in_two_functions))


@pytest.mark.parametrize(
    ("answer", "completion", "is_right"),
    [
        ("1440", "The product is 1,440.0, for 32 and 45.", True),
        ("1440", "1440 or 1441", False),
        ("1440", "14400", False),
        ("Monday", "Not Sunday, but monday.", True),
        ("Monday", "Monday or Tuesday", False),
        ("3/4", r"$\frac{3}{4}$", True),
    ],
)
def test_an_answer_counts_in_any_format_but_not_among_guesses(answer, completion, is_right):
    task = Task("a", "What is 32 * 45?", metadata={"gold_answer": answer})
    assert gym_verifiers.says_answer(completion, task) is is_right


def test_a_program_is_judged_by_what_it_prints():
    task = Task("a", "What is 32 * 45?", metadata={"gold_answer": "1440"})
    assert gym_verifiers.prints_answer("```python\nprint(32 * 45)\n```", task)
    assert not gym_verifiers.prints_answer("```python\nprint(1440)\nexit(1)\n```", task)
