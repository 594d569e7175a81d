"""`haloforge models`: what is known of models, what fits, and their files, by a hub on loopback."""

from __future__ import annotations

import asyncio
import json
import re
import shutil
from dataclasses import replace
from pathlib import Path
from typing import get_args

import pytest

from haloforge.commands.models import list_
from haloforge.commands.plan import parse_gpu
from haloforge.config import RaftConfig, SftConfig, find_config, load, other_names
from haloforge.config.blocks import Method
from haloforge.core.errors import BadInput, RunStopped
from haloforge.hardware.devices import GIB, Gpu
from haloforge.hardware.formats import Device, apply_device_formats
from haloforge.hardware.measuring import HardwareBudget, measure_hardware
from haloforge.hardware.sizing import ASSUMED_PROMPT_TOKENS, Sizing
from haloforge.model.architectures import SUPPORT, name_architecture
from haloforge.model.hub import require_login, upload
from haloforge.model.known import COMMERCIAL_USE, find_known_model, list_models, read_families
from haloforge.model.shape import parse_model_shape
from haloforge.readiness import fit
from haloforge.registry import files
from haloforge.registry.managers import ModelManager
from haloforge.run.folders.output import resolve_config
from tests.support.architectures import INDEXER, MODELS
from tests.support.hub import hub
from tests.support.hub_uploads import TOKEN, uploads
from tests.support.paths import ROOT
from tests.support.published_tokenizers import RECIPES
from tests.support.tiny_models import build_model

PUBLISHED = {  # billions of weights, as the model cards say
    **{"qwen2.5-coder 0.5b": 0.494, "qwen2.5-coder 7b": 7.62, "qwen3-coder 30b-a3b": 30.5, "deepseek-coder 33b": 33.3},
    **{"codellama 13b": 13.0, "starcoder2 15b": 15.96, "llama 3.1-8b": 8.03, "llama 3.1-405b": 406},
    **{"mixtral 8x7b": 46.7, "falcon 40b": 41.3, "falcon3 7b": 7.46, "phi 4": 14.7},
    **{ "gpt-oss 120b": 116.8, "smollm 2-135m": 0.1345, "granite 4.0-350m": 0.352},
}  # fmt: skip


def test_the_sizes_of_known_models_give_their_published_numbers_of_weights():
    counted = {model.name: model.shape.weights / 1e9 for model in list_models() if model.name in PUBLISHED}
    assert counted == pytest.approx(PUBLISHED, rel=0.005)


def test_known_layers_for_adapters_are_those_that_models_of_that_architecture_have():
    known = {model.config["model_type"]: set(model.targets) for model in list_models()}
    shared = known.keys() & MODELS.keys()
    assert len(shared) >= 6
    assert {kind: known[kind] for kind in shared} == {kind: set(MODELS[kind][1]) for kind in shared}


@pytest.mark.parametrize("version", read_families()["gemma4"].models)
def test_the_sizes_of_gemma_4_give_the_weights_that_transformers_builds(version):
    import torch
    from transformers import Gemma4ForCausalLM, Gemma4TextConfig

    model = find_known_model("gemma4", version)
    every, layers = model.config.get("sliding_window_pattern", 6), range(1, model.shape.layers + 1)
    kinds = ["sliding_attention" if number % every else "full_attention" for number in layers]
    sizes = {"hidden_size_per_layer_input": 0, **model.config, "model_type": "gemma4_text", "layer_types": kinds}
    with torch.device("meta"):
        built = Gemma4ForCausalLM(Gemma4TextConfig(**sizes))
    assert model.shape.weights == pytest.approx(built.num_parameters(), rel=0.015)


@pytest.mark.parametrize("model", [m for m in list_models() if m.family in ("qwen3.6", "qwen3.8")], ids=lambda m: m.id)
def test_the_sizes_of_qwens_hybrid_models_give_the_weights_that_transformers_builds(model):
    import torch
    from transformers import AutoConfig, AutoModelForCausalLM

    sizes = {key: value for key, value in model.config.items() if value is not None}
    if model.version == "flash-next":
        sizes |= {**INDEXER, "indexer_head_dim": 256, "eos_token_id": 0}
    config = AutoConfig.for_model(sizes.pop("model_type") + "_text", **sizes)
    with torch.device("meta"):
        built = AutoModelForCausalLM.from_config(config)
    assert model.shape.weights == pytest.approx(built.num_parameters(), rel=0.005)


def test_the_list_says_what_the_matrix_found_but_calls_no_unusable_model_tested(capsys):
    list_(None, gpu=["A,24"])
    header, *lines = capsys.readouterr().out.splitlines()
    tested = {" ".join(line.split()[:2]): line[header.index("tested") :].partition(" ")[0] for line in lines}
    expected = {"llama 3.1-8b": "yes", "smollm 3-3b": "yes", "mixtral 8x7b": "limits", "gemma4 26b-a4b": "limits"}
    assert tested.items() >= (expected | {"llama 3.2-11b": "no", "llama 3.1-405b": "no"}).items()
    assert "limits of mixtral: on a CPU, vLLM restarts on a merged model after each training" in lines


def test_every_architecture_of_the_registry_is_in_the_matrix_and_in_the_docs_table():
    assert {name_architecture(model.config) for model in list_models() if not model.refused} == SUPPORT.keys()
    assert SUPPORT.keys() <= RECIPES.keys()
    rows = re.findall(r"^\| `(\w+)` \| [^|]+ \| (.+) \|$", (ROOT / "docs/reference/models.md").read_text(), re.M)
    words = {True: "yes", False: "no"}
    assert {name: cells.split(" | ")[-5:] for name, cells in rows if name not in get_args(Method)} == {
        name: [
            *(words[one.packing], words[one.prefix_tree], one.sync),
            *(", ".join(one.cpu_needs) or "–", "quantised" if one.quantised else "f16"),
        ]
        for name, one in SUPPORT.items()
    }


def test_vllm_serves_what_is_not_refused():
    from vllm import ModelRegistry

    served = ModelRegistry.get_supported_archs()
    for model in list_models():
        assert bool(set(model.config["architectures"]) & set(served)) == (model.refused is None), model.name


def test_a_version_a_default_and_a_hub_id_are_found_and_others_named():
    assert find_known_model("LLAMA", "3.2-1b").id == "meta-llama/Llama-3.2-1B-Instruct"
    assert find_known_model("qwen2.5-coder").version == "7b"
    assert find_known_model("qwen/qwen3-4b").name == "qwen3 4b"
    assert find_known_model("somebody/else") is None
    with pytest.raises(BadInput, match="did you mean 'deepseek-coder'"):
        find_known_model("deepseek-code")
    with pytest.raises(BadInput, match=r"llama has no version '3\.2-7b'; did you mean '3"):
        find_known_model("llama", "3.2-7b")


def test_a_card_that_no_model_keeps_busy_is_recommended_one_that_fits():
    """tests/hardware/test_cards.py has the usual case."""
    machine = measure_hardware([parse_gpu("A,5")])
    (model,) = fit.recommend_models(list_models(), machine, "raft", 1)
    found = fit.assess_model(model, machine)
    assert ("raft" in found.uses, "raft" in found.quick_uses) == (True, False)


@pytest.mark.parametrize(
    ("card", "ram_gib", "unasked", "asked"),
    [("A,24", 64, "7b", "3b"), ("A,24", 32, "7b", "3b"), ("A,16", 64, "1.5b", "3b"), ("A,48", 64, "7b", "7b")],
)
def test_a_non_commercial_model_is_recommended_only_if_asked_and_a_larger_one_stands_in(card, ram_gib, unasked, asked):
    machine = replace(measure_hardware([parse_gpu(card)]), total_ram=ram_gib * GIB)
    models = read_families()["qwen2.5-coder"].models.values()
    chosen = [fit.recommend_models(models, machine, "raft", any_licence=wanted)[0].version for wanted in (False, True)]
    assert chosen == [unasked, asked]


def test_a_model_of_an_unknown_licence_is_not_recommended_unasked():
    machine, models = measure_hardware([parse_gpu("A,24")]), read_families()["falcon3"].models.values()
    assert fit.recommend_models(models, machine, "raft") == []
    assert fit.recommend_models(models, machine, "raft", any_licence=True)
    assert {model.licence for model in list_models()} == {None, *COMMERCIAL_USE}


def test_a_cpu_is_recommended_granite_first():
    machine = HardwareBudget([], Device(gpu=False, bf16=False), 16 * GIB)
    assert fit.recommend_models(list_models(), machine, "raft")[0].id == "ibm-granite/granite-4.0-350m"


def test_mamba_sizes_without_mamba_layers_do_not_change_a_models_shape():
    model = find_known_model("granite")
    published = {"layer_types": ["attention"] * 28, "mamba_n_heads": 128, "mamba_d_head": 16, "mamba_d_state": 256}
    assert parse_model_shape({**model.config, **published}) == model.shape


def test_a_project_of_llamahome_adds_its_versions_and_memory(tmp_path):
    registry = {
        "llama": {"versions": ["3.2-1b", "4-1b"], "default_version": "3.2-1b", "min_gpu_memory": {"3.2-1b": 5}},
        "mine": {"versions": ["a"], "ids": {"a": "me/mine"}},
    }
    (tmp_path / "models.json").write_text(json.dumps(registry))
    known = read_families(tmp_path / "models.json")
    assert known["llama"].default == "3.2-1b"
    assert known["llama"].models["3.2-1b"].documented_gb == 5
    assert known["llama"].models["3.2-1b"].shape
    assert known["llama"].models["4-1b"].id is None
    assert known["mine"].models["a"].id == "me/mine"
    assert known["qwen3"] == read_families()["qwen3"]
    (tmp_path / "models.json").write_text('{"llama": []}')
    with pytest.raises(BadInput, match=r"models\.json must have an object for each model family"):
        read_families(tmp_path / "models.json")


@pytest.fixture(scope="module")
def model(tmp_path_factory):
    return build_model(tmp_path_factory.mktemp("registry") / "model", "llama")


@pytest.fixture
def cache(tmp_path, monkeypatch):
    """The hub's cache in a folder of the test's own; the client reads its settings once."""
    from huggingface_hub import constants

    monkeypatch.setattr(constants, "HF_HUB_CACHE", str(tmp_path / "hub"))
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", False)
    monkeypatch.chdir(tmp_path)

    def at(server):
        monkeypatch.setattr(constants, "ENDPOINT", server.url)
        monkeypatch.setattr(
            constants, "HUGGINGFACE_CO_URL_TEMPLATE", server.url + "/{repo_id}/resolve/{revision}/{filename}"
        )

    return at


def test_a_model_is_downloaded_checked_used_and_removed(model, cache, tmp_path):
    contents = {file.name: file.read_bytes() for file in model.iterdir()}
    repository = "HuggingFaceTB/SmolLM2-135M-Instruct"
    with hub({repository: contents}) as server:
        cache(server)
        manager = ModelManager()
        link = asyncio.run(_awaited(manager.download_model, "smollm", "2-135m"))
        assert link == manager.path("smollm", "2-135m")
        assert {file.name: file.read_bytes() for file in link.iterdir()} == contents
        assert files.find_model_folder(repository) == link.resolve()
        asked = len(server.fetched())
        assert manager.download_model("smollm", "2-135m") == link, "plain code gets the folder itself"
        assert len(server.fetched()) == asked, "nothing is fetched twice"
    assert manager.validate_model_files("smollm", "2-135m") is True
    (weights,) = link.resolve().glob("*.safetensors")
    whole = weights.read_bytes()
    weights.resolve().write_bytes(whole[:-9])
    assert manager.validate_model_files("smollm", "2-135m") is False
    weights.resolve().write_bytes(whole)
    manager.cleanup_model_files("smollm", "2-135m")
    assert not link.exists()
    with pytest.raises(BadInput, match="is not on this machine: haloforge models download smollm 2-135m"):
        files.find_model_folder("smollm", "2-135m")
    with pytest.raises(BadInput, match="is not on this machine"):
        files.remove_model("smollm", "2-135m")


def test_llamahomes_calls_take_its_names_and_say_in_async_code_what_they_say_elsewhere(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    manager = ModelManager()
    assert (manager.models_dir, manager.workspace_root) == (Path("data/models"), tmp_path)
    assert manager.validate_model_files(model_name="smollm", version="2-135m") is False

    async def documented():
        assert not manager.validate_model_files(model_name="smollm", version="2-135m")
        assert await manager.validate_model_files(model_name="smollm", version="2-135m") is False

    asyncio.run(documented())


def test_a_model_may_be_listed_by_its_hub_id(capsys):
    list_("HuggingFaceTB/SmolLM2-135M-Instruct")
    assert "smollm 2-360m" in capsys.readouterr().out
    with pytest.raises(SystemExit):
        list_("some/model")
    assert "haloforge plan --model some/model" in capsys.readouterr().err


def test_in_a_notebook_a_download_happens_without_await(model, cache):
    async def cell():
        folder = ModelManager().download_model("smollm", "2-135m")
        assert (folder / "config.json").is_file()
        assert await asyncio.create_task(ModelManager().download_model("smollm", "2-135m")) == folder

    contents = {file.name: file.read_bytes() for file in model.iterdir()}
    with hub({"HuggingFaceTB/SmolLM2-135M-Instruct": contents}) as server:
        cache(server)
        asyncio.run(cell())


async def _awaited(method, *arguments):
    return await method(*arguments)


def test_what_cannot_be_used_is_refused_before_its_weights_are_fetched(model, cache):
    config = json.loads((model / "config.json").read_text())
    contents = {file.name: file.read_bytes() for file in model.iterdir()}
    unknown = contents | {"config.json": json.dumps(config | {"architectures": ["NobodysModel"]}).encode()}
    large = contents | {"config.json": json.dumps(config | {"num_hidden_layers": 10**6, "hidden_size": 4096}).encode()}
    with hub({"me/unknown": unknown, "me/large": large, "me/whole": contents, "me/gated": None}) as server:
        cache(server)
        for name, said in {
            "me/unknown": "me/unknown cannot be used: this vLLM does not serve NobodysModel",
            "me/large": "me/large cannot be used: it needs several GPUs",
            "me/gated": "open only to those who accept its terms",
            "me/absent": "there is no model at",
        }.items():
            with pytest.raises(BadInput, match=said):
                files.download_model(name)
        assert not [name for name in server.fetched() if name.endswith(".safetensors")]
        with pytest.raises(BadInput, match=r"llama 3\.2-11b cannot be used: vLLM has dropped"):
            files.download_model("llama", "3.2-11b")
        with pytest.raises(BadInput, match=r"llama 3\.3-70b does not fit this machine: RAFT .* needs a GPU with 1\d\d"):
            files.download_model("llama", "3.3-70b", machine=measure_hardware([parse_gpu("A,24")]))
        server.sizes["model.safetensors"] = 10**16
        with pytest.raises(RunStopped, match="make room, or set HF_HOME"):
            files.download_model("me/whole")


FAULTS = {
    "model.safetensors missing or damaged": lambda folder: (folder / "model.safetensors").write_bytes(b"\0" * 40),
    "tokenizer": lambda folder: [file.unlink() for file in folder.glob("tokenizer*")],
    "engine": lambda folder: (folder / "config.json").write_text(
        json.dumps(json.loads((folder / "config.json").read_text()) | {"architectures": ["NobodysModel"]})
    ),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_each_fault_of_a_folder_is_named(model, tmp_path, fault):
    folder = shutil.copytree(model, tmp_path / "model")
    assert all(check.good for check in files.examine_model(folder))
    FAULTS[fault](folder)
    bad = [check for check in files.examine_model(folder) if not check.good]
    assert len(bad) == 1
    assert fault.split()[0] in f"{bad[0].name} {bad[0].found}"
    assert bad[0].remedy


def test_documented_names_of_settings_are_read(caplog):
    caplog.set_level("INFO")
    typed = {
        **{"lora_rank": 64, "lora_alpha": 16, "lora_dropout": 0.1, "bias": "none", "task_type": "CAUSAL_LM"},
        **{"training.batch_size": 4, "training.max_length": 512, "training.lora.r": 8},
    }  # fmt: skip
    with pytest.raises(BadInput, match=r"lora\.r is set twice, once as training\.lora\.r"):
        load(SftConfig, None, typed)
    del typed["lora_rank"]
    config = load(SftConfig, None, typed)
    assert (config.lora.r, config.lora.alpha, config.lora.dropout) == (8, 16, 0.1)
    assert (config.training.batch_size, config.data.max_seq_length) == (4, 512)
    assert "bias is ignored" in caplog.text
    assert load(RaftConfig, None, {"training.batch_size": 4}).training.batch_size == 4
    own = load(RaftConfig, None, {"verifier.args.bias": 0.1, "verifier.args.lora_rank": 3}).verifier.args
    assert own == {"bias": 0.1, "lora_rank": 3}, "a verifier of the user's may have any arguments"
    assert load(SftConfig, None, {"sparsity_ratio": 0.8}).method == "sparse"
    assert load(SftConfig, None, {"sparsity_ratio": 0.8, "method": "lora"}).method == "lora"
    assert load(SftConfig, None, {"load_in_8bit": False}).method == "lora"
    eight = load(SftConfig, None, {"load_in_8bit": True})
    assert (eight.method, eight.qlora.bits) == ("qlora", 8)
    with pytest.raises(BadInput, match="4 bits and for one in 8"):
        load(SftConfig, None, {"load_in_8bit": True, "load_in_4bit": True})
    with pytest.raises(BadInput, match="use_topk_attention is not possible"):
        load(SftConfig, None, {"use_topk_attention": True})


def test_variables_of_llamahome_count_where_nothing_else_is_said(tmp_path, monkeypatch, caplog):
    caplog.set_level("INFO")
    monkeypatch.chdir(tmp_path)
    for name, value in {
        **{"LLAMA_MODEL": "llama3.2", "LLAMA_MODEL_SIZE": "1b", "LLAMA_MAX_SEQ_LEN": "4096"},
        **{"LLAMA_MAX_BATCH_SIZE": "8", "LLAMAHOME_CACHE_SIZE": "1024", "LLAMA_MODEL_QUANT": "f16"},
    }.items():  # fmt: skip
        monkeypatch.setenv(name, value)
    (tmp_path / "c.yaml").write_text("data: {max_seq_length: 512}\n")
    typed = {"training.batch_size": 3}
    found = resolve_config(SftConfig, "c.yaml", typed).config
    assert found.model.name == "meta-llama/Llama-3.2-1B-Instruct"
    assert (found.data.max_seq_length, found.training.batch_size) == (512, 3)
    assert "ignored in the environment: LLAMAHOME_CACHE_SIZE, LLAMA_MODEL_QUANT" in caplog.text
    checkpoint = {"sft_checkpoint": "models/sft/final_model"}
    assert resolve_config(RaftConfig, None, checkpoint).config.model.name is None
    assert other_names.read_environment((), {"LLAMA_MODEL": "mine"}) == {"LLAMA_MODEL": {"model.name": "mine"}}


@pytest.mark.parametrize(
    ("preset", "gib", "version"),
    [("small_gpu", 8, "1.5b"), ("small_gpu", 12, "3b"), ("small_gpu", 24, "7b"), ("cuda_24gb", 24, "3b"),
     ("strix_halo", 62, "7b")],
)  # fmt: skip
def test_a_preset_fits_the_machine_that_it_is_for_beside_a_desktop(preset, gib, version):
    config = apply_device_formats(load(RaftConfig, find_config(f"{preset}.yaml")), fit.MODERN_GPU, fit.MODERN_GPU)
    gpu = Gpu(preset, "", gib * GIB, int((gib - (0.5 if gib == 8 else 1.2)) * GIB))
    with find_known_model("qwen2.5-coder", version).folder() as folder:
        assert Sizing(config, folder, ASSUMED_PROMPT_TOKENS, (gpu,)).fits()


def test_an_export_is_uploaded_as_a_private_model_by_those_who_are_logged_in(model, cache, monkeypatch, tmp_path):
    monkeypatch.setenv("HF_TOKEN_PATH", str(tmp_path / "none"))
    monkeypatch.delenv("HF_TOKEN", raising=False)
    with uploads() as server:
        cache(server)
        with pytest.raises(BadInput, match="hf auth login"):
            require_login("me/better")
        monkeypatch.setenv("HF_TOKEN", TOKEN)
        require_login("me/better")
        assert upload("me/better", model) == f"{server.url}/me/better"
    assert server.visibility == {"me/better": "private"}
    assert server.files == {file.name: file.read_bytes() for file in model.iterdir()}
    with pytest.raises(BadInput, match=f"is whole; upload it later: hf upload me/better {model}"):
        upload("me/better", model)  # the server is gone
    with pytest.raises(BadInput, match="write OWNER/NAME"):
        require_login("better")
