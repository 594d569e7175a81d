"""An exported model is asked as it was trained, and its answer ends, in the runtimes of every format.

Each tiny model learns one dialogue by heart, and repeats it only if prompt, weights and end token all arrive.
"""

from __future__ import annotations

import asyncio
import json
import shutil
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path

import pytest

from haloforge.config import RaftConfig
from haloforge.core.records import ToolCall, ToolUse, TrainingExample, Turn
from haloforge.export import check, job
from haloforge.export.modelfile import build_modelfile
from haloforge.export.source import ExportSource
from haloforge.judge.messages import format_messages
from haloforge.judge.tasks.prompts import parse_task
from haloforge.model.checkpoint import StartPoint, find_model
from haloforge.model.prompt_format import record_prompt_format
from haloforge.model.rendering import format_conversation, load_tokenizer, render_example, shows_schemas
from haloforge.model.tool_results import ResultEncoder
from haloforge.trainer.model_trainer import ModelTrainer
from haloforge.trainer.plan import UpdatePlan
from tests.support.published_tokenizers import read_trl_template, train_sentencepiece
from tests.support.runtimes import MAX_TOKENS, serve_llama_cpp, serve_ollama, split_off_thoughts
from tests.support.tiny_models import CHATML, build_model, give_tokenizer
from tests.support.tool_models import MOVE, MOVE_ARGUMENTS, PUBLISHED_TEMPLATES, SCHEMA, build_template_tokenizer
from tests.support.training import settings

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("runtimes"), pytest.mark.filterwarnings("ignore::UserWarning")]
needs_ollama = pytest.mark.skipif(not shutil.which("ollama"), reason="needs Ollama")
needs_llama_server = pytest.mark.skipif(not shutil.which("llama-server"), reason="needs llama-server")

QUESTION = Turn("user", "Move the bolts.\n")
RESULT = Turn("tool", "moved 17", tool_name="move")
THOUGHT = "They are heavy."
ANSWER = "All are moved."
CALL = ToolCall("move", json.dumps(MOVE_ARGUMENTS))


@dataclass(frozen=True)
class Kind:
    template: str | None
    thinks: bool = False
    has_tools: bool = False
    epochs: int = 80
    config: dict = field(default_factory=dict)


KINDS = {
    "base": Kind(None),
    "chat": Kind(read_trl_template("smollm2"), config={"generation": {"system_prompt": "Be brief."}}),
    "thinking": Kind(read_trl_template("qwen3"), thinks=True),
    "tools": Kind(read_trl_template("qwen2_5"), has_tools=True),
    "thinking with XML calls": Kind(read_trl_template("qwen3_8_v2"), thinks=True, has_tools=True, epochs=140),
    "episodes without thoughts": Kind(
        read_trl_template("qwen3"),
        has_tools=True,
        config={"model": {"chat_template_kwargs": {"enable_thinking": False}}, "episodes": {"tools": ["python"]}},
    ),
}


@dataclass
class Trained:
    kind: Kind
    folder: Path

    @cached_property
    def config(self):
        return RaftConfig.model_validate(self.kind.config)

    @cached_property
    def tokenizer(self):
        return load_tokenizer(self.folder / "base", template=self.config.model.template)

    @property
    def tools(self):
        return [MOVE] if self.kind.has_tools else None

    @cached_property
    def steps(self):
        """For each turn of the model: the conversation before it, the turn, and its tokens in training."""
        thought = f"<think>\n{THOUGHT}\n</think>\n\n" if self.kind.thinks else ""
        answer = Turn("assistant", thought + ANSWER)
        if not self.kind.has_tools:
            follow_up = [QUESTION, answer, Turn("user", "And the nuts?")]
            return [self._render([QUESTION], answer), self._render(follow_up, answer)]

        call = Turn("assistant", thought, (CALL,))
        first = self._render([QUESTION], call)
        turns, _, second = self._render([QUESTION, call, RESULT], answer)
        if self.config.episodes.has_tools:  # an episode only appends tokens
            result_ids = ResultEncoder(str(self.folder / "base"), self.config.model).encode([RESULT])
            second = replace(second, prompt_token_ids=(*first[2].prompt_token_ids, *first[2].token_ids, *result_ids))
        return [first, (turns, answer, second)]

    def _render(self, turns, reply):
        asked = max(index for index, turn in enumerate(turns) if turn.role == "user")
        tool_use = ToolUse(schemas=tuple(map(json.dumps, self.tools or ())), turns=tuple(turns[asked + 1 :]))
        system_prompt = self.config.generation.system_prompt
        prompt, answer = render_example(
            self.tokenizer, turns[asked].text, reply.text, system_prompt, turns[:asked], None, tool_use, reply.calls
        )
        return turns, reply, TrainingExample("", tuple(prompt), tuple(answer))

    def train(self):
        trainer = ModelTrainer(settings(self.folder / "base", served_dtype="float32"))
        trainer.start_adapter(None)
        epochs = self.kind.epochs
        plan = UpdatePlan(learning_rate=5e-3, batch_size=2, gradient_accumulation_steps=1, epochs=epochs, min_steps=0)
        trainer.update([example for _, _, example in self.steps], plan, self.folder / "adapter")
        record_prompt_format(self.folder / "adapter", self.config)

    def export(self, form):
        out = str(self.folder / form)
        return job.export_model(str(self.folder / "adapter"), form, out, check=False, config=self.config)[0]

    @cached_property
    def gguf(self):
        return self.export("gguf")


def fetch_tokenizer():
    """The vocabulary comes from the hub, because llama.cpp takes only those that it knows."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("huggingface_hub.constants.HF_HUB_OFFLINE", False)
        return load_tokenizer(find_model("HuggingFaceTB/SmolLM2-135M-Instruct"))


@pytest.fixture(scope="module", params=KINDS)
def trained(request, tmp_path_factory):
    tokenizer = fetch_tokenizer()
    model = Trained(KINDS[request.param], tmp_path_factory.mktemp("model"))
    tokenizer.add_tokens(["<think>", "</think>", "<tool_call>", "</tool_call>"])
    tokenizer.chat_template = model.kind.template
    tokenizer.eos_token = "<|im_end|>" if model.kind.template else "<|endoftext|>"

    base = build_model(model.folder / "base", "llama", chat=False, tie_word_embeddings=False)
    give_tokenizer(base, tokenizer)
    model.train()
    return model


@pytest.fixture(scope="module")
def ollama(tmp_path_factory):
    with serve_ollama(tmp_path_factory.mktemp("ollama")) as server:
        yield server


def check_server(server, trained):
    for turns, expected, example in trained.steps:
        assert server.render(turns, trained.tools) == trained.tokenizer.decode(example.prompt_token_ids)
        reply = server.ask(turns, trained.tools)
        assert reply.prompt_tokens == len(example.prompt_token_ids)
        assert reply.thought.strip() == (THOUGHT if trained.kind.thinks else "")
        assert reply.content.strip() == ("" if expected.calls else ANSWER)
        assert reply.calls == ([("move", MOVE_ARGUMENTS)] if expected.calls else [])
        assert reply.has_ended


@needs_ollama
def test_ollama_asks_as_in_training(trained, ollama):
    ollama.create(trained.gguf.parent)
    check_server(ollama, trained)


@needs_llama_server
def test_llama_cpp_asks_as_in_training(trained):
    with serve_llama_cpp(trained.gguf) as server:
        check_server(server, trained)


@needs_ollama
@needs_llama_server
def test_a_template_without_bos_or_system_role_and_with_its_own_end_token_is_followed(tmp_path, ollama):
    from transformers import GemmaTokenizer

    refusal = "{% if messages[0]['role'] == 'system' %}{{ raise_exception('no system role') }}{% endif %}"
    template = refusal + CHATML.replace("<|im_end|>", "<|over|>")
    trained = Trained(Kind(template, config=KINDS["chat"].config), tmp_path)

    marks = ["<|im_start|>", "<|over|>"]
    base = build_model(tmp_path / "base", "gemma3_text", layers=6, head_dim=32, query_pre_attn_scalar=32)
    for file in ("tokenizer.json", "tokenizer_config.json"):
        (base / file).unlink()
    train_sentencepiece(base, f"{QUESTION.text} {ANSWER}", "gemma", marks)
    tokenizer = GemmaTokenizer.from_pretrained(base)
    tokenizer.add_special_tokens({"additional_special_tokens": marks})
    tokenizer.add_bos_token = True
    tokenizer.chat_template = template
    give_tokenizer(base, tokenizer)
    trained.train()

    with serve_llama_cpp(trained.gguf) as server:
        check_server(server, trained)
    ollama.create(trained.gguf.parent)
    check_server(ollama, trained)


def format_for_library(turns):
    """A library returns the model's text unparsed, and takes a thought back under the template's own key."""
    return split_off_thoughts(format_messages(turns), "reasoning_content")


def test_transformers_asks_the_merged_model_as_in_training(trained):
    from transformers import AutoModelForCausalLM, AutoTokenizer

    folder = trained.export("merged")
    tokenizer = AutoTokenizer.from_pretrained(folder)
    model = AutoModelForCausalLM.from_pretrained(folder)
    for turns, _, example in trained.steps:
        messages = format_for_library(turns)
        prompt = tokenizer.apply_chat_template(messages, trained.tools, add_generation_prompt=True, return_tensors="pt")
        (sequence,) = model.generate(**prompt, max_new_tokens=MAX_TOKENS, do_sample=False).tolist()
        assert sequence == [*example.prompt_token_ids, *example.token_ids]


def test_onnxruntime_asks_as_in_training(trained):
    import onnxruntime_genai as genai

    model = genai.Model(str(trained.export("onnx")))
    tokenizer = genai.Tokenizer(model)
    tools = {"tools": json.dumps(trained.tools)} if trained.tools else {}
    for turns, _, example in trained.steps:
        prompt = tokenizer.apply_chat_template(json.dumps(format_for_library(turns)), **tools)
        assert prompt == trained.tokenizer.decode(example.prompt_token_ids)

        options = genai.GeneratorParams(model)
        options.set_search_options(max_length=len(example.prompt_token_ids) + MAX_TOKENS, do_sample=False)
        generator = genai.Generator(model, options)
        generator.append_tokens(tokenizer.encode(prompt))
        while not generator.is_done():
            generator.generate_next_token()
        learnt = [*example.prompt_token_ids, *example.token_ids]
        assert generator.get_sequence(0).tolist() in (learnt, learnt[:-1])


@pytest.mark.parametrize("trained", ["episodes without thoughts"], indirect=True)
@pytest.mark.parametrize("form", job.EXPORT_FORMATS)
def test_the_check_plays_episodes_in_every_format(trained, form, tmp_path, home):
    parameters = "source: str, count: int, bins: list[int], gently: bool"
    described = "".join(f"        {name}: Its {name}.\n" for name in MOVE_ARGUMENTS)
    code = f'def move({parameters}):\n    """Move.\n\n    Args:\n{described}    """\n    return "{RESULT.text}"\n'
    (tmp_path / "stock.py").write_text(code)

    config = trained.config.with_values({"episodes.tools": ["stock.py"], "generation.max_new_tokens": 2 * MAX_TOKENS})
    task = parse_task({"id": "a", "prompt": QUESTION.text, "answer": ANSWER}).with_schemas((json.dumps(MOVE),))
    start = StartPoint(str(trained.folder / "base"))
    source = ExportSource(start, "model", config, {"a": task}, has_tools=True, working_folder=tmp_path)

    written, _ = job.export_model(
        str(trained.folder / "adapter"), form, str(tmp_path / "out"), check=False, config=config
    )
    model = Path(start.base_dir) if form == "gguf" else written
    (judged,) = asyncio.run(check.answer_tasks(source, form, written, model))
    assert (judged.sample.text.strip(), judged.sample.episode.calls, judged.sample.episode.failures) == (ANSWER, 1, {})
    _, _, last_turn = trained.steps[-1]
    assert judged.sample.prompt_token_ids + judged.sample.token_ids == last_turn.prompt_token_ids + last_turn.token_ids


CHATS = [
    [Turn("user", " Add two numbers.\n")],
    [
        Turn("system", "Be brief.\n"),
        QUESTION,
        Turn("assistant", "Yes.\n"),
        QUESTION,
        Turn("assistant", "No."),
        QUESTION,
    ],
]
EPISODE = [QUESTION, Turn("assistant", "I will.", (CALL, CALL)), RESULT, RESULT, Turn("assistant", "", (CALL,)), RESULT]
EPISODES = [[QUESTION], EPISODE, [Turn("system", "Be brief."), *EPISODE, Turn("assistant", "Done."), QUESTION]]


@pytest.fixture(scope="module")
def untrained_export(tmp_path_factory):
    folder = tmp_path_factory.mktemp("untrained")
    give_tokenizer(build_model(folder / "model", "llama", chat=False), fetch_tokenizer())
    file, _ = job.export_model(str(folder / "model"), "gguf", str(folder / "out"), check=False)
    return file


@needs_ollama
@pytest.mark.parametrize("name", PUBLISHED_TEMPLATES)
def test_ollama_repeats_a_published_template_or_the_export_warns(name, untrained_export, ollama, tmp_path, caplog):
    tokenizer = build_template_tokenizer(tmp_path, name)
    (untrained_export.parent / "Modelfile").write_text(build_modelfile(tmp_path, untrained_export.name, {}))
    ollama.create(untrained_export.parent)

    for turns in CHATS:
        assert ollama.render(turns) == format_conversation(tokenizer, turns)
    if "enable_thinking" in tokenizer.chat_template:
        without_thoughts = load_tokenizer(tmp_path, template={"enable_thinking": False})
        assert ollama.render(CHATS[1], think=False) == format_conversation(without_thoughts, CHATS[1])

    schemas = [json.dumps(MOVE), json.dumps(SCHEMA)]
    if shows_schemas(tokenizer, schemas) and "Ollama 0.30 or later" not in caplog.text:
        for turns in EPISODES:
            assert ollama.render(turns, [MOVE, SCHEMA]) == format_conversation(tokenizer, turns, schemas=schemas)
