"""A field that holds a row's answer or tests under another name is read or refused, and never ignored."""

from __future__ import annotations

import pytest

from haloforge.core.errors import BadInput
from haloforge.judge.importers.answer_files import read_answers
from haloforge.judge.importers.task_files import parse_prompt
from haloforge.judge.tasks.prompts import read_prompts

QUESTION = {"prompt": [{"role": "user", "content": "How many diagonals has a convex polygon with 9 sides?"}]}
REQUEST = {"prompt": "Write a function add."}
MAIN = "#include <assert.h>\nint main() { assert(add(1, 2) == 3); }"


@pytest.mark.parametrize("name", ["label", "target", "Label", "correct_answer", "groundTruth", "gt", "Final Answer"])
@pytest.mark.parametrize("value", ["27", 0])
def test_an_expected_answer_is_read(name, value):
    assert parse_prompt(QUESTION | {name: value}).solution.answers == (str(value),)


@pytest.mark.parametrize("name", ["test", "c_test", "cpp_tests", "test_code", "testCode", "unittest"])
def test_test_code_is_read(name):
    task = parse_prompt(REQUEST | {name: MAIN})
    assert (task.tests_kind, task.tests) == ("append_main", MAIN)


@pytest.mark.parametrize(
    ("row", "name"),
    [
        (REQUEST | {"label": "easy"}, "label"),
        (QUESTION | {"label": False}, "label"),
        (QUESTION | {"label": "27", "target": "28"}, "target"),
        (QUESTION | {"label": "N/A"}, "label"),
        (QUESTION | {"language": "c", "answer": 0}, "answer"),
        (QUESTION | {"extra_info": {"answer": 27}}, "extra_info.answer"),
        (REQUEST | {"target": "int add(int a, int b) { return a + b; }"}, "target"),
        (REQUEST | {"test": "try it by hand"}, "test"),
        (REQUEST | {"example_test": MAIN}, "example_test"),
        (REQUEST | {"checking_program": MAIN}, "checking_program"),
    ],
)
def test_a_field_whose_meaning_is_unclear_is_refused_by_its_name(row, name):
    with pytest.raises(BadInput, match=f"'{name}'"):
        parse_prompt(row)


@pytest.mark.parametrize("read", [read_prompts, read_answers])
@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("rows.csv", "prompt,Target,completion\nWhat is 2 + 2?,4,4\nWhat is 3 + 3?,,int main() {}\n"),
        ("rows.csv", "prompt,completion,target\nWhat is 3 + 3?,int main() {}\n"),
        ("rows.jsonl", '{"prompt": "What is 3 + 3?", "target": "", "completion": "int main() {}"}'),
        ("rows.jsonl", '{"prompt": "What is 3 + 3?", "target": null, "completion": "int main() {}"}'),
        ("rows.jsonl", '{"prompt": "What is 3 + 3?", "target": NaN, "completion": "int main() {}"}'),
        ("rows.yaml", "- prompt: What is 3 + 3?\n  target:\n  completion: int main() {}\n"),
    ],
)
def test_a_blank_expected_answer_is_refused_by_its_name(tmp_path, read, name, text):
    (tmp_path / name).write_text(text)
    with pytest.raises(BadInput, match="'target' is empty"):
        read(tmp_path / name)


@pytest.mark.parametrize("fields", [{"language": "c"}, {"tests_kind": "compile_only"}, {"tests": MAIN}])
def test_a_programming_task_may_share_a_table_with_questions(fields):
    assert parse_prompt(REQUEST | fields | {"answer": None}).solution is None


def test_blank_test_code_counts_as_empty_tests():
    assert parse_prompt(REQUEST | {"c_test": ""}).origin.empty_field == "c_test"


def test_the_field_stays_metadata_for_a_custom_verifier_and_where_the_row_asks_for_that():
    assert parse_prompt(QUESTION | {"label": "27"}, keep_unread=True).metadata == {"label": "27"}
    assert parse_prompt(REQUEST | {"label": "easy", "tests_kind": "compile_only"}).metadata == {"label": "easy"}
