"""Fine-tuning learns what a row means to teach: no bad answer, no template twice, the question that was answered."""

from __future__ import annotations

import json

import pytest

from haloforge.core.errors import BadInput
from haloforge.core.records import Turn
from haloforge.judge.importers.conversations import read_sft_rows
from haloforge.judge.importers.conversations.rows import parse_sft_row
from haloforge.judge.importers.task_files import parse_prompt
from haloforge.judge.tasks.sft_rows import SftRow

ROW = {"prompt": "Add.", "completion": "a + b"}


def read(tmp_path, *rows):
    (file := tmp_path / "rows.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    return [row.completion for row in read_sft_rows(file)]


@pytest.mark.parametrize(
    ("name", "good", "bad"),
    [
        ("label", True, False),
        ("label", "1", "0"),
        ("is_correct", "True", "False"),
        ("r1_correctness", "True", "False"),
        ("tests_execution_status", '["pass", "pass"]', '["pass", "fail"]'),
        ("average_test_score", "1", "0.9"),
        ("judgement", "right", "wrong"),
        ("verdict", "OK", "WRONG_ANSWER"),
        ("status", "passed", "timeout"),
        ("reward", 1.0, -1),
        ("failed", False, True),
        ("finish_reason", "stop", "length"),
    ],
)
def test_an_answer_that_is_marked_as_bad_is_left_out_by_the_name_of_its_mark(tmp_path, caplog, name, good, bad):
    wrong = ROW | {"completion": "a - b"}
    assert read(tmp_path, ROW | {name: good}, wrong | {name: bad}, wrong | {"metadata": {name: bad}}) == ["a + b"]
    assert f'an answer that "{name}" marks as bad is not trained on (in 2 of the rows)' in caplog.text
    assert "does not understand" not in caplog.text


@pytest.mark.parametrize("mark", [{"label": "so-so"}, {"score": 3}, {"llm_judgement": "{}"}, {"code_quality": 0}])
def test_a_mark_that_is_not_understood_is_named(tmp_path, caplog, mark):
    assert read(tmp_path, ROW, ROW | mark) == ["a + b"] * 2
    assert f'line 2: "{next(iter(mark))}" may say how good an answer is' in caplog.text


@pytest.mark.parametrize("passed", [1, 4, "4"])
def test_a_count_of_passed_tests_is_held_against_their_total(tmp_path, caplog, passed):
    wrong = ROW | {"completion": "a - b", "passed": passed, "total": 5}
    assert read(tmp_path, ROW | {"passed": 5, "total": 5}, wrong) == ["a + b"]
    assert "may say" not in caplog.text


def test_columns_about_the_task_mark_no_answer(tmp_path, caplog):
    about = {"rating": 0, "difficulty": 0, "test_score": 0.5, "error": "KeyError", "rejected": "a - b"}
    assert read(tmp_path, ROW | about) == ["a + b"]
    assert "may say" not in caplog.text


@pytest.mark.parametrize(
    ("prompt", "end"),
    [
        (
            "<|im_start|>system\nBe brief.<|im_end|>\n<|im_start|>user\nAdd.<|im_end|>\n<|im_start|>assistant\n",
            "<|im_end|>\n",
        ),
        (
            "<|begin_of_text|><|start_header_id|>system<|end_header_id|>\n\nBe brief.<|eot_id|><|start_header_id|>user"
            "<|end_header_id|>\n\nAdd.<|eot_id|><|start_header_id|>assistant<|end_header_id|>\n\n",
            "<|eot_id|>",
        ),
        (
            "<|start_of_role|>system<|end_of_role|>Be brief.<|end_of_text|>\n<|start_of_role|>user<|end_of_role|>Add."
            "<|end_of_text|>\n<|start_of_role|>assistant<|end_of_role|>",
            "<|end_of_text|>\n",
        ),
        ("<s>[INST] <<SYS>>\nBe brief.\n<</SYS>>\n\nAdd. [/INST]", "</s>"),
        ("<|system|>\nBe brief.</s>\n<|user|>\nAdd.</s>\n<|assistant|>\n", ""),
        ("<｜begin▁of▁sentence｜>Be brief.<｜User｜>Add.<｜Assistant｜>", "<｜end▁of▁sentence｜>"),
    ],
)  # fmt: skip
def test_a_prompt_that_is_in_a_template_already_is_taken_out_of_it(prompt, end):
    system = (Turn("system", "Be brief."),)
    messages = [{"role": "user", "content": prompt}, {"role": "assistant", "content": f"a + b{end}"}]
    for row in ({"prompt": prompt, "completion": f"a + b{end}"}, {"messages": messages}):
        assert [*parse_sft_row(row)] == [SftRow("Add.", "a + b", system)]
    task = parse_prompt({"prompt": prompt, "tests": "assert add(1, 2) == 3"})
    assert (task.text, task.before) == ("Add.", system)


def test_what_a_template_has_of_the_answer_is_its_beginning():
    row = {"prompt": "<start_of_turn>user\nAdd.<end_of_turn>\n<start_of_turn>model\nIt is ", "completion": "a + b"}
    assert [*parse_sft_row(row)] == [SftRow("Add.", "It is a + b")]


def test_a_question_may_speak_of_a_template():
    asked = "Parse this:\n<|im_start|>user\nHi<|im_end|>\n<|im_start|>assistant\n"
    assert [row.prompt for row in parse_sft_row(ROW | {"prompt": asked})] == [asked]


def test_of_two_questions_the_one_that_was_answered_is_learnt_or_the_row_is_refused():
    row = {"prompt": "Invent an exercise.", "instruction": "Add.", "response": "a + b"}
    assert [one.prompt for one in parse_sft_row(row | {"seed": "def neg(x): …"})] == ["Add."]
    assert [one.prompt for one in parse_sft_row(row | {"prompt": "Please: Add."})] == ["Please: Add."]
    with pytest.raises(BadInput, match='two questions, "prompt" and "instruction"'):
        [*parse_sft_row(row)]


def test_an_answer_to_a_dash_is_not_learnt(tmp_path, caplog):
    assert read(tmp_path, ROW, {"input": "-", "output": "a - b"}) == ["a + b"]
    assert "a question without a word" in caplog.text
