"""Real chat templates: what SFT learns is what they make of a conversation, and sampling asks with its beginning.

TRL brings copies of them. Those are tested whose end token is listed here.
"""

from __future__ import annotations

import datetime
import logging
import re
import subprocess
import sys
from pathlib import Path

import pytest

from haloforge import config as schema
from haloforge.config import ModelBlock, RaftConfig
from haloforge.core.errors import BadInput
from haloforge.core.records import NO_CODE, Form, Turn
from haloforge.judge.answers.extract import extract_code
from haloforge.model.rendering import (
    decode_answer,
    find_end_token_id,
    find_opened_thought,
    load_tokenizer,
    render_example,
    render_prompt,
    warn_of_unused_variables,
)
from haloforge.run.eligibility import find_skip_reasons
from haloforge.run.reports import skip_reasons
from tests.support.fakes import judged, prompt
from tests.support.tiny_models import build_tokenizer

ENDS = {
    "cohere": "<|END_OF_TURN_TOKEN|>", "deepseek": "<｜end▁of▁sentence｜>", "diffusion_gemma": "<turn|>",
    "gemma4": "<turn|>", "gemma": "<end_of_turn>", "glm4moe": "<|user|>", "gptoss": "<|return|>", "lfm2": "<|im_end|>",
    "llama3": "<|eot_id|>", "muse_glimmer": "<|eot|>", "nemotron": "<|im_end|>", "phi3": "<|end|>",
    "phi4_mini": "<|endoftext|>", "phi4": "<|im_end|>", "qwen": "<|im_end|>", "smollm2": "<|im_end|>",
}  # fmt: skip
"""What ends an answer, by the beginning of a template's name, as the models' own generation_config.json has it."""
SPECIAL = re.compile(r"<[|｜][^|｜<>{}' ]+[|｜]>|<\|\w+>|<\w+\|>|<(?:start|end)_of_turn>")
THOUGHT = "<think>\nAdd them.\n</think>\n\nint main"


def templates() -> dict[str, str]:
    import trl

    files = sorted((Path(trl.__file__).parent / "chat_templates").glob("*.jinja"))
    return {f.stem: f.read_text() for f in files if f.stem.startswith((*ENDS,)) and not f.stem.endswith("_training")}


def end_of(name: str) -> str:
    return next(end for start, end in ENDS.items() if name.startswith(start))


@pytest.fixture(scope="module")
def load(tmp_path_factory):
    """A function that loads a small tokenizer with a template of that name."""

    def loaded(name: str, date: datetime.date = datetime.date(2000, 1, 1), **variables):
        folder = tmp_path_factory.mktemp(name)
        tokenizer = build_tokenizer(folder)
        marks = {*SPECIAL.findall(templates()[name]), end_of(name)}
        tokenizer.add_special_tokens({"additional_special_tokens": sorted(marks)})
        tokenizer.bos_token = "<|endoftext|>"
        tokenizer.eos_token = end_of(name) if name.startswith("cohere") else "<|endoftext|>"
        tokenizer.chat_template = templates()[name]
        tokenizer.save_pretrained(folder)
        return load_tokenizer(
            folder, template=ModelBlock(chat_template_kwargs=variables, chat_template_date=date).template
        )

    return loaded


def conversation(*texts: str) -> list[dict[str, str]]:
    return [{"role": ("user", "assistant")[n % 2], "content": text} for n, text in enumerate(texts)]


@pytest.mark.few(7)
@pytest.mark.parametrize("name", templates())
def test_an_answer_is_learnt_as_the_models_own_template_writes_it_behind_the_prompt(load, name):
    for variables in ({}, {"enable_thinking": False}) if "enable_thinking" in templates()[name] else ({},):
        tokenizer = load(name, **variables)
        assert tokenizer.convert_ids_to_tokens(find_end_token_id(tokenizer)) == end_of(name)
        for texts in (("Sum it.", "int main"), ("Sum it.", "int main", "Now print it.", "int printf")):
            before = tuple(Turn(m["role"], m["content"]) for m in conversation(*texts[:-2]))
            asked, answer = render_example(tokenizer, texts[-2], texts[-1], before=before)
            assert asked == render_prompt(tokenizer, texts[-2], before=before)
            assert answer[-1] == find_end_token_id(tokenizer)
            whole = str(tokenizer.apply_chat_template(conversation(*texts), tokenize=False))
            learnt = tokenizer.decode(asked + answer)
            if name.startswith(("deepseek", "gemma4", "lfm2")):  # leave out thoughts of the past, and this one is empty
                learnt = re.sub(r"<think>\n+</think>\n\n|<\|channel>thought\n<channel\|>", "", learnt)
            if name.startswith("nemotron"):  # closes an empty thought without the line end that its prompt has
                learnt = learnt.replace("<think>\n</think>", "<think></think>")
            end = end_of(name)
            assert learnt == (whole + end if name == "glm4moe" else whole[: whole.rindex(end) + len(end)])


@pytest.mark.few(12)
@pytest.mark.parametrize("name", templates())
def test_a_prefill_stands_where_the_models_own_template_begins_an_answer(load, name):
    tokenizer, form = load(name), Form(prefill="int")
    plain, prefilled = (render_example(tokenizer, "Sum it.", "int main", form=one) for one in (None, form))
    asked = tokenizer.decode(render_prompt(tokenizer, "Sum it.", form=form))
    assert tokenizer.decode([*prefilled[0], *prefilled[1]]).startswith(asked)
    assert asked == tokenizer.decode([*plain[0], *plain[1]]).rpartition(" main")[0]


@pytest.mark.parametrize(
    ("name", "learnt"),
    [
        ("deepseek_r1_distill", "<think>\nAdd them.\n</think>\n\nint main"),
        ("glm4moe", "\n<think>Add them.</think>\nint main"),
        ("gemma4_v5", "<|channel>thought\nAdd them.\n<channel|>int main"),
        (
            "gptoss",
            "<|channel|>analysis<|message|>Add them.<|end|><|start|>assistant<|channel|>final<|message|>int main",
        ),
        ("nemotron_3_nano", "<think>\nAdd them.\n</think>\n\nint main"),
        ("qwen2_5", THOUGHT),
        ("qwen3", THOUGHT),
        ("qwen3_5_think", THOUGHT),
        ("qwen3_8", THOUGHT),
    ],
)
def test_a_thought_is_learnt_with_the_marks_of_the_model(load, name, learnt):
    tokenizer = load(name)
    asked, answer = render_example(tokenizer, "Sum it.", THOUGHT)
    assert tokenizer.decode(asked + answer).endswith(learnt + end_of(name))


@pytest.mark.parametrize(("name", "variables"), [("qwen3", {"enable_thinking": False}), ("gemma4", {})])
def test_a_thought_that_the_template_has_no_place_for_is_refused_with_the_key_to_change(load, name, variables):
    with pytest.raises(BadInput, match=r"set model\.chat_template_kwargs\.enable_thinking to true"):
        render_example(load(name, **variables), "Sum it.", THOUGHT)


def test_a_variable_is_typed_as_any_key_and_reaches_the_prompt(load):
    typed = dict([schema.parse_setting("model.chat_template_kwargs.enable_thinking=false")])
    block = schema.load(RaftConfig, None, typed).model
    assert block.chat_template_kwargs == {"enable_thinking": False}
    tokenizer = load("qwen3", **block.chat_template_kwargs)
    assert tokenizer.decode(render_prompt(tokenizer, "Sum it.")).endswith("assistant\n<think>\n\n</think>\n\n")


def test_a_variable_that_the_template_never_mentions_is_named_and_does_no_harm(load, caplog):
    tokenizer = load("qwen3", thinking=False)
    assert render_prompt(tokenizer, "Sum it.") == render_prompt(load("qwen3"), "Sum it.")
    with caplog.at_level(logging.WARNING):
        warn_of_unused_variables(tokenizer, ["thinking", "enable_thinking"])
    (message,) = caplog.messages
    assert message.startswith("model.chat_template_kwargs: thinking has no effect")
    with pytest.raises(BadInput, match="has tokenize, which haloforge decides itself"):
        load("qwen3", tokenize=True)


def test_a_prompt_that_opens_a_thought_leaves_its_mark_in_the_sample_so_that_only_the_answer_is_judged(load):
    tokenizer = load("deepseek_r1_distill")
    opened = find_opened_thought(tokenizer, render_prompt(tokenizer, "Sum it."))
    assert opened == "<think>\n"
    assert find_opened_thought(tokenizer, tokenizer.encode("int main")) == ""
    first, right = "```c\nint main(void) { return 1; }\n```", "```c\nint main(void) { return 0; }\n```"
    assert "return 0" in extract_code(f"{opened}Maybe\n{first}\nNo.\n</think>\n\n{right}", "c").code
    assert extract_code(f"{opened}Maybe\n{first}", "c").code == ""


@pytest.mark.parametrize("name", ["gptoss", "gemma4_v5", "qwen3"])
def test_a_sampled_thought_has_the_same_marks_for_every_model(load, name):
    tokenizer = load(name)
    _, answer = render_example(tokenizer, "Sum it.", THOUGHT)
    assert decode_answer(tokenizer, answer[:-1]) == THOUGHT


def test_a_sample_cut_off_inside_its_thought_is_named_so_with_the_keys_to_change():
    raft = schema.RaftBlock()

    def reason(text: str) -> str | None:
        cut_off = judged("a", 0, status=NO_CODE, finish_reason="length", code=text)
        return find_skip_reasons([cut_off], {"a": prompt("a")}, raft)[cut_off.sample.id]

    assert reason("<think>\nFirst I") == skip_reasons.CUT_OFF_IN_THOUGHT
    assert reason("<think>\nSo.\n</think>\n\nThe program") == reason("The program") == skip_reasons.CUT_OFF
    (line,) = skip_reasons.format_skip_reasons(
        [{"left_out": {skip_reasons.CUT_OFF_IN_THOUGHT: 3}}], {"generation": {"max_new_tokens": 1024}}
    )
    assert "model.chat_template_kwargs.enable_thinking to false" in line
    assert line.endswith("or raise generation.max_new_tokens (1024)")


def test_samples_that_could_not_be_judged_say_why_and_what_helps():
    why = "verifier gcc cannot judge python; it knows c, cpp"
    (line,) = skip_reasons.format_skip_reasons([{"left_out": {"unknown": 3}, "undecided_because": why}], {})
    assert line.startswith(f"3 could not be verified: mostly because {why}; leave --verifier out")


RESUME = """
import sys, time
from pathlib import Path
time.time = lambda: float(sys.argv[2])
from haloforge.config import RaftConfig, select_identity
from haloforge.run.folders.output import OutputFolder, resolve_config
typed = {"output_dir": sys.argv[1], "model.name": "some/model"}
config = resolve_config(RaftConfig, None, typed).config
OutputFolder(Path(sys.argv[1])).write_config(config.model_dump(mode="json"))
print(select_identity(config)["model"]["chat_template_date"], RaftConfig().model.chat_template_date)
"""


def test_a_run_that_goes_on_after_midnight_keeps_the_date_of_its_prompts(tmp_path):
    def start(day: int) -> list[str]:
        noon = str(datetime.datetime(2026, 12, day, 12).timestamp())
        done = subprocess.run(
            [sys.executable, "-c", RESUME, tmp_path, noon], capture_output=True, text=True, check=True
        )
        return done.stdout.split()

    assert start(30) == ["2026-12-30", "2026-12-30"]
    assert start(31) == ["2026-12-30", "2026-12-31"]


@pytest.mark.parametrize(("name", "written"), [("llama3_2", "30 Dec 2026"), ("gptoss", "2026-12-30")])
def test_a_template_writes_the_date_that_the_settings_have(load, name, written):
    tokenizer = load(name)
    assert written not in tokenizer.decode(render_prompt(tokenizer, "Sum it."))
    tokenizer = load(name, date=datetime.date(2026, 12, 30))
    assert written in tokenizer.decode(render_prompt(tokenizer, "Sum it."))
