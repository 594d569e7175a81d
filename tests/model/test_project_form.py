"""The forms in which a project's gaps and bodies are asked, trained and recorded."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from haloforge.benchmark.comparing import list_differing_settings
from haloforge.config import RaftConfig, SftConfig
from haloforge.core.errors import BadInput
from haloforge.core.records import Place, Sample, Task, Turn
from haloforge.engine.requests import cut_sample
from haloforge.jobs.preparation.sft import prepare_sft
from haloforge.judge.importers.conversations.rows import parse_sft_row
from haloforge.judge.kinds import get_form
from haloforge.judge.tasks.writing import format_prompt_row
from haloforge.model.checkpoint import StartPoint
from haloforge.model.infill import INFILL_FORMATS
from haloforge.model.project_form import decide_form, record_form
from haloforge.model.rendering import render_example, render_prompt
from haloforge.run.folders.output import OutputFolder, resolve_config
from tests.support.tiny_models import build_model, build_tokenizer

MARKS = INFILL_FORMATS[0]


def make_task(kind, language, code, reference, prefill, lines):
    text = f"```{language}\n{code}\n```\n\nA test:\n\n```{language}\nf(1)\n```\n\nWrite it."
    place = Place("p", "a", "A.f", 2, (3, 4), lines, prefill)
    about = {"tests_kind": "project", "reference": reference, "place": place, "metadata": {"category": kind}}
    return Task(kind, text, language, asked_as="infill", **about)


GAP = make_task(
    "gap", "python", "def f(n):\n    # MISSING\n    return m", "  m = n\n", "After `f`:\n\n```python\n", (3, 3)
)
BODY = make_task(
    "function", "python", "class A:\n    def f(n):", "  def f(n):\n    m = n\n    g()", "```python\ndef f(n):", (3, 4)
)
RUST = make_task(
    "function", "rust", "impl A {\n    fn f() {\n}", "fn f() {\n    g();\n    1\n}", "```rust\nfn f() {", (3, 4)
)


@pytest.fixture(scope="module")
def tokenizer(tmp_path_factory):
    """That of a chat model with fill-in-the-middle tokens."""
    made = build_tokenizer(tmp_path_factory.mktemp("tokenizer"), chat=True)
    made.add_tokens([*MARKS], special_tokens=True)
    made.eos_token = "<|im_end|>"
    return made


def render_training(tokenizer, task):
    (row,) = parse_sft_row(format_prompt_row(task))
    row = row.convert(task.asked_as)
    prompt, answer = render_example(tokenizer, row.prompt, row.completion, None, row.before, row.form)
    assert prompt == render_prompt(tokenizer, task.text, None, task.before, get_form(task)), "trained as it is asked"
    return tokenizer.decode(prompt), tokenizer.decode(answer)


@pytest.mark.parametrize(
    ("task", "before", "middle", "after"),
    [
        (GAP, "def f(n):\n", "    m = n", "\n    return m\n"),
        (BODY, "class A:\n    def f(n):\n", "      m = n\n      g()", "\n"),
        (
            replace(RUST, reference="fn f() {\n    g();\n    1"),
            "impl A {\n    fn f() {\n",
            "        g();\n        1",
            "\n    }\n}\n",
        ),
    ],
)
def test_a_chat_model_gets_gaps_and_bodies_as_an_editor_sends_them(tokenizer, task, before, middle, after):
    assert render_training(tokenizer, task) == (MARKS.join(before, after), f"{middle}<|endoftext|>")


def test_by_chat_a_model_goes_on_from_the_code_before_the_gap_and_learns_no_end_there(tokenizer):
    prompt, answer = render_training(tokenizer, replace(GAP, asked_as="chat"))
    assert prompt.endswith("Write it.<|im_end|>\n<|im_start|>assistant\n```python\ndef f(n):\n")
    assert answer == "    m = n\n"


def test_few_shot_examples_need_the_chat_form_and_repairs_keep_theirs():
    examples = (Turn("user", "a"), Turn("assistant", "b"))
    assert not any(get_form(task).infills for task in (replace(GAP, before=examples), replace(BODY, few_shot=examples)))
    repair = replace(GAP, metadata={"category": "repair"})
    assert get_form(repair) == get_form(replace(repair, asked_as="quoted"))


@pytest.mark.parametrize(
    ("task", "written", "kept", "reason"),
    [
        (GAP, "    m = n\n    k = 2\n    and", "    m = n", "stop"),
        (GAP, "    m = g(\n        n,", "    m = g(\n        n,", "length"),
        (BODY, "        m = n\n        g()\n\n    def g(", "        m = n\n        g()", "stop"),
        (RUST, "        g();\n        1\n    }\n", "        g();\n        1", "stop"),
    ],
)
def test_a_sample_keeps_only_the_tokens_of_the_code_that_is_verified(tokenizer, task, written, kept, reason):
    asked, ids = render_prompt(tokenizer, task.text, form=get_form(task)), tokenizer.encode(written)
    cut = cut_sample(Sample("s", "t", 0, 0, "", tuple(asked), tuple(ids), "length"), get_form(task), tokenizer, [])
    assert (cut.text, cut.finish_reason) == (f"```{task.language}\n{kept}\n```", reason)
    code, end, _ = tokenizer.decode(cut.token_ids).partition("<|endoftext|>")
    assert (code.rstrip(), bool(end)) == (kept, reason == "stop")


def test_the_form_follows_the_setting_then_the_adapter_then_the_models_tokens(tokenizer, tmp_path):
    plain, filling = build_model(tmp_path / "plain"), build_model(tmp_path / "filling")
    tokenizer.save_pretrained(filling)

    def decide(base, adapter=None, form="auto"):
        config = RaftConfig(generation={"project_form": form})
        return decide_form(config, StartPoint(str(base), adapter and str(adapter)), True).generation.project_form

    assert [decide(plain), decide(filling), decide(filling, form="chat")] == ["chat", "infill", "chat"]
    (tmp_path / "adapter_config.json").touch()
    assert decide(filling, tmp_path) == "quoted", "an adapter without a record"
    record_form(tmp_path, "chat")
    assert [decide(filling, tmp_path), decide(filling, tmp_path, "infill")] == ["chat", "infill"]
    with pytest.raises(BadInput, match="has no fill-in-the-middle tokens"):
        decide(plain, form="infill")
    (tmp_path / "rows.jsonl").write_text(json.dumps(format_prompt_row(GAP)))
    prepared = prepare_sft(SftConfig(model=str(filling), data={"train_file": str(tmp_path / "rows.jsonl")}))
    assert (prepared.config.generation.project_form, prepared.rows[0].completion) == ("infill", "    m = n")


@pytest.mark.parametrize("kind", [RaftConfig, SftConfig])
def test_a_folder_resumes_in_its_form(tmp_path, kind):
    OutputFolder(tmp_path).write_config({"generation": {"project_form": "infill"}})
    config = resolve_config(kind, None, {"output_dir": str(tmp_path), "generation.project_form": "auto"}).config
    assert config.generation.project_form == "infill"


def test_results_differ_in_form_unless_both_have_the_same():
    def compare(*records):
        return list_differing_settings(*({"functions": 3, "settings": {"dtype": "float32", **one}} for one in records))

    assert compare({"project_form": "quoted"}, {"project_form": "infill"}) == ["form"]
    assert compare({"project_form": "quoted"}, {"project_form": "quoted"}) == []
