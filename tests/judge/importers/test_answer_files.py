"""Rows with answers, with their tasks in them or in a prompts file."""

from __future__ import annotations

import json

import pytest

from haloforge.core.errors import BadInput
from haloforge.core.records import Case, Solution, Task
from haloforge.judge.importers.answer_files import UnusableRow, parse_answer, read_answers

TASKS = [Task("HumanEval/0", "p", "python", tests="assert f()", tests_kind="python"), Task("7", "q")]


@pytest.fixture
def read(tmp_path):
    def read(*rows, **options):
        path = tmp_path / "samples.jsonl"
        path.write_text("\n".join(row if isinstance(row, str) else json.dumps(row) for row in rows) + "\n")
        return read_answers(path, **options)

    return read


def test_a_row_brings_its_own_task(read):
    (answer,) = read(
        {"id": 1, "code": "print(2)", "language": "py", "prompt": "", "tests": [{"stdin": "", "output": "2"}]}
    )
    assert (answer.id, answer.text, answer.as_it_stands) == ("1", "print(2)", True)
    assert (answer.task.cases, answer.task.language) == ((Case("", "2"),), "py")
    (raw,) = read({"completion": "```c\nint main(){}\n```"})
    assert (raw.id, raw.as_it_stands, raw.task.has_checks) == ("line 1", False, False)


def test_completions_are_joined_with_the_tasks_that_they_name(read):
    rows = [{"task_id": "HumanEval/0", "completion": c} for c in "ab"] + [
        {"task_id": 7, "completion": "c", "id": "mine"}
    ]
    answers = read(*rows, known_tasks=TASKS)
    assert [a.id for a in answers] == ["HumanEval/0#0", "HumanEval/0#1", "mine"]
    assert [a.task for a in answers] == [TASKS[0], TASKS[0], TASKS[1]]
    assert not any(a.as_it_stands for a in answers)


@pytest.mark.parametrize(
    ("rows", "words"),
    [
        ([{"id": 1, "code": "x"}, {"id": 2}], 'line 2: the row has no answer: "code"'),
        ([{"id": 1, "code": 3}], "line 1: code is 3; expected a text"),
        ([{"id": 1, "code": "x"}, {"id": 1, "code": "y"}], "line 2: id '1' is also that of line 1"),
        ([{"code": "x", "tests": "hm"}], "line 1: tests is a text"),
        (["{"], "line 1: not JSON"),
    ],
)
def test_a_bad_row_is_named_by_its_line_or_skipped(read, rows, words):
    with pytest.raises(BadInput, match=words):
        read(*rows)
    skipped: list[UnusableRow] = []
    assert len(read(*rows, on_bad=skipped.append)) == len(rows) - 1
    assert [f"{bad.place}: {bad.reason}"[: len(words)] for bad in skipped] == [words]


def test_a_skipped_row_keeps_its_id_where_nobody_else_has_it(read):
    skipped: list[UnusableRow] = []
    read({"id": "a", "code": "x"}, {"id": "b"}, {"id": "a", "code": "y"}, "{", {"id": "b"}, on_bad=skipped.append)
    assert [bad.id for bad in skipped] == ["b", "line 3", "line 4", "line 5"]


def test_a_task_that_the_prompts_lack_is_named(read):
    with pytest.raises(
        BadInput, match=r"line 1: task_id is 'MBPP/2', but there is no prompt with this id; expected one of the 2"
    ):
        read({"task_id": "MBPP/2", "completion": "x"}, known_tasks=TASKS)
    with pytest.raises(BadInput, match='task_id" is missing; it must name the prompt'):
        read({"completion": "x"}, known_tasks=TASKS)


def test_a_completion_that_is_null_is_an_empty_answer(read):
    assert [answer.text for answer in read({"completion": None, "tests": "assert f()"})] == [""]


@pytest.mark.parametrize("name", ["code", "completion", "solution"])
def test_an_answer_that_is_null_is_an_empty_one(name):
    assert parse_answer({"tests": [{"input": "", "output": "1"}], name: None}).text == ""


MBPP = {"text": "Triple n.", "code": "def triple(n): return 3 * n", "test_list": ["assert triple(2) == 6"]}


@pytest.mark.parametrize("prompts", [(), TASKS])
@pytest.mark.parametrize(
    ("row", "judged", "other"),
    [
        ({"code": "1", "completion": "2"}, "completion", "code"),
        ({"solution": "1", "completion": "2"}, "completion", "solution"),
        ({"code": "2", "response": "1"}, "code", "response"),
        *(
            ({"code": "2", name: "1"}, "code", name)
            for name in ("output", "answer", "generated_text", "model_response")
        ),
        ({"code": "2", "generations": ["1"]}, "code", "generations"),
        (MBPP | {"completion": "2"}, "completion", "code"),
        (MBPP | {"solution": "2"}, "solution", "code"),
    ],
)
def test_of_two_answers_in_a_row_the_other_is_named_once(read, caplog, prompts, row, judged, other):
    row = {"task_id": 7, "tests": "assert triple(2) == 6"} | row
    assert [answer.text for answer in read(row, row, known_tasks=prompts)] == ["2", "2"]
    assert caplog.text.count(f'"{judged}" is judged, and "{other}" is not') == 1


def test_an_expected_final_answer_is_no_second_answer(read, caplog):
    read(
        {"id": "q", "completion": "It is 2.", "answer": "2"},
        known_tasks=[Task("q", "1 + 1?", solution=Solution(("2",)))],
    )
    assert not caplog.text


def test_a_sets_own_solution_never_stands_in_for_a_reply(read, tmp_path):
    rows = (MBPP, MBPP | {"completion": None}, MBPP | {"completion": float("nan")})
    assert [answer.text for answer in read(*rows)] == [MBPP["code"], "", ""]
    assert read({"code": "1", "completion": None})[0].text == "1"
    with pytest.raises(BadInput, match='"code" is MBPP\'s own solution; call "response" "completion"'):
        read(MBPP | {"response": "x"})
    (tmp_path / "a.csv").write_text("text,code,test_list,completion\nTriple n.,x = 1,['assert triple(2) == 6'],\n")
    assert read_answers(tmp_path / "a.csv")[0].text == ""


@pytest.mark.parametrize(
    ("solution", "is_program"),
    [("def f(): return 1", True), ("\n    return f()", False), ("return 1", False), ("```\ndef f(): 1\n```", False)],
)
def test_only_a_solution_that_is_a_whole_program_is_judged_as_it_stands(solution, is_program):
    row = {"prompt": "def f():\n", "entry_point": "f", "tests": "assert f()", "solution": solution}
    assert parse_answer(row).as_it_stands == is_program
