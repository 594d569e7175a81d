"""Engine and trainer take turns: the loop with the real actors and a tiny model, on a CPU."""

from __future__ import annotations

import asyncio

import pytest

from haloforge.actors.cluster import connect, pin_to_node
from haloforge.actors.generator import RayGenerator
from haloforge.actors.trainer import RayTrainer
from haloforge.core.records import PASSED, TrainingExample, VerifyResult
from haloforge.engine.settings import EngineSettings, serves_adapters
from haloforge.model.checkpoint import is_complete_adapter
from haloforge.run.loop.raft import run_raft
from haloforge.trainer.plan import UpdatePlan
from haloforge.trainer.settings import TrainerSettings
from tests.support.fake_runs import make_run
from tests.support.fakes import FakeVerifier
from tests.support.tiny_models import ALL_PROJECTIONS, build_model
from tests.support.training import adapter_tensors

pytestmark = pytest.mark.xdist_group("actors")


class Content(FakeVerifier):
    """Everything passes."""

    async def verify(self, sample, prompt):
        return VerifyResult(True, 1.0, status=PASSED, code=sample.text)


def test_a_trainer_that_slept_and_held_a_random_adapter_goes_on_with_the_fresh_one(tmp_path):
    import torch

    from haloforge.trainer import offload
    from haloforge.trainer.model_trainer import ModelTrainer

    trainer = ModelTrainer(TrainerSettings(str(build_model(tmp_path / "model")), dtype="float32"))
    sequences = [TrainingExample("x", (5, 6), tuple(range(10, 40)))]
    fresh, before = adapter_tensors(trainer), trainer.score(sequences)
    trainer.write_random_adapter(tmp_path / "random")
    assert is_complete_adapter(tmp_path / "random")
    assert all(tensor.any() for tensor in adapter_tensors(trainer).values())
    assert trainer.score(sequences).logprobs != before.logprobs
    assert trainer.score(sequences, "none").logprobs == before.logprobs
    offload.sleep(trainer)
    offload.wake(trainer)
    trainer.restore(None, None)
    after = adapter_tensors(trainer)
    assert after.keys() == fresh.keys()
    assert all(torch.equal(after[name], fresh[name]) for name in fresh)


def test_weights_kept_on_the_host_are_not_copied_back_from_the_device():
    """A spoilt copy stands for that on the GPU."""
    import torch

    from haloforge.trainer.offload import HostWeights

    layer, kept = torch.nn.Linear(4, 4).requires_grad_(False), HostWeights()
    before = layer.weight.clone()
    kept.leave_gpu(layer)
    first = layer.weight.data_ptr()
    layer.weight.data = torch.full((4, 4), torch.nan)
    kept.leave_gpu(layer)
    assert torch.equal(layer.weight, before)
    assert layer.weight.data_ptr() == first


def play(tmp_path, engine, settings, watch=lambda generator: None, cycles=1):
    """A run with the real engine and trainer, where every answer passes; returns its statistics."""

    async def play_here(cluster):
        place = pin_to_node(cluster.here)
        trainer = RayTrainer(settings, UpdatePlan(learning_rate=1e-2), place, {}, sleeps=engine.sleep_mode != "no")
        generator = RayGenerator(engine, place, {})
        await trainer.start()
        await generator.start()
        watch(generator)
        run = make_run(tmp_path / "run", generator, Content(), trainer, held_out={}, num_cycles=cycles)
        run.config.generation.max_new_tokens = 100
        run.merged = settings.merged
        try:
            return await run_raft(run)
        finally:
            run.folder.close()
            await asyncio.gather(generator.close(), trainer.close())

    with connect("test-turns") as cluster:
        return asyncio.run(play_here(cluster))


@pytest.mark.long
def test_a_cycle_whose_engine_ends_while_the_trainer_works_passes_the_sync_check(tmp_path, monkeypatch):
    monkeypatch.delenv("RAY_ADDRESS", raising=False)
    model = str(build_model(tmp_path / "model"))
    engine = EngineSettings(
        model, dtype="float32", max_model_len=192, max_num_seqs=16, max_lora_rank=6, sleep_mode="restart"
    )
    trainer = TrainerSettings(
        model, lora_r=6, lora_target_modules=ALL_PROJECTIONS, dtype="float32", served_dtype="float32"
    )
    slept = []

    def watch(generator):
        sleep = generator.sleep

        async def watch_sleep():
            await sleep()
            slept.append((await generator.status())["doing"])

        generator.sleep = watch_sleep

    cycle = play(tmp_path, engine, trainer, watch)["cycles"][1]
    assert [doing.endswith("while the trainer works") for doing in slept] == [True] * 2, (
        "at the start, and in the cycle"
    )
    assert cycle["swap"]["proof"]["decided_by"] == "exact and behaviour"
    assert cycle["swap"]["proof"]["tensors"] == 28
    assert not (tmp_path / "run/random").exists()


EXPERTS = {"head_dim": 32, "num_experts": 4, "num_experts_per_tok": 2, "moe_intermediate_size": 32}
ARCHITECTURES = {
    "phi3": ({}, ("qkv_proj", "o_proj", "gate_up_proj", "down_proj"), 16),
    "starcoder2": ({}, ("q_proj", "k_proj", "v_proj", "o_proj", "c_fc", "c_proj"), 24),
    "qwen3_moe": (EXPERTS, ("q_proj", "k_proj", "v_proj", "o_proj"), 0),
    "mistral": ({}, ALL_PROJECTIONS, 28),
    "qwen3": ({"head_dim": 32}, ALL_PROJECTIONS, 28),
}
"""More keys of the config, the layers with an adapter, and the tensors that two layers then have."""


@pytest.mark.long
@pytest.mark.parametrize("architecture", ARCHITECTURES)
def test_a_cycle_with_a_model_of_another_architecture_passes_the_sync_check(tmp_path, monkeypatch, architecture):
    monkeypatch.delenv("RAY_ADDRESS", raising=False)
    more, modules, tensors = ARCHITECTURES[architecture]
    model = str(build_model(tmp_path / "model", architecture, **more))
    lora = serves_adapters("lora", model, on_gpu=False)
    engine = EngineSettings(model, dtype="float32", max_model_len=192, max_num_seqs=16, lora=lora, lora_modules=modules)
    trainer = TrainerSettings(
        model, lora_target_modules=modules, dtype="float32", served_dtype="float32", merged=not lora
    )
    check = play(tmp_path, engine, trainer)["cycles"][1]["swap"]["proof"]
    served = "exact" if lora else "merged model"
    assert (check["decided_by"], check["tensors"]) == (f"{served} and behaviour", tensors)


@pytest.mark.long
@pytest.mark.parametrize(("method", "dtype"), [("dora", "float32"), ("full", "bfloat16"), ("sparse", "float32")])
def test_what_the_engine_cannot_serve_as_an_adapter_reaches_it_as_a_full_model(tmp_path, monkeypatch, method, dtype):
    monkeypatch.delenv("RAY_ADDRESS", raising=False)
    model = str(build_model(tmp_path / "model", dtype=dtype))
    engine = EngineSettings(model, dtype=dtype, max_model_len=192, max_num_seqs=16, lora=False)
    trainer = TrainerSettings(
        model, method=method, lora_target_modules=ALL_PROJECTIONS, dtype=dtype, served_dtype=dtype, merged=True
    )
    statistics = play(tmp_path, engine, trainer, cycles=2)
    for cycle in statistics["cycles"][1:]:
        check = cycle["swap"]["proof"]
        assert check["decided_by"] == "merged model and behaviour"
        assert check["exact"]["dtype"] == dtype
        assert 0 <= check["exact"]["lost"] < 0.5
        assert check["rms_new"] < check["rms_old"]
