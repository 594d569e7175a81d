import json
import math
from dataclasses import replace
from datetime import timedelta

import pytest

from haloforge.core.errors import BadInput
from haloforge.judge.tasks.prompts import parse_task
from haloforge.judge.tasks.rows import read_row, write_row
from tests.support.set_rows import FUNCTION_ROWS, PROGRAM_ROWS

CALL = {"role": "assistant", "tool_calls": [{"id": "c1", "function": {"name": "add", "arguments": '{"a": "é"}'}}]}
RESULT = {"role": "tool", "content": "3"}
PLACE = {"project": "p.zip", "path": "a.py", "function": "f", "first": 1, "body": [2, 3], "lines": [2, 3]}
CHECKER = {"language": "python", "code": "pass", "protocol": "kattis"}
ROWS = {
    **{f"program of {name}": make([("1", "2")]) for name, make in PROGRAM_ROWS.items()},
    **{f"function of {name}": make("f", [([1], 2)]) for name, make in FUNCTION_ROWS.items()},
    "untested": {"prompt": "Go.", "tests": [], "origin": "a user's column", "metadata": {"a": 1}},
    "checker": {
        "prompt": "Go.",
        "tests": [{"output": "1"}],
        "checker": CHECKER,
        "validator_flags": "",
        "help": "Hint.",
    },
    "printing": {"prompt": "Go.", "tests": "print(f())", "expected_output": "1", "in_process": True},
    "files": {"prompt": "Go.", "files": {"t.py": "import a"}, "code_path": "a.py", "cmd": "python t.py"},
    "answer": {"question": "1 + 1?", "answer": 2},
    "gym": {"question": "Solve.", "answer": None, "metadata": {"source_dataset": "countdown", "target": 3}},
    "project": {"prompt": "Go.", "tests_kind": "project", "place": PLACE, "language": "python"},
    "repair": {"prompt": "Fix.", "tests_kind": "line_repair", "language": "c", "program": "int a", "line_number": 1},
    "calls": {"prompt": "Add.", "tools": [{"name": "add", "parameters": {}}], "expected_calls": CALL["tool_calls"]},
    "episode": {
        "prompt": [{"role": "system", "content": "Be brief."}, {"role": "user", "content": "Add."}, CALL, RESULT],
        "tools": [{"name": "add", "parameters": {}}],
        "reference": [CALL, RESULT, {"role": "assistant", "content": "3"}],
        "answer": "3",
    },
}


def assert_comes_back(task):
    task = replace(task, asked_as="chat")
    again = read_row(json.loads(json.dumps(write_row(task), allow_nan=False)))
    assert (again, again.origin, again.asked_as) == (task, task.origin, "chat")


@pytest.mark.parametrize("keep_unread", [False, "all"])
@pytest.mark.parametrize("name", ROWS)
def test_a_task_comes_back_from_its_row(name, keep_unread):
    assert_comes_back(parse_task(ROWS[name], keep_unread=keep_unread))


def test_an_sql_task_comes_back_without_its_database(tmp_path):
    (tmp_path / "d.sql").write_text("CREATE TABLE city(name); INSERT INTO city VALUES ('Ulm');")
    row = {"prompt": "Which?", "database": "d.sql", "reference": "SELECT 1; SELECT 2", "expected_rows": [[1]]}
    task = parse_task(row, tmp_path)
    (tmp_path / "d.sql").unlink()
    assert_comes_back(task)


def test_columns_that_json_cannot_hold_come_back():
    columns = {"data": b"\xff", "by_number": {1: [math.inf, math.nan]}, "wait": timedelta(1, 2), "tags": {"a"}}
    assert_comes_back(parse_task({"prompt": "Go.", "tests": None, **columns}, keep_unread="all"))


def test_a_task_for_a_custom_verifier_keeps_the_reason():
    task = parse_task({"prompt": "Go.", "gold_query": "x"}, keep_unread=True)
    assert "gold_query" in read_row(write_row(task)).origin.unread_tests


@pytest.mark.parametrize(
    ("change", "said"),
    [
        ({"tests_kind": "essay"}, "tests_kind is 'essay'"),
        ({"answers": ["1"]}, "kind stdio has no field 'answers'"),
        ({"memory_mb": "64"}, "memory_mb is .64.; expected a whole number"),
        ({"tests": [{"stdin": "", "output": "1"}]}, "input is missing"),
    ],
)
def test_reading_guesses_nothing(change, said):
    with pytest.raises(BadInput, match=said):
        read_row({"id": "a", "prompt": "Go.", "tests_kind": "stdio"} | change)
