"""An output that a row states beside its tests is compared, or the row is refused."""

from __future__ import annotations

from dataclasses import replace

import pytest

from haloforge.core.errors import BadInput
from haloforge.core.records import Case
from haloforge.judge.importers.task_files import parse_prompt
from haloforge.judge.tasks.writing import format_prompt_row

PRINTS = {"prompt": "Write add.", "tests": '#include <stdio.h>\nint main(void) { printf("%d\\n", add(1, 2)); }'}
CASES = {"prompt": "Double it.", "tests": [{"input": "1", "output": "2"}]}


@pytest.mark.parametrize("name", ["expected_output", "expected_stdout", "Expected Output", "output", "stdout"])
@pytest.mark.parametrize(("value", "output"), [("3\n", "3\n"), (0, "0"), (["3", 4], "3\n4")])
def test_it_is_read_under_its_usual_names(name, value, output):
    assert parse_prompt(PRINTS | {name: value}).tests_output == output


def test_a_solution_under_output_is_no_expected_output():
    assert parse_prompt(PRINTS | {"output": "int add(int a, int b) { return a + b; }"}).tests_output is None


def test_python_tests_need_no_assert_beside_it():
    task = parse_prompt({"prompt": "Write add.", "tests": "print(add(1, 2))", "expected_output": "3"})
    assert (task.tests_kind, task.tests_output) == ("python", "3")


def test_it_survives_writing_and_reading():
    task = parse_prompt(PRINTS | {"stdout": "3"})
    assert parse_prompt(format_prompt_row(task)) == task
    assert parse_prompt(format_prompt_row(replace(task, metadata={}))).tests_output == "3"


def test_beside_cases_it_is_one_more_case():
    assert parse_prompt(CASES | {"input": "4", "expected_output": "8"}).cases == (Case("1", "2"), Case("4", "8"))
    assert parse_prompt(CASES | {"expected_output": "2\n"}).cases == (Case("1", "2"),)


@pytest.mark.parametrize(
    ("row", "words"),
    [
        (PRINTS | {"expected_output": "3", "stdout": "4"}, "different values"),
        (PRINTS | {"expected_output": "3", "stdin": "1 2"}, "test code gets no input"),
        (PRINTS | {"expected_output": 3.10}, "expected the text"),
        (CASES | {"expected_output": "8"}, "no input for it"),
        (CASES | {"tests": [{"args": ["1"], "output": "2"}]}, "test 1 has args"),
        (CASES | {"tests": [{"output": "usage", "exit_code": 2}]}, "test 1 has exit_code"),
    ],
)
def test_what_cannot_be_compared_is_refused(row, words):
    with pytest.raises(BadInput, match=words):
        parse_prompt(row)
