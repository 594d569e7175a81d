"""The matrix: a tiny random model of each architecture in the registry goes from training to a GGUF file.

Its adapter learns one answer by heart. vLLM and llama.cpp must then give exactly that answer, which they do only if
prompt, prefill, weights and end token all arrive. What a family cannot do must be as `SUPPORT` tells users.
"""

from __future__ import annotations

import asyncio
import importlib.util
import random
import shutil
import subprocess
import sys
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path

import pytest

from haloforge.config.blocks import ModelBlock
from haloforge.core.errors import BadInput
from haloforge.core.records import Form, SampleRequest, Task, TrainingExample, Turn
from haloforge.engine.launch import build_cpu_arguments
from haloforge.engine.settings import EngineSettings, serves_adapters
from haloforge.engine.sync_check import check_sync
from haloforge.export import check, job, llama_cpp
from haloforge.export.source import find_source
from haloforge.hardware.packages import read_pins
from haloforge.judge.kinds import get_form
from haloforge.model.architectures import SUPPORT, name_architecture
from haloforge.model.known import list_models
from haloforge.model.metadata import read_json_object
from haloforge.model.rendering import find_stop_token_ids, load_tokenizer, render_example, render_prompt
from haloforge.model.weight_files import WeightFiles
from haloforge.trainer import prefix_tree
from haloforge.trainer.merging import merge_adapter
from haloforge.trainer.model_trainer import ModelTrainer
from haloforge.trainer.plan import UpdatePlan
from haloforge.trainer.targets import find_linear_layers
from tests.support.published_layouts import build_published_model, dequantise_experts
from tests.support.published_tokenizers import LLAMA_CPP_PARTS, RECIPES, build_published_tokenizer
from tests.support.runtimes import serve_ollama
from tests.support.serving import serve_in_new_process
from tests.support.training import flat, settings

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::UserWarning")]

QUESTION, PREFILL, ANSWER = "Write a function.", "```python\ndef", "```python\ndef f(): return 1\n```"


class PrefilledPrompt(Task):
    form = Form(prefill=PREFILL)


TASKS = {"plain": Task("plain", QUESTION), "prefilled": PrefilledPrompt("prefilled", QUESTION)}
NOISE = {"float32": 1e-3, "bfloat16": 0.05}
"""In nats per token, what vLLM in each dtype may differ by from transformers in float32."""
OWN_CODE_IN_OLLAMA = [
    pytest.param(name, marks=pytest.mark.xdist_group(name))
    for name in ("qwen3", "qwen3_moe", "qwen3_8", "gemma4", "gpt_oss")
]
"""Families that Ollama 0.24 runs without llama.cpp, so that it may not load llama.cpp's files."""


@dataclass
class Family:
    """One tiny model, and what is made of it."""

    name: str
    folder: Path

    @property
    def base(self):
        return self.folder / "base"

    @property
    def architecture(self):
        return name_architecture(read_json_object(self.base / "config.json"))

    @property
    def support(self):
        return SUPPORT[self.architecture]

    @cached_property
    def tokenizer(self):
        return load_tokenizer(self.base, template=ModelBlock().template)

    @cached_property
    def examples(self):
        rendered = (render_example(self.tokenizer, QUESTION, ANSWER, form=get_form(task)) for task in TASKS.values())
        return [TrainingExample("", tuple(prompt), tuple(answer)) for prompt, answer in rendered]

    @cached_property
    def trainer(self):
        targets = find_linear_layers(str(self.base), False).names
        return ModelTrainer(settings(self.base, lora_target_modules=targets, served_dtype="float32"))

    @cached_property
    def adapter(self):
        """An adapter that knows the answer. The trainer keeps it."""
        self.trainer.start_adapter(None)
        plan = UpdatePlan(learning_rate=5e-3, batch_size=2, gradient_accumulation_steps=1, epochs=80, min_steps=0)
        self.trainer.update(self.examples, plan, self.folder / "adapter")
        return self.folder / "adapter"

    @cached_property
    def merged(self):
        merge_adapter(str(self.base), self.adapter, self.folder / "merged", "float32")
        return self.folder / "merged"


@pytest.fixture(scope="session")
def llama_cpp_files(tmp_path_factory):
    folder = tmp_path_factory.mktemp("llama.cpp")
    llama_cpp.fetch_source(folder, LLAMA_CPP_PARTS)
    return folder


@pytest.fixture(scope="session")
def torchvision(tmp_path_factory):
    """A folder with PyPI's torchvision. Its kernels are for CUDA, so the module that registers them is emptied."""
    folder, pin = tmp_path_factory.mktemp("torchvision"), f"torchvision=={read_pins('cuda')['torchvision']}"
    subprocess.run(
        [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--target", folder, pin], check=True
    )
    (folder / "torchvision/_meta_registrations.py").write_text("")
    return folder


@pytest.fixture(scope="module", params=[pytest.param(name, marks=pytest.mark.xdist_group(name)) for name in RECIPES])
def family(request, tmp_path_factory, llama_cpp_files):
    made = Family(request.param, tmp_path_factory.mktemp(request.param))
    tokenizer = build_published_tokenizer(made.base, made.name, llama_cpp_files, f"{QUESTION} {ANSWER}")
    build_published_model(made.base, made.name, tokenizer)
    return made


def test_prompt_prefill_and_end_token_are_those_of_its_own_template(family):
    tokenizer, end = family.tokenizer, RECIPES[family.name].end
    turns = [{"role": "user", "content": QUESTION}, {"role": "assistant", "content": ANSWER}]
    if tokenizer.chat_template:
        asked = tokenizer.apply_chat_template(turns[:1], tokenize=False, add_generation_prompt=True)
        answered = tokenizer.apply_chat_template(turns, tokenize=False).rpartition(ANSWER)[0]
    else:
        asked = answered = f"### Task\n{QUESTION}\n### Answer\n"
    answered = asked if asked.startswith(answered) else answered  # some leave out the empty thought of past answers

    def encode(text):
        return tokenizer.encode(text, add_special_tokens=False)

    assert render_prompt(tokenizer, QUESTION) == encode(asked)
    assert tokenizer.decode(render_prompt(tokenizer, QUESTION, form=Form(prefill=PREFILL))) == tokenizer.decode(
        encode(answered + PREFILL)
    )
    for example in family.examples:
        learnt = [*example.prompt_token_ids, *example.token_ids]
        assert tokenizer.decode(learnt) == tokenizer.decode(encode(answered + ANSWER + end))
        assert learnt[-1] in find_stop_token_ids(tokenizer, family.base)


def test_the_registry_names_the_layers_that_get_an_adapter(family):
    listed = {frozenset(m.targets) for m in list_models() if name_architecture(m.config) == family.architecture}
    assert frozenset(family.trainer.settings.lora_target_modules) in listed


def test_gradients_are_the_same_plain_packed_and_with_shared_prefixes(family, tmp_path, monkeypatch):
    import torch

    chance, trainer = random.Random(0), family.trainer

    def draw(count):
        return tuple(chance.randrange(5, 200) for _ in range(count))

    rows = [TrainingExample("", prompt, draw(3 + n)) for prompt in (draw(40), draw(31)) for n in range(3)]

    def step(packing, tree):
        """Return the gradients of one step, and the tokens that the model computed for them."""
        monkeypatch.setattr(prefix_tree, "MIN_SAVED_SHARE", 0.1 if tree else 1.0)
        trainer.start_adapter(tmp_path / "random")
        counts, plan = [], UpdatePlan(1e-3, batch_size=6, gradient_accumulation_steps=1, min_steps=0, number=1)
        with trainer._base.get_input_embeddings().register_forward_hook(
            lambda module, ids, _: counts.extend([ids[0].numel()] * module.training)
        ):
            trainer.update(rows, replace(plan, packing=packing), tmp_path / "out")
        return torch.cat([state["exp_avg"].flatten() for state in trainer.optimizer_state.values()]), sum(counts)

    trainer.write_random_adapter(tmp_path / "random")
    (plain, padded), (packed, in_row), (shared, in_tree) = step(False, False), step(True, False), step(False, True)
    assert max((packed - plain).norm(), (shared - plain).norm()) < 1e-3 * plain.norm()
    assert (in_row < padded, in_tree < padded) == (family.support.packing, family.support.prefix_tree)


def test_the_merge_has_the_bases_tensors_and_the_adapters_logits(family):
    before, after = WeightFiles(family.base).tensors, WeightFiles(family.merged).tensors
    assert {name: one.shape for name, one in after.items()} == {name: one.shape for name, one in before.items()}
    assert (family.merged / "LICENSE").read_text() == (family.base / "LICENSE").read_text()
    family.trainer.start_adapter(family.adapter)
    trained, untrained = (flat(family.trainer.score(family.examples, which)) for which in ("current", "none"))
    merged = ModelTrainer(replace(family.trainer.settings, model_dir=str(family.merged)))
    assert flat(merged.score(family.examples, "none")) == pytest.approx(trained, abs=1e-3)
    assert trained != pytest.approx(untrained, abs=1)


def test_vllm_serves_the_update_and_gives_the_answer(family, request):
    on_gpu, on_cpu = (serves_adapters("lora", family.base, on_gpu=gpu) for gpu in (True, False))
    assert family.support.sync == ("adapter" if on_cpu else "merged on a CPU" if on_gpu else "merged")
    needs = family.support.cpu_needs
    if "a GPU" in needs:
        with pytest.raises(BadInput, match="only on a GPU"):
            build_cpu_arguments(EngineSettings(str(family.merged)))
        return
    lacks_torchvision = "torchvision" in needs and importlib.util.find_spec("torchvision") is None
    model = family.base if on_cpu else family.merged
    engine = EngineSettings(
        str(dequantise_experts(model, family.folder / "unquantised") if "AMX" in needs else model),
        dtype="bfloat16" if "bfloat16" in needs else "float32",
        max_model_len=512,
        max_num_seqs=4,
        kv_cache_memory_bytes=2**26,
        lora=on_cpu,
        lora_modules=family.trainer.settings.lora_target_modules,
        template=ModelBlock().template,
    )
    requests = [
        SampleRequest(task.id, Task(task.id, QUESTION), 1, 0, 0, 0.0, 64, form=get_form(task))
        for task in TASKS.values()
    ]
    packages = request.getfixturevalue("torchvision") if lacks_torchvision else None
    exact, served, samples = serve_in_new_process(engine, family.adapter, family.examples, requests, packages)
    family.trainer.start_adapter(family.adapter)
    new, old = (family.trainer.score(family.examples, which).logprobs for which in ("current", "none"))
    assert check_sync(exact, served, new, old, NOISE[engine.dtype]).decided_by.endswith("and behaviour")
    for sample, example in zip(samples, family.examples, strict=True):
        assert sample.prompt_token_ids + sample.token_ids == example.prompt_token_ids + example.token_ids
        assert (sample.text.rpartition("</think>")[2].strip(), sample.finish_reason) == (ANSWER, "stop")


def test_its_gguf_file_is_quantised_and_gives_the_answer(family, tmp_path):
    def export(quantize):
        return job.export_model(str(family.adapter), "gguf", str(tmp_path / "out"), quantize=quantize, check=False)[0]

    if not family.support.quantised:
        with pytest.raises(BadInput, match="4 bits already"):
            export("q4_k_m")
    file = export("q4_k_m" if family.support.quantised else None)
    assert sorted(one.name for one in file.parent.iterdir()) == ["LICENSE", "Modelfile", file.name]
    source = replace(find_source(str(family.adapter), None, 0), tasks=TASKS)
    generation = source.config.generation.model_copy(update={"max_new_tokens": 64})
    source = replace(source, config=source.config.model_copy(update={"generation": generation}))
    answers = asyncio.run(check.answer_tasks(source, "gguf", file, family.base))
    assert {one.sample.prompt_id: one.sample.text.strip() for one in answers} == dict.fromkeys(TASKS, ANSWER)


@pytest.mark.skipif(not shutil.which("ollama"), reason="needs Ollama")
@pytest.mark.parametrize("family", OWN_CODE_IN_OLLAMA, indirect=True)
def test_ollama_gives_the_answer_or_the_export_warns(family, tmp_path, caplog):
    file, _ = job.export_model(str(family.adapter), "gguf", str(tmp_path / "out"), check=False)
    assert ("Ollama 0.24 cannot load" in caplog.text) == family.architecture.startswith(("qwen3_5", "qwen4"))
    if "Ollama 0.24 cannot load" in caplog.text:
        return
    with serve_ollama(tmp_path) as ollama:
        ollama.create(file.parent)
        reply = ollama.ask([Turn("user", QUESTION)])
    assert (reply.content.strip(), reply.has_ended) == (ANSWER, True)
