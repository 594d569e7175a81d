"""What an export says about prompts, thoughts and tools. test_runtimes.py shows what real runtimes make of it."""

from __future__ import annotations

import pytest

from haloforge.config import RaftConfig, SftConfig
from haloforge.core.records import Turn
from haloforge.export import job
from haloforge.export.full_model import write_full_model
from haloforge.export.modelfile import build_modelfile
from haloforge.export.source import find_source
from haloforge.model.infill import INFILL_FORMATS, find_infill_format
from haloforge.model.prompt_format import record_prompt_format
from haloforge.model.rendering import find_stop_strings, format_conversation, load_tokenizer
from tests.support.tiny_models import CHATML, build_model, build_tokenizer
from tests.support.tool_models import PUBLISHED_TEMPLATES, build_template_tokenizer

pytestmark = pytest.mark.xdist_group("training")

THINKING = {
    "qwen3",
    "qwen3_thinking_2507",
    "qwen3_5_think",
    "qwen3_6_v2",
    "qwen3_8_v2",
    "deepseek_r1_distill",
    "smollm3",
}
WITH_TOOLS = {name for name in PUBLISHED_TEMPLATES if name.startswith("qwen")} - {"qwen3_coder"}
WITH_WARNING = {
    *("qwen3_coder", "gemma4", "gemma4_v2", "llama3_1", "llama3_2"),
    *("gptoss", "mistral_nemo", "mistral_7b_v0_3", "smollm3"),
}
QUESTION = [Turn("user", "Add.")]


@pytest.mark.few(10)
@pytest.mark.parametrize("name", PUBLISHED_TEMPLATES)
def test_a_published_template_keeps_thoughts_and_tools_or_names_the_version_that_does(name, tmp_path, caplog):
    build_template_tokenizer(tmp_path, name)
    modelfile = build_modelfile(tmp_path, "a.gguf", {})
    assert ("{{ .Thinking }}" in modelfile) == (name in THINKING)
    assert (".Tools" in modelfile) == (name in WITH_TOOLS)
    assert ("Ollama 0.30 or later" in caplog.text) == (name in WITH_WARNING)


def test_a_model_that_was_trained_without_thoughts_is_not_said_to_think(tmp_path):
    """Ollama would wait for the end of a thought before it enforces a `format`."""
    build_template_tokenizer(tmp_path, "qwen3_6_v2")
    modelfile = build_modelfile(tmp_path, "a.gguf", {"enable_thinking": False})
    assert "{{ .Thinking }}" not in modelfile
    assert "\nPARSER qwen3-coder\n" in modelfile


def test_a_template_that_numbers_its_turns_gets_a_warning(tmp_path, caplog):
    tokenizer = build_tokenizer(tmp_path)
    tokenizer.chat_template = CHATML.replace("<|im_start|>", "{{ loop.index if loop is defined }}<|im_start|>")
    tokenizer.save_pretrained(tmp_path)
    build_modelfile(tmp_path, "a.gguf", {})
    assert "Ollama before 0.30 cannot write a conversation as in training" in caplog.text


@pytest.fixture
def base(tmp_path):
    """A model without a chat template, and with tokens to fill in the middle."""
    model = build_model(tmp_path / "model", "llama", chat=False)
    tokenizer = load_tokenizer(model)
    tokenizer.add_tokens([*INFILL_FORMATS[0]], special_tokens=True)
    tokenizer.save_pretrained(model)
    return model


def export(model, out):
    return write_full_model(find_source(str(model), None, 0), out)


def test_a_trained_base_model_takes_the_plain_form_along_and_stays_a_base_model(base, tmp_path):
    record_prompt_format(base, SftConfig())
    out = export(base, tmp_path / "out")
    tokenizer = load_tokenizer(out)
    assert format_conversation(tokenizer, QUESTION) == "### Task\nAdd.\n### Answer\n"
    assert (find_stop_strings(tokenizer), find_infill_format(tokenizer)) == (["\n### Task"], INFILL_FORMATS[0])

    modelfile = build_modelfile(out, "a.gguf", {})
    assert "{{ if .Suffix }}" in modelfile
    assert 'PARAMETER stop """\n### Task"""' in modelfile
    assert "PARAMETER repeat_penalty 1\n" in modelfile


@pytest.mark.parametrize("training", ["none", "texts", "infill"])
def test_a_base_model_that_has_learnt_no_conversations_gets_no_template(base, tmp_path, training):
    if training != "none":
        config = SftConfig().with_values({"generation.project_form": "infill"} if training == "infill" else {})
        record_prompt_format(base, config, texts_only=training == "texts")
    once = export(base, tmp_path / "once")
    assert load_tokenizer(once).chat_template is None
    assert load_tokenizer(export(once, tmp_path / "twice")).chat_template is None


def test_a_system_prompt_joins_the_first_message_once_if_the_template_refuses_its_role(tmp_path):
    model = build_model(tmp_path / "model", "llama")
    tokenizer = build_template_tokenizer(model, "gemma")
    record_prompt_format(model, SftConfig.model_validate({"generation": {"system_prompt": "Be brief."}}))
    exported = load_tokenizer(export(model, tmp_path / "out"))

    told = [Turn("system", "Be brief."), *QUESTION]
    assert format_conversation(exported, QUESTION) == format_conversation(tokenizer, told)
    assert format_conversation(exported, told) == format_conversation(tokenizer, told)


def test_stop_strings_go_into_the_modelfile_and_are_named_for_other_runtimes(base, tmp_path, caplog):
    config = RaftConfig().with_values({"generation.stop": ["\nEND"]})
    out, _ = job.export_model(str(base), "merged", str(tmp_path / "out"), check=False, config=config)
    assert 'the stop strings ["\\nEND"]' in caplog.text
    assert 'PARAMETER stop """\nEND"""' in build_modelfile(out, "a.gguf", {}, config.generation.stop)
