"""Prompts and answers as token ids: one rendering for training and sampling."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from haloforge.core.errors import BadInput
from haloforge.core.records import Form
from haloforge.model.rendering import (
    TOKENIZER_CLASSES,
    decode_answer,
    find_end_token_id,
    find_stop_strings,
    find_stop_token_ids,
    load_tokenizer,
    render_example,
    render_prompt,
    render_text,
)
from tests.support.published_tokenizers import build_published_tokenizer
from tests.support.tiny_models import build_tokenizer

GEMMA = (
    "{{ bos_token }}{% if messages[0]['role'] == 'system' %}{{ raise_exception('System role not supported') }}"
    "{% endif %}{% for m in messages %}<|im_start|>{{ m['role'] }}\n{{ m['content'] | trim }}<|im_end|>\n{% endfor %}"
    "{% if add_generation_prompt %}<|im_start|>model\n{% endif %}"
)


@pytest.fixture(scope="module")
def chat(tmp_path_factory):
    folder = tmp_path_factory.mktemp("chat")
    build_tokenizer(folder)
    return load_tokenizer(folder)


@pytest.fixture(scope="module")
def plain(tmp_path_factory):
    folder = tmp_path_factory.mktemp("plain")
    build_tokenizer(folder, chat=False)
    return load_tokenizer(folder)


def test_a_chat_prompt_is_the_template_up_to_the_answer(chat):
    assert chat.decode(render_prompt(chat, "write main")) == (
        "<|im_start|>user\nwrite main<|im_end|>\n<|im_start|>assistant\n"
    )
    assert chat.decode(render_prompt(chat, "write main", "reads C")) == (
        "<|im_start|>system\nreads C<|im_end|>\n<|im_start|>user\nwrite main<|im_end|>\n<|im_start|>assistant\n"
    )


def test_prompt_and_answer_together_are_the_templates_own_conversation(chat):
    conversation = [{"role": "user", "content": "sum 1 2"}, {"role": "assistant", "content": "int main"}]
    whole = chat.apply_chat_template(conversation, tokenize=False).removesuffix("\n")
    assert chat.decode(render_prompt(chat, "sum 1 2") + render_text(chat, "int main")) == whole


def test_the_plain_form_is_as_documented(plain):
    assert plain.decode(render_prompt(plain, "write main")) == "### Task\nwrite main\n### Answer\n"
    assert plain.decode(render_prompt(plain, "write main", "reads C")) == (
        "reads C\n\n### Task\nwrite main\n### Answer\n"
    )
    assert plain.decode(render_text(plain, "int main")) == "int main<|endoftext|>"
    # A base model that goes on to the next task of the same form meets the stop string.
    (stop,) = find_stop_strings(plain)
    assert stop in "int main\n" + plain.decode(render_prompt(plain, "the next"))


def test_an_answer_ends_in_the_templates_end_of_turn_or_in_eos(chat, plain):
    assert find_end_token_id(chat) == chat.convert_tokens_to_ids("<|im_end|>") != chat.eos_token_id
    assert find_end_token_id(plain) == plain.eos_token_id
    assert render_text(chat, "x")[-1] == find_end_token_id(chat)
    assert find_stop_strings(chat) == []


def test_sampling_stops_at_every_known_end(chat, plain, tmp_path):
    im_end, im_start = chat.convert_tokens_to_ids(["<|im_end|>", "<|im_start|>"])
    assert find_stop_token_ids(chat) == sorted({chat.eos_token_id, im_end})
    for value, extra in ((im_start, {im_start}), ([im_start, im_end], {im_start, im_end}), (None, set())):
        (tmp_path / "generation_config.json").write_text(json.dumps({"eos_token_id": value}))
        assert set(find_stop_token_ids(plain, tmp_path)) == {plain.eos_token_id} | extra
    (tmp_path / "generation_config.json").write_text("{")
    with pytest.raises(BadInput, match="generation_config"):
        find_stop_token_ids(plain, tmp_path)


def test_a_template_without_system_role_takes_the_system_prompt_into_the_users_turn(tmp_path):
    tokenizer = build_tokenizer(tmp_path)
    tokenizer.chat_template = GEMMA
    tokenizer.save_pretrained(tmp_path)
    loaded = load_tokenizer(tmp_path)
    assert loaded.decode(render_prompt(loaded, "write main", "reads C")).endswith(
        "<|im_start|>user\nreads C\n\nwrite main<|im_end|>\n<|im_start|>model\n"
    )


def test_a_tokenizer_without_pad_gets_eos_as_pad_on_the_right(tmp_path):
    tokenizer = build_tokenizer(tmp_path)
    config = json.loads((tmp_path / "tokenizer_config.json").read_text())
    config["pad_token"] = None
    (tmp_path / "tokenizer_config.json").write_text(json.dumps(config))
    loaded = load_tokenizer(tmp_path)
    assert (loaded.pad_token_id, loaded.padding_side) == (tokenizer.eos_token_id, "right")


def test_known_models_get_the_class_that_transformers_takes_for_them():
    from transformers.models.auto.tokenization_auto import TOKENIZER_MAPPING_NAMES

    assert {name: TOKENIZER_MAPPING_NAMES.get(name) for name in TOKENIZER_CLASSES} == TOKENIZER_CLASSES


@pytest.mark.parametrize(
    ("model", "own"),
    [
        ({"model_type": "qwen2"}, {}),
        ({"model_type": "qwen2"}, {"tokenizer_class": "Qwen2TokenizerFast"}),
        ({"model_type": "qwen2"}, {"tokenizer_class": "PreTrainedTokenizerFast"}),
        ({"model_type": "llama"}, {}),
        ({"model_type": "llama"}, {"tokenizer_class": "GPT2Tokenizer", "add_prefix_space": False}),
        ({"model_type": "granitemoehybrid"}, {"tokenizer_class": "GPT2Tokenizer"}),
    ],
)
def test_a_tokenizer_is_the_one_that_autotokenizer_loads(tmp_path, model, own):
    from transformers import AutoTokenizer

    build_tokenizer(tmp_path)
    (tmp_path / "config.json").write_text(json.dumps(model))
    settings = json.loads((tmp_path / "tokenizer_config.json").read_text())
    (tmp_path / "tokenizer_config.json").write_text(json.dumps({**settings, **own}))
    ours, theirs = load_tokenizer(tmp_path), AutoTokenizer.from_pretrained(tmp_path)
    assert type(ours) is type(theirs)
    assert ours.backend_tokenizer.to_str() == theirs.backend_tokenizer.to_str()


@pytest.mark.long
def test_a_prompt_is_counted_without_loading_torch(tmp_path):
    build_tokenizer(tmp_path)
    (tmp_path / "config.json").write_text('{"model_type": "qwen2"}')
    code = (
        "import sys; from haloforge.model.rendering import load_tokenizer, render_prompt; "
        "render_prompt(load_tokenizer(sys.argv[1]), 'write main'); print('torch' in sys.modules)"
    )
    done = subprocess.run([sys.executable, "-c", code, tmp_path], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "False"


def test_a_folder_without_tokenizer_is_bad_input(tmp_path):
    with pytest.raises(BadInput, match=rf"the tokenizer in {tmp_path} does not load"):
        load_tokenizer(tmp_path)


@pytest.mark.parametrize("prefill", ["```python\n", "```python\ndef"])
def test_sentencepiece_neither_adds_nor_drops_a_space_around_a_prefill(tmp_path, prefill):
    answer = "```python\ndef f(): return 1\n```"
    tokenizer = build_published_tokenizer(tmp_path, "phi3", tmp_path, answer)
    prompt, learnt = render_example(tokenizer, "Write it.", answer, form=Form(prefill=prefill))
    assert tokenizer.decode(prompt + learnt).endswith(f"<|assistant|>\n{answer}<|end|>")
    rest = (prompt + learnt)[len(render_prompt(tokenizer, "Write it.", form=Form(prefill=prefill))) :]
    assert prefill + decode_answer(tokenizer, rest, continues=True) == answer


def test_an_answer_follows_an_empty_thought_that_only_the_prompt_has(tmp_path):
    tokenizer = build_tokenizer(tmp_path)
    opening = "assistant\n<|channel>thought\n<channel|>{%"
    tokenizer.chat_template = tokenizer.chat_template.replace("assistant\n{%", opening)
    prompt, learnt = render_example(tokenizer, "Sum it.", "int main")
    assert tokenizer.decode(prompt + learnt).endswith("<channel|>int main<|im_end|>")


@pytest.mark.parametrize(
    ("text", "learnt"),
    [
        ("int a;\n", "<|im_start|>int a;\n<|im_end|>"),
        ("<|im_start|>user\nint a;<|im_end|>\n", "<|im_start|>user\nint a;<|im_end|>"),
        ("int a;<|endoftext|>", "<|im_start|>int a;<|endoftext|>"),
    ],
)
@pytest.mark.parametrize("added", ["<|im_start|> $A", "<|im_start|> $A <|endoftext|>"])
def test_a_text_has_one_bos_and_one_end_whether_or_not_it_brings_them(tmp_path, added, text, learnt):
    from tokenizers.processors import TemplateProcessing

    tokenizer = build_tokenizer(tmp_path)
    marks = [(mark, tokenizer.convert_tokens_to_ids(mark)) for mark in ("<|im_start|>", "<|endoftext|>")]
    tokenizer.backend_tokenizer.post_processor = TemplateProcessing(single=added, special_tokens=marks)
    assert tokenizer.decode(render_text(tokenizer, text)) == learnt
