"""A model is asked in the form in which it was trained: by a further training, by a benchmark and after an export."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from haloforge.benchmark import local
from haloforge.benchmark.definition import Benchmark
from haloforge.config import RaftConfig, SftConfig
from haloforge.core.errors import BadInput
from haloforge.export.job import export_model
from haloforge.export.modelfile import build_modelfile
from haloforge.jobs.preparation.raft import check_run
from haloforge.jobs.preparation.sft import prepare_sft
from haloforge.jobs.preparation.tasks import read_tasks
from haloforge.model.checkpoint import resolve_start_point
from haloforge.model.metadata import MODEL_RECORD_FILE
from haloforge.model.prompt_format import inherit_prompt_format, record_prompt_format
from haloforge.model.rendering import load_tokenizer, render_prompt
from haloforge.run.folders.output import OutputFolder
from haloforge.run.folders.sft import SftFolder
from haloforge.run.reports.model_card import make_portable
from tests.support.tiny_models import build_adapter, build_model

QUESTION = "Print 1 in Python."
OWN_TEMPLATE = (
    "{{ mood }}{% for message in messages %}[{{ message.role }}] {{ message.content }} {% endfor %}"
    "{% if add_generation_prompt %}[assistant]{% endif %}"
)
TRAINED_WITH = {
    "model": {"chat_template": OWN_TEMPLATE, "chat_template_kwargs": {"mood": "calm"}},
    "generation": {"system_prompt": "Be brief."},
}
AS_TRAINED = f"calm[system] Be brief. [user] {QUESTION} [assistant]"


@pytest.fixture(scope="module")
def base(tmp_path_factory):
    return build_model(tmp_path_factory.mktemp("base"))


@pytest.fixture(scope="module")
def bare_adapter(base, tmp_path_factory):
    return build_adapter(base, tmp_path_factory.mktemp("adapter"))


@pytest.fixture
def trained(base, bare_adapter, tmp_path, monkeypatch):
    """An adapter as a training leaves it, but away from its output folder."""
    monkeypatch.chdir(tmp_path)
    row = {"prompt": QUESTION, "language": "python", "tests": [{"input": "", "output": "1"}]}
    (tmp_path / "tasks.jsonl").write_text(json.dumps(row) + "\n")
    (tmp_path / "rows.jsonl").write_text(json.dumps({"prompt": QUESTION, "completion": "print(1)"}) + "\n")

    adapter = shutil.copytree(bare_adapter, tmp_path / "trained")
    record_prompt_format(adapter, SftConfig.model_validate(TRAINED_WITH))
    make_portable(adapter, base, "trained")
    return adapter


def ask_in_raft(start, stored_identity=None, **settings):
    config = RaftConfig.model_validate({"sft_checkpoint": str(start), "prompts": "tasks.jsonl", **settings})
    return check_run(config, stored_identity)[1].first_prompt.text


def ask_in_sft(model, is_resumed=False):
    config = SftConfig.model_validate({"model": {"name": str(model)}, "data": {"train_file": "rows.jsonl"}})
    folder = SftFolder(Path(config.output_dir))
    if is_resumed:
        folder.statistics["run"]["identity"] = {"start_digest": ""}
    return prepare_sft(config, folder).first_prompt.text


def ask_in_benchmark(model, output, monkeypatch):
    """Run a benchmark up to the start of Ray, and return the prompt as its engine would render it."""
    asked = []

    async def fake_sampling(benchmark, start, *_):
        config = benchmark.config
        tokenizer = load_tokenizer(start.base_dir, template=config.model.template)
        asked.append(tokenizer.decode(render_prompt(tokenizer, QUESTION, config.generation.system_prompt)))
        return [], [], {}, "float32"

    monkeypatch.setattr(local, "_sample_and_verify", fake_sampling)
    benchmark = Benchmark(RaftConfig(), "tasks", read_tasks("tasks.jsonl"), output)
    local.measure_local_model(benchmark, str(model), fresh=False, quiet=True)
    return asked[0]


def ask_with_transformers(model):
    from transformers import AutoTokenizer

    messages = [{"role": "user", "content": QUESTION}]
    return AutoTokenizer.from_pretrained(model).apply_chat_template(
        messages, tokenize=False, add_generation_prompt=True
    )


def test_training_benchmark_and_export_ask_a_model_as_it_was_trained(trained, tmp_path, monkeypatch):
    exported, _ = export_model(str(trained), "merged", "exported", check=False)

    assert ask_in_raft(trained) == AS_TRAINED
    assert ask_in_sft(trained) == AS_TRAINED
    assert ask_in_benchmark(trained, tmp_path / "result.json", monkeypatch) == AS_TRAINED
    assert ask_with_transformers(exported) == AS_TRAINED
    assert ask_in_raft(exported) == AS_TRAINED
    assert 'SYSTEM """Be brief."""' in build_modelfile(exported, "model.gguf", {})


def test_what_the_user_sets_comes_first(trained):
    assert ask_in_raft(trained, generation={"system_prompt": None}) == f"calm[user] {QUESTION} [assistant]"
    assert ask_in_raft(trained, model={"chat_template_kwargs": {"mood": "wild"}}).startswith("wild[system] Be brief.")
    assert ask_in_raft(trained, model={"chat_template": None}).startswith("<|im_start|>system\nBe brief.")


def test_work_that_began_in_the_bases_format_goes_on_in_it(trained, base, tmp_path, monkeypatch):
    as_the_base = ask_with_transformers(base)
    assert ask_in_raft(trained, stored_identity={"seed": 0}) == as_the_base
    assert ask_in_sft(trained, is_resumed=True) == as_the_base

    result = tmp_path / "result.json"
    ask_in_benchmark(trained, result, monkeypatch)
    file = tmp_path / "result.samples/identity.json"
    record = json.loads(file.read_text())
    earlier = record["model"] | record["prompt_form"]
    del earlier["model"]["chat_template"]
    earlier["model"]["chat_template_kwargs"] = {}
    earlier["generation"]["system_prompt"] = None
    file.write_text(json.dumps(earlier))
    for _ in range(2):
        assert ask_in_benchmark(trained, result, monkeypatch) == as_the_base


def test_a_model_of_an_earlier_release_has_its_format_in_the_output_folder(trained, bare_adapter, tmp_path):
    shutil.copytree(bare_adapter, tmp_path / "sft/final_model")
    shutil.copytree(bare_adapter, tmp_path / "sft/downloaded")
    config = SftConfig.model_validate({"generation": {"system_prompt": "Be brief."}})
    OutputFolder(tmp_path / "sft").write_config(config.model_dump(mode="json"))

    assert "Be brief." in ask_in_raft(tmp_path / "sft")
    assert "Be brief." not in ask_in_raft(tmp_path / "sft/downloaded")


def test_another_trainers_template_is_found_in_the_tokenizers_config_with_its_own_end_token(trained, bare_adapter):
    adapter = shutil.copytree(bare_adapter, trained.with_name("foreign"))
    template = "{% for message in messages %}{{ message.content }}{{ eos_token }}{% endfor %}"
    (adapter / "tokenizer_config.json").write_text(json.dumps({"chat_template": template, "eos_token": "<|im_start|>"}))

    assert ask_in_raft(adapter) == f"{QUESTION}<|im_start|>"


def test_an_adapter_with_its_bases_template_inherits_nothing(base, bare_adapter, tmp_path):
    adapter = shutil.copytree(bare_adapter, tmp_path / "adapter")
    record_prompt_format(adapter, RaftConfig())
    make_portable(adapter, base, "adapter")

    assert inherit_prompt_format(RaftConfig(), resolve_start_point(adapter)) == RaftConfig()


def test_the_export_of_a_model_without_a_chat_template_gets_one_for_its_system_prompt(tmp_path):
    adapter = build_adapter(build_model(tmp_path / "base", chat=False), tmp_path / "adapter")
    record_prompt_format(adapter, SftConfig.model_validate({"generation": {"system_prompt": "Be brief."}}))

    exported, _ = export_model(str(adapter), "merged", str(tmp_path / "exported"), check=False)

    assert ask_with_transformers(exported) == f"Be brief.\n\n### Task\n{QUESTION}\n### Answer\n"


def test_a_damaged_record_is_refused(trained):
    (trained / MODEL_RECORD_FILE).write_text("{")

    with pytest.raises(BadInput, match=f"{MODEL_RECORD_FILE} is damaged"):
        ask_in_raft(trained)
