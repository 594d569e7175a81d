"""What the studies of docs/results/ count."""

import re

from benchmarks.learning import contest
from benchmarks.learning.studies import format_gain


def test_only_distinct_programs_that_compile_read_and_print_count():
    real = 'int main() { int n; cin >> n; cout << n << "a"; }'
    codes = [real, real.replace('"a"', '"b"').replace("; ", ";\n"), "int main() {}", 'int main() { puts("cin >> n"); }']
    rows = [{"id": f"task{n}/1", "status": "wrong_answer", "code": code} for n, code in enumerate(codes)]
    rows.append({"id": "task0/2", "status": "compile_error", "code": real + "}"})
    assert contest.score(rows, contest.find_real_programs(rows)) == {"task0": 0.5, "task1": 0, "task2": 0, "task3": 0}


def test_the_tasks_of_one_function_widen_the_interval_of_a_gain():
    before, after = dict.fromkeys(map(str, range(40)), 0.0), {str(n): float(n < 20) for n in range(40)}
    # Half of 40 tasks has Wilson's interval of 35 to 65%. A gain's is wider, as unseen tasks might be lost.
    assert re.fullmatch(r"\+50\.0 \(\+2\d\.\d to \+6\d\.\d\)", format_gain(before, after))
    in_two_functions = {str(n): str(n // 20) for n in range(40)}
    assert re.fullmatch(r"\+50\.0 \(-\d+\.\d to \+100\.0\)", format_gain(before, after, in_two_functions))
