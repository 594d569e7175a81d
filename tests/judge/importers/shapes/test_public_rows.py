"""Rows in the forms of public data mean what they say, or are refused by the name of a field."""

from __future__ import annotations

import base64
import contextlib
import json
import logging
from collections import Counter
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from PIL import Image

from haloforge.core.errors import BadInput
from haloforge.core.records import Answer, Turn
from haloforge.data.prepare import TEMPLATES
from haloforge.judge.importers.answer_files import read_answers
from haloforge.judge.importers.conversations import read_sft_rows
from haloforge.judge.importers.conversations.rows import parse_sft_row
from haloforge.judge.importers.task_files import import_prompt, parse_prompt, parse_task
from haloforge.judge.importers.task_rows import ImportOptions
from haloforge.judge.tasks.prompts import read_prompts
from haloforge.judge.tasks.sft_rows import SftRow
from haloforge.judge.tasks.writing import format_prompt_row
from haloforge.judge.verifiers import get_verifier

MBPP = {"text": "Halve.", "code": "def half(n):\r\n  return n // 2", "test_list": ["assert half(4) == 2"]}
MBPP["test_setup_code"] = ""
ASKED = {"role": "user", "content": "Q"}


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    found = tmp_path_factory.mktemp("rows")
    (found / "more").mkdir()
    for name in ("a.png", "more/a.png"):
        Image.new("RGB", (20, 20), "white").save(found / name)
    return found


def write_rows(folder, *rows):
    (folder / "rows.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    return folder / "rows.jsonl"


@pytest.mark.parametrize(
    "row",
    [
        {"tests": []}, {"test_cases": "[]"}, {"test_list": []}, {"unit_tests": ""}, {"input_output": ""},
        {"input_output": '{"inputs": [], "outputs": [], "fn_name": "f"}'}, {"public_test_cases": "[]"},
        {"public_tests": {"input": [], "output": []}}, {"verification_info": {"test_cases": []}},
        {"metadata": {"tests": "assert f()"}}, {"code_context": "assert f()"}, {"base_input": [[1]]},
        {"hidden_tests": ["assert f(2)"], "tests": ["assert f(1)"]},
    ],
)  # fmt: skip
def test_an_answer_whose_tests_would_not_be_seen_is_refused_by_their_field(folder, row):
    with pytest.raises(BadInput, match=f"line 1: .*{next(iter(row))}"):
        read_answers(write_rows(folder, {**row, "code": "pass"}))


def test_the_log_names_the_set_and_how_to_refuse_its_reader(folder, caplog):
    caplog.set_level(logging.INFO, "haloforge")
    row = {"problem": "Add.", "tests": [{"output": "3"}]}
    tasks = read_prompts(write_rows(folder, row, {**row, "own_fields": True}))
    assert [bool(task.graded_as) for task in tasks] == [True, False]
    assert '1 of 2 rows are read as DeepCoder; "own_fields": true' in caplog.text


def test_fine_tuning_on_mbpps_own_file_learns_its_code_and_not_its_test_split(folder, caplog):
    file = write_rows(folder, *({**MBPP, "task_id": number} for number in (11, 510, 601)))
    lesson = SftRow("Halve.\n\n```python\ndef half(n):\n```", "```python\ndef half(n):\n  return n // 2\n```")
    assert read_sft_rows(file, evaluation_data=False) == [lesson]
    assert "MBPP measures with is not trained on (in 2 of the rows)" in caplog.text
    with pytest.raises(BadInput, match="train_on_evaluation_data"):
        read_sft_rows(write_rows(folder, {**MBPP, "task_id": 11}), evaluation_data=False)


@pytest.mark.parametrize("template", TEMPLATES)
def test_a_text_with_its_answer_is_no_task(template):
    text = TEMPLATES[template]((Turn("user", "Add."), Turn("assistant", "a + b")))
    for row in ({"text": text}, {"prompt": text}, {"text": "Add. a + b", "completion": "a + b"}):
        with pytest.raises(BadInput, match="--format prompts"):
            parse_prompt(row)
    assert parse_prompt({"text": text.partition("a + b")[0]})


@pytest.mark.parametrize(
    "row",
    [
        {"question": "Q", "reasoning": "Hm.", "answer": "A"},
        {"Question": "Q", "Complex_CoT": "Hm.", "Response": "A"},
        {"problem": "Q", "deepseek_reasoning": "<think>Hm.</think>", "deepseek_solution": "A"},
        {"input": [ASKED], "output": "<think>\nHm.\n</think>\n\nA", "reasoning": "on"},
        {
            "messages": [
                ASKED,
                {"role": "assistant", "content": [{"type": "thinking", "thinking": "Hm."}, {"text": "A"}]},
            ]
        },
    ],
)
def test_a_thought_is_learnt_wherever_the_row_has_it(row):
    assert list(parse_sft_row(row)) == [SftRow("Q", "<think>\nHm.\n</think>\n\nA")]


def test_answers_inside_of_a_prompt_are_not_learnt():
    row = {"prompt": [ASKED, {"role": "assistant", "content": "bad"}, ASKED], "completion": "good"}
    assert [one.completion for one in parse_sft_row(row)] == ["good"]


LEARNT = ({}, {"weight": 1}, {"weight": None}, {"loss": True})
UNLEARNT = ({"weight": 0.0}, {"weight": "0"}, {"train": False}, {"loss": False}, {"masked": True})


@settings(max_examples=60)
@given(st.lists(st.sampled_from([None, None, None, *LEARNT, *UNLEARNT]), max_size=6))
def test_each_answer_is_learnt_once_unless_it_is_marked_and_then_that_is_said(marks):
    marks = [{}, *marks]
    said = [ASKED if mark is None else {"from": "gpt", "value": str(at), **mark} for at, mark in enumerate(marks)]
    left_out = Counter()
    rows = list(parse_sft_row({"messages": [ASKED, *said], "system": "S"}, left_out=left_out))
    assert [int(word) for row in rows for word in row.completion.split()] == [
        at for at, mark in enumerate(marks) if mark in LEARNT
    ]
    assert all(row.before[0] == Turn("system", "S") for row in rows)
    assert ("weight 0" in str(left_out)) == any(mark in UNLEARNT for mark in marks)


QUESTION = "How many?\nA. 1\nB. 2"


@pytest.mark.parametrize(
    "row",
    [
        {"image": "a.png", "question": "How many?", "choices": ["1", "2"], "answer": 1},
        {"file_name": "a.png", "text": "How many?", "options": {"A": 1, "B": 2}, "answer": "2"},
        {"image_1": "a.png", "question": "<image 1> How many?", "options": "['1', '2']", "answer": "B"},
        {"image": "a.png", "question": "How many?", "A": "1", "B": "2", "C": None, "answer": "b"},
        {"image": "a.png", "question": "How many?", "choices": ["(A) 1", "(B) 2"], "correct_choice_idx": 1},
        {"image": "a.png", "prompt": QUESTION, "choice_a": "1", "choice_b": "2", "answers": ["(B)"]},
        {"image": "a.png", "conversations": [
            {"from": "human", "value": f"{QUESTION}\n<image>"}, {"from": "gpt", "value": "B"},
        ]},
        {"answer": "2", "prompt": [
            {"role": "user", "content": [{"type": "image", "image": "a.png"}, {"type": "text", "text": QUESTION}]},
        ]},
    ],
)  # fmt: skip
def test_a_question_with_options_is_the_same_in_each_form(folder, row):
    task = parse_prompt(row, folder)
    assert (task.text, len(task.images)) == (QUESTION, 1)
    assert parse_prompt(format_prompt_row(task)) == task
    right = ["B", "2", "(B) 2", "**B.** 2", "The answer is B - 2.", "Option B", "2 (B)"]
    said = [*right, "A", "B. 1", "A. 2", "B. or A.", "A. 1\nB. 2"]
    assert [text for text in said if get_verifier("vision").judge(Answer(text, task)).success] == right


def test_the_right_answer_about_a_picture_may_be_its_solution(folder):
    task = parse_prompt({"image": "a.png", "problem": "When?", "solution": "<answer> 1995 </answer>"}, folder)
    assert task.solution.answers == ("1995",)


def test_options_are_no_question(folder):
    with pytest.raises(BadInput, match=r'"question"\) is missing'):
        parse_prompt({"image": "a.png", "options": ["1", "2"], "answer": "B"}, folder)


def test_marks_for_pictures_go_or_become_names(folder):
    row = {"images": ["a.png", "a.png"], "answer": "1"}
    for text, shown in (
        ("<image>\n<image>\nCount.", "Count."),
        ("<image>Count.", "Count."),
        ("<image> Is it as <image>?", "Is it as picture 2?"),
        ("Which?\nA. <image 2>\nB. <image 1>", "Which?\nA. picture 2\nB. picture 1"),
    ):
        assert parse_prompt({**row, "prompt": text}, folder).text == shown
    for text in ("Is <image> red?", "Is <image 3> red?"):
        with pytest.raises(BadInput, match="the mark <image"):
            parse_prompt({**row, "prompt": text}, folder)


def test_a_picture_may_have_a_path_of_windows_or_be_in_bare_base64(folder, monkeypatch):
    monkeypatch.setenv("HALOFORGE_HOME", str(folder))
    row = {"prompt": "Count.", "answer": "1"}
    for path in (r"more\a.png", r".\more\a.png", r"C:\sets\more\a.png"):
        assert parse_prompt({**row, "image": path}, folder).images[0].path == str(folder / "more/a.png")
    assert parse_prompt({**row, "image": base64.b64encode((folder / "a.png").read_bytes()).decode()}).images


def test_rows_of_a_set_of_pictures_have_its_metric_in_any_file(folder):
    task = parse_prompt({"image": "a.png", "query": "How high?", "label": ["14"], "human_or_machine": 0}, folder)
    assert (task.solution.metric, task.solution.answers) == ("relaxed", ("14",))


NAMES = """
prompt text question messages conversations tests test test_list input_output base_input entry_point canonical_solution
image image_1 options answer history system completion reference solutions weight reasoning problem input
"""
VALUES = [None, "", "a.png", "assert f(1)", 0, 1, True, [], ["A", "B"], [[1]], {}, {"A": 1}, [ASKED]]
VALUES += [[ASKED, {"role": "assistant", "content": content}] for content in ("A", [None], [{"type": "image"}])]
BASES = [{}, MBPP, {"prompt": "Q", "completion": "A"}, {"image": "a.png", "question": "Q", "answer": "A"}]


@given(st.sampled_from(BASES), st.dictionaries(st.sampled_from(NAMES.split()), st.sampled_from(VALUES), max_size=3))
def test_any_row_is_refused_in_words_or_read(folder, base, changes):
    row = {**base, **changes}
    with contextlib.suppress(BadInput):
        assert all(one.completion.strip() for one in parse_sft_row(row))
    with contextlib.suppress(BadInput):
        task = parse_prompt(row, folder)
        assert task.has_checks or row.get("tests") is None or task.origin.empty_field


@pytest.mark.parametrize(
    ("choices", "answer"), [(["3", "4", "1"], 1), (["3", "4", "1"], "B"), ("['3', '4', '1']", "4"), ([3, 4, 1], 4)]
)
def test_a_question_without_an_image_shows_its_choices(choices, answer):
    task = parse_prompt({"question": "2 + 2?", "choices": choices, "answer": answer})
    assert (task.text, task.solution.answers) == ("2 + 2?\nA. 3\nB. 4\nC. 1", ("B",))
    assert task.metadata == {"choices": choices}
    assert parse_prompt(format_prompt_row(task)) == task


def test_choices_are_left_alone_where_no_prompt_shows_them():
    row = {"question": "2 + 2?", "choices": ["3", "4"], "answer": "B"}
    stored, _ = import_prompt(row, Path(), ImportOptions(hidden=["choices"]))
    assert stored.text == "2 + 2?"

    assert parse_task({"choices": ["3", "4"], "answer": "B"}).solution.answers == ("B",)
    assert parse_prompt(row | {"answer": "A and B"}, keep_unread="all").metadata["answer"] == "A and B"
