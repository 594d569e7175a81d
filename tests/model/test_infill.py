"""Fill-in-the-middle: which models get a gap in their own format, and what they learn of it."""

from __future__ import annotations

from dataclasses import replace

import pytest

from haloforge.core.records import Form, Place, Task
from haloforge.judge.importers.conversations.rows import parse_sft_row
from haloforge.judge.kinds import get_form
from haloforge.judge.tasks.writing import format_prompt_row
from haloforge.model.infill import INFILL_FORMATS, find_infill_format
from haloforge.model.rendering import find_stop_token_ids, render_example, render_prompt
from tests.support.tiny_models import build_tokenizer

GAP = Task(
    "gap",
    "```python\ndef f(n):\n    # MISSING\n    return m\n```\n\nA test:\n\n```python\nf(1)\n```\n\nFill in MISSING.",
    "python",
    tests_kind="project",
    reference="        if n:\n            m = n\n",
    place=Place("p", "a.py", "A.f", 2, (3, 5), (3, 4), "The code should be:\n\n```python\n"),
    metadata={"category": "gap"},
)


def build(folder, marks=INFILL_FORMATS[0], chat=False, eos=None):
    tokenizer = build_tokenizer(folder, chat=chat)
    tokenizer.add_tokens([*marks, "<|file_sep|>"], special_tokens=True)
    tokenizer.eos_token = eos or tokenizer.eos_token
    return tokenizer


@pytest.mark.parametrize("marks", INFILL_FORMATS, ids=["qwen", "starcoder", "deepseek"])
def test_a_base_model_is_asked_and_trained_in_its_own_format(tmp_path, marks):
    tokenizer = build(tmp_path, marks)
    asked = render_prompt(tokenizer, GAP.text, "Be brief.", form=get_form(GAP))
    assert tokenizer.decode(asked) == f"{marks.prefix}def f(n):\n{marks.suffix}\n    return m\n{marks.middle}"
    assert render_prompt(tokenizer, GAP.text, form=replace(get_form(GAP), prefill="")) == asked
    (row,) = parse_sft_row(format_prompt_row(GAP))
    prompt, answer = render_example(tokenizer, row.prompt, row.completion, form=row.form)
    assert (prompt, tokenizer.decode(answer)) == (asked, "    if n:\n        m = n<|endoftext|>")
    assert tokenizer.convert_tokens_to_ids("<|file_sep|>") in find_stop_token_ids(tokenizer)


@pytest.mark.parametrize(
    ("lines", "reference", "limit"),
    [((3, 3), "m = n", 64), ((3, 4), "m = n", 96), ((3, 3), "x" * 200, 132), ((3, 5), "m = n", 384)],
)
def test_only_a_whole_body_gets_the_whole_budget_of_tokens(lines, reference, limit):
    task = replace(GAP, reference=reference, place=replace(GAP.place, lines=lines))
    assert (get_form(task).limit_tokens(384), get_form(task).limit_tokens(20)) == (limit, 20)


@pytest.mark.parametrize(("last", "form", "limit"), [(3, "infill", 128), (8, "infill", 224), (3, "quoted", 384)])
def test_a_body_that_is_filled_in_gets_tokens_by_its_lines(last, form, limit):
    place = Place("p", "a.py", "f", 2, (3, last), (3, last), "```python\ndef f(n):")
    task = Task("body", "```python\ndef f(n):\n```", "python", tests_kind="project", place=place, asked_as=form)
    assert get_form(task).limit_tokens(384) == limit


def test_a_base_model_with_a_chat_template_has_the_format_and_its_chat_model_has_not(tmp_path):
    assert find_infill_format(build(tmp_path, chat=True))
    assert not find_infill_format(build(tmp_path, chat=True, eos="<|im_end|>"))
    assert not find_infill_format(build(tmp_path, INFILL_FORMATS[0][:2]))


def test_other_tasks_and_models_learn_the_tokens_that_sampling_begins_with(tmp_path):
    repair = replace(GAP, metadata={"category": "repair"})
    for tokenizer, task in ((build(tmp_path), repair), (build(tmp_path, chat=True, eos="<|im_end|>"), GAP)):
        asked = render_prompt(tokenizer, task.text, form=get_form(task))
        (row,) = parse_sft_row(format_prompt_row(task))
        prompt, answer = render_example(tokenizer, row.prompt, row.completion, form=row.form)
        assert (prompt + answer)[: len(asked)] == asked
        assert tokenizer.decode(answer[:-1]) == "The code should be:\n\n```python\nif n:\n    m = n\n```"


@pytest.mark.parametrize(("eos", "end"), [(None, "<|endoftext|>"), ("<|im_end|>", "<|im_end|>")])
def test_a_base_model_with_a_chat_template_learns_to_end_with_the_token_that_it_knows(tmp_path, eos, end):
    tokenizer = build(tmp_path, chat=True, eos=eos)
    for form in (None, Form(prefill="int")):
        assert tokenizer.decode(render_example(tokenizer, "Sum it.", "int main", form=form)[1]) == f"int main{end}"
    assert tokenizer.convert_tokens_to_ids("<|im_end|>") in find_stop_token_ids(tokenizer)
