"""What is measured stays out of what is trained, in any language and spelling; unlike tasks stay in."""

from __future__ import annotations

import json
import unicodedata

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from haloforge.config import RaftConfig
from haloforge.data.files import find_leaking_rows
from haloforge.data.likeness import group_near_duplicates
from haloforge.data.overlap import find_leaks
from haloforge.data.prepare import tasks
from haloforge.data.splitting import split_rows
from haloforge.jobs.preparation.leaks import drop_leaks
from haloforge.jobs.preparation.raft import prepare_run
from haloforge.jobs.preparation.tasks import read_tasks
from tests.support.geography import QUESTIONS, SCHEMA
from tests.support.tiny_models import build_model

TASKS = [
    ("Write a program that reads a list and ", "prints the largest sum of neighbours in it", "counts its primes"),
    ("Écrivez un programme qui ", "vérifie si l'élément donné apparaît déjà dans la séquence", "trie des mots"),
    ("请编写一个程序，给定一个整数数组，", "找出其中和最大的连续子数组，并输出这个最大的和", "统计其中素数的个数"),
    ("つぎのようなプログラムをつくってください。", "配列から合計が最大の連続部分を求めて出力します", "素数を数えます"),
    ("จงเขียนโปรแกรมที่รับจำนวนเต็มแล้ว", "หาผลรวมที่มากที่สุดของลำดับย่อยที่ต่อเนื่องกันและแสดงผลลัพธ์", "นับจำนวนเฉพาะ"),
    ("एक प्रोग्राम लिखिए जो पूर्णांकों की सूची ", "में सबसे बड़ा योग खोजे और उसे छापे", "को उलट दे"),
]  # fmt: skip
"""How tasks begin in a language, and two unlike ends."""
SPELLINGS = [
    str.upper,
    lambda text: unicodedata.normalize("NFD", text),
    lambda text: text.translate({code: code + 0xFEE0 for code in range(0x21, 0x7F)}),
    lambda text: text.replace(" ", "\u00a0").replace("'", "’").replace("，", ", "),
    "\u200b".join,
]


@pytest.mark.parametrize(("opening", "end", "other"), TASKS, ids=["en", "fr", "zh", "ja", "th", "hi"])
@settings(max_examples=15)
@given(st.lists(st.sampled_from(SPELLINGS), max_size=2))
def test_a_task_is_known_in_any_spelling_and_an_unlike_one_is_not(opening, end, other, spellings):
    texts = [opening + end, f"Python: {opening}{end}", opening + other]
    for spell in spellings:
        texts = [spell(text) for text in texts]
    found = find_leaks(texts, [("measured", opening + end)])
    assert [(leak.text_index, leak.reason == "the same text") for leak in found] == [(0, True), (1, False)]
    assert group_near_duplicates([opening + end, *texts]) == [0, 0, 0, 3]


def make_mbpp_row(number):
    code = {"code": "def f(n):\n    return n", "test_list": ["assert f(1)"], "test_setup_code": ""}
    return {"task_id": number, "text": f"Task {number}.", **code}


def test_a_later_question_of_a_conversation_leaks_too(tmp_path):
    (tmp_path / "mbpp.jsonl").write_text(json.dumps(make_mbpp_row(11)))
    rows = [{"history": [["Hello.", "Hello."]], "prompt": f"Task {n}.", "completion": "Done."} for n in (12, 11)]
    assert list(find_leaking_rows(rows, tmp_path, [str(tmp_path / "mbpp.jsonl")], 10)) == [1]


def test_files_of_a_folder_have_the_split_that_they_are_named_after(tmp_path):
    for split in ("train", "test"):
        row = {"question": split, "input_output": {"inputs": ["1"], "outputs": ["1"]}}
        (tmp_path / f"{split}-00000.jsonl").write_text(json.dumps(row))
    assert [task.text for task in tasks("taco", "train", str(tmp_path))] == ["train"]


def test_a_run_on_mbpps_own_file_leaves_its_test_split_out(tmp_path):
    build_model(tmp_path / "model")
    (tmp_path / "mbpp.json").write_text(json.dumps([make_mbpp_row(number) for number in (11, 601)]))
    files = {"model": str(tmp_path / "model"), "prompts": str(tmp_path / "mbpp.json")}
    config = RaftConfig.model_validate({**files, "generation": {"max_new_tokens": 8}})
    prepared = prepare_run(config)
    assert [task.text for task in prepared.tasks.values()] == ["Task 601.\n\n```python\ndef f(n):\n```"]
    assert prepare_run(config, {"prompts_digest": prepared.prompts_digest}).tasks == prepared.tasks


def test_the_end_of_a_phrase_of_every_task_and_one_more_word_are_no_leak():
    phrase = "You will be given a question and will write a correct program that passes all tests."
    own = "Print all divisors of n in rising order, each on a line of its own."
    measured = [(text, f"{phrase} {text}") for text in (own, "Sort names.", "Count vowels.", "Reverse words.")]
    texts = [f"{phrase} Print the largest digit.", f"Now: {own}"]
    assert [leak.text_index for leak in find_leaks(texts, measured)] == [1]


def test_tasks_of_one_kind_in_other_words_are_no_leaks(home):
    sets = {
        name: read_tasks(f"builtin:programs/{name}.jsonl") for name in ("train", "choose", "new", "harder", "other")
    }
    trained = sets.pop("train")
    assert drop_leaks(trained, sets) == trained


@pytest.mark.parametrize("gap", ["\n\n", " Question: "])
def test_words_that_run_from_a_shared_schema_into_the_question_are_no_leak(gap):
    long = "which rivers run through a state that borders the state with the most lakes of all"
    measured = [(text, SCHEMA + gap + text) for text in ("what is the largest city in maine", "name a lake", long)]
    texts = [SCHEMA + gap + text for text in (*QUESTIONS, "Name a lake", f"tell me {long}")]
    found = find_leaks(texts, measured, one_author=True)
    assert [leak.measured_name for leak in found] == ["name a lake", long]


def test_questions_under_one_schema_can_be_split(tmp_path):
    schema = "\n".join(f"table{number}(id, name{number}, size{number}, year{number})" for number in range(20))
    rows = [{"prompt": f"{schema}\n\n{question}"} for question in QUESTIONS]
    assert sum(split_rows(rows, tmp_path, [0.5, 0.5], seed=0)) >= 6
