"""A prompt in the chat template of any known model is taken out of it."""

from __future__ import annotations

import random

import pytest
from jinja2.sandbox import SandboxedEnvironment

from haloforge.judge.importers.guesses.templates import unwrap_prompt
from haloforge.judge.importers.task_files import parse_prompt
from haloforge.model.known import read_families
from tests.support.published_tokenizers import read_trl_template
from tests.support.wordings import write_prose

LLAMA_2 = "<s>[INST] <<SYS>>\n{}\n<</SYS>>\n\n{} [/INST] {} </s><s>[INST] {} [/INST]"
TEMPLATES = {
    "qwen2.5-coder": ["qwen2_5"],
    "qwen3-coder": ["qwen3_coder"],
    "qwen3": ["qwen3"],
    "qwen3.5": ["qwen3_5_think", "qwen3_5_nothink"],
    "qwen3.6": ["qwen3_6"],
    "qwen3.8": ["qwen3_8"],
    "deepseek-coder": [
        "<｜begin▁of▁sentence｜>{}### Instruction:\n{}\n### Response:\n{}\n<|EOT|>\n"
        "### Instruction:\n{}\n### Response:\n"
    ],
    "codellama": [LLAMA_2],
    "starcoder2": [],  # base models
    "llama": ["llama3_1", "llama3_2", LLAMA_2],
    "mistral": ["mistral", "<s>[INST]{1}[/INST]{2}</s>[INST]{0}\n\n{3}[/INST]"],
    "mixtral": ["mistral"],
    "falcon": ["{}\n\nUser: {}\n\nAssistant: {}\n\nUser: {}\n\nAssistant:"],
    "falcon3": ["<|system|>\n{}\n<|user|>\n{}\n<|assistant|>\n{}<|endoftext|>\n<|user|>\n{}\n<|assistant|>\n"],
    "granite": [
        "<|end_of_text|>\n".join(
            f"<|start_of_role|>{role}<|end_of_role|>{{}}" for role in ("system", *("user", "assistant") * 2)
        ).removesuffix("{}")
    ],
    "gemma": ["gemma3"],
    "gemma4": ["gemma4", "gemma4_v2", "gemma4_v3"],
    "phi": ["phi3_5", "phi4", "phi4_mini"],
    "smollm": ["smollm2"],
    "gpt-oss": ["gptoss"],
}
"""The names of TRL's copies of a family's templates, or the format of a conversation where TRL has none."""


@pytest.mark.parametrize("family", read_families())
def test_every_template_in_the_registry_is_unwrapped(family):
    pytest.importorskip("trl")
    rng, jinja = random.Random(family), SandboxedEnvironment(trim_blocks=True, lstrip_blocks=True)
    jinja.globals.update(bos_token="<s>", eos_token="</s>", strftime_now=str, add_generation_prompt=True)
    for name in TEMPLATES[family]:
        template = None if "{" in name else jinja.from_string(read_trl_template(name))
        for thinks in (True, False):
            system, first, answer, question = texts = [write_prose(rng).strip() for _ in range(4)]
            roles = ("system", "user", "assistant", "user")
            messages = [{"role": role, "content": text} for role, text in zip(roles, texts, strict=True)]
            prompt = template.render(messages=messages, enable_thinking=thinks) if template else name.format(*texts)
            task = parse_prompt({"prompt": prompt})
            assert task.text in (question, f"{system}\n\n{question}"), prompt
            assert [turn.role for turn in task.before] in (["user", "assistant"], ["system", "user", "assistant"])
            assert task.before[-2].text in (first, f"{system}\n\n{first}")
            thought = "<think>\n\n</think>\n\n" if family == "qwen3.8" else ""  # it keeps those of earlier turns
            assert task.before[-1].text == thought + answer
            assert system in task.before[0].text + task.text
            assert "<" not in task.before[0].text


def test_a_question_about_a_dialogue_is_no_template():
    assert unwrap_prompt("Parse this:\n\nUser: a < b\n\nAssistant: yes") == ()
