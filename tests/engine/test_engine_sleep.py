"""The engine around a vLLM that is a fake: it sleeps, wakes, runs out of memory, and says why it did not start."""

from __future__ import annotations

import asyncio
import os
from types import SimpleNamespace

import pytest

from haloforge.core.errors import BadInput, ProcessLost, RunStopped
from haloforge.core.records import TrainingExample
from haloforge.engine import output, vllm_internals
from haloforge.engine.engine import VllmEngine
from haloforge.engine.launch import set_environment
from haloforge.engine.settings import EngineSettings

SEQUENCES = [TrainingExample(str(i), (1, 2), (3, 4)) for i in range(6)]


class FakeVllm:
    """Scores every token -1; `dies_with` more than so many requests at once, as a GPU without memory does."""

    errored = False

    def __init__(self, log, scratch, dies_with=None):
        self.log, self.scratch, self.dies_with = log, scratch, dies_with
        self.loras, self.running, self.asleep, self.dead = [], 0, False, False

    async def generate(self, prompt, params, id, lora_request=None):
        from vllm.v1.engine.exceptions import EngineDeadError

        assert not self.asleep
        self.running += 1
        await asyncio.sleep(0.05)  # so that the requests run at the same time
        if self.dies_with is not None and self.running > self.dies_with and not self.dead:
            self.dead = True
            (self.scratch / "output.txt").write_text(
                "(Worker pid=7) ERROR 12-19 core.py:1] torch.OutOfMemoryError: CUDA out of memory. Tried 2 GiB\n"
                "(EngineCore pid=6) RuntimeError: Worker failed. See root cause above.\n"
            )
        if self.dead:
            raise EngineDeadError()
        if lora_request is not None:
            assert lora_request.lora_int_id in self.loras
        table = [None] + [{token: SimpleNamespace(logprob=-1.0)} for token in prompt["prompt_token_ids"][1:]]
        yield SimpleNamespace(finished=True, prompt_token_ids=prompt["prompt_token_ids"], prompt_logprobs=table)
        self.running -= 1

    async def add_lora(self, request):
        self.loras.append(request.lora_int_id)

    async def sleep(self, level):
        assert not self.running, "what runs ends first"
        self.asleep = True
        self.log.append(f"sleeps at level {level}")

    async def wake_up(self):
        self.asleep = False
        self.log.append("wakes up")

    def shutdown(self, timeout):
        assert self.dead or not self.running, "what runs ends first"
        self.log.append("ends")


@pytest.fixture
def make(tmp_path, monkeypatch):
    """An engine whose `start` makes a FakeVllm that bears as many requests at once as `memory` says."""

    def made(memory=None, **settings):
        engine = VllmEngine(EngineSettings("model", max_model_len=64, max_num_seqs=6, **settings))
        engine.log = []

        async def start():
            scratch = tmp_path / str(len(engine.log))
            scratch.mkdir()
            engine._scratch = str(scratch)
            engine.log.append(f"starts for {engine.settings.max_num_seqs}")
            fits = memory is None or engine.settings.max_num_seqs <= memory
            engine._engine = FakeVllm(engine.log, scratch, None if fits else memory)

        monkeypatch.setattr(engine, "start", start)
        return engine

    return made


@pytest.mark.parametrize(
    ("sleep_mode", "expected"),
    [
        ("no", ["starts for 6"]),
        ("sleep", ["starts for 6", "sleeps at level 1", "wakes up"]),
        ("restart", ["starts for 6", "ends", "starts for 6"]),
    ],
)
def test_an_engine_that_has_slept_serves_the_same_adapter(make, tmp_path, sleep_mode, expected):
    engine = make(sleep_mode=sleep_mode)

    async def play():
        await engine.start()
        served = await engine.load_adapter(tmp_path, 1)
        running = asyncio.create_task(engine.score(SEQUENCES))
        while not engine._engine.running:
            await asyncio.sleep(0)
        await engine.sleep()
        if sleep_mode != "no":
            assert await engine.healthy()
            with pytest.raises(RunStopped, match="sleeps while the trainer works"):
                await engine.score(SEQUENCES)
        await engine.wake()
        assert engine.served == served
        assert await engine.score(SEQUENCES) == await running == [(-1.0, -1.0)] * 6

    asyncio.run(play())
    assert engine.log == expected


def test_without_memory_the_engine_starts_again_with_half_the_requests_and_answers_all(make, tmp_path, caplog):
    engine = make(memory=2)

    async def play():
        await engine.start()
        await engine.load_adapter(tmp_path, 1)
        return await engine.score(SEQUENCES)

    assert asyncio.run(play()) == [(-1.0, -1.0)] * 6
    assert engine.log == ["starts for 6", "ends", "starts for 3", "ends", "starts for 1"]
    assert "out of memory with 6 requests at once, and starts again with 3" in caplog.text


def test_a_request_that_comes_while_the_engine_starts_again_waits_for_it(make, monkeypatch):
    engine = make(memory=3)
    start, late = engine.start, []

    async def slow_start():
        if engine.log:
            late.append(asyncio.create_task(engine.score(SEQUENCES[:1])))
            await asyncio.sleep(0.01)
        await start()

    monkeypatch.setattr(engine, "start", slow_start)

    async def play():
        await engine.start()
        await engine.score(SEQUENCES)
        return await late[0]

    assert asyncio.run(play()) == [(-1.0, -1.0)]
    assert engine.log == ["starts for 6", "ends", "starts for 3"]


def test_one_request_that_is_too_much_alone_ends_the_run_with_the_key_and_a_value(make):
    engine = make(memory=0, kv_cache_memory_bytes=4 * 2**30)

    async def play():
        await engine.start()
        await engine.score(SEQUENCES)

    with pytest.raises(RunStopped, match=r"out of memory\. Tried 2 GiB; set generation\.kv_cache_gib to 3 or less"):
        asyncio.run(play())


@pytest.mark.parametrize("call", ["add_lora", "remove_lora", "collective_rpc", "sleep", "wake_up"])
def test_no_call_waits_for_an_engine_that_has_died(make, tmp_path, monkeypatch, call):
    from vllm.v1.engine.exceptions import EngineDeadError

    monkeypatch.setattr("haloforge.engine.engine.DEATH_CHECK_INTERVAL_S", 0.01)
    engine = make(sleep_mode="sleep")

    async def play():
        await engine.start()
        await engine.load_adapter(tmp_path, 1)
        vars(engine._engine).update({call: lambda *_, **__: asyncio.Event().wait()}, errored=True)
        engine._engine.dead_error = EngineDeadError()
        await engine.sleep()
        await engine.wake()
        await engine.load_adapter(tmp_path, 2)
        await (engine.inspect_adapter() if call == "collective_rpc" else engine.drop_previous())

    with pytest.raises(ProcessLost, match="the vLLM engine died"):
        asyncio.run(asyncio.wait_for(play(), 60))


@pytest.mark.parametrize("error", [Exception("CUDART error: out of memory"), KeyError("anything"), BadInput("no room")])
@pytest.mark.parametrize(("sleep_mode", "failing"), [("sleep", "sleep"), ("sleep", "wake_up"), ("restart", "start")])
def test_whatever_fails_in_sleeping_or_waking_the_run_may_restart(make, sleep_mode, failing, error):
    engine = make(sleep_mode=sleep_mode)

    async def fail(**_):
        raise error

    async def play():
        await engine.start()
        setattr(engine if failing == "start" else engine._engine, failing, fail)
        await engine.sleep()
        await engine.wake()

    with pytest.raises(ProcessLost, match=error.args[0]):
        asyncio.run(play())


def test_the_last_error_of_a_process_is_quoted_and_not_the_one_that_points_to_it(tmp_path):
    with output.redirect_output(tmp_path / "output"):
        os.system(
            "echo 'INFO loading'; echo 'ERROR [core.py:9] ValueError: first' >&2; "
            "echo '(Worker pid=3) ValueError: no LoRA for Falcon' >&2; "
            "echo 'RuntimeError: Worker failed with error X, check the stack trace above for the root cause' >&2; "
            "echo 'RuntimeError: Engine core initialization failed. See root cause above.' >&2"
        )
    assert output.find_last_error(tmp_path / "output") == "ValueError: no LoRA for Falcon"
    assert output.find_last_error(tmp_path / "nothing") is None


@pytest.mark.parametrize(
    ("error", "told"),
    [
        ("ValueError: To serve … the estimated maximum model length is 4352. Try …", "max_model_len to 4352 or less"),
        (
            "ValueError: Free memory on device cuda:0 (20.0/23.6 GiB) on startup is less than desired …",
            "placement.engine_memory_gib to 19.0 or less",
        ),
        ("torch.OutOfMemoryError: CUDA out of memory. Tried to allocate 2 GiB", "generation.kv_cache_gib"),
        ("RuntimeError: Could not find nvcc and default cuda_home=…", "attention_backend to TRITON_ATTN"),
        ("ValueError: FalconForCausalLM does not support LoRA yet.", None),
    ],
)
def test_a_lack_of_memory_at_the_start_is_told_with_a_key_and_a_value(error, told):
    found = output.suggest_setting(error)
    assert found is None if told is None else told in found


@pytest.mark.internals("vllm")
def test_vllm_does_not_take_the_sampler_that_needs_a_cuda_toolkit(tmp_path, monkeypatch):
    from vllm.v1.sample.ops import topk_topp_sampler as generator

    monkeypatch.setattr(generator, "current_platform", SimpleNamespace(is_cuda=lambda: True))
    with set_environment(str(tmp_path), EngineSettings("model")):
        assert not generator.flashinfer_sampler_supported()


def test_an_engine_with_too_few_blocks_for_its_states_starts_again_with_vllms_number(tmp_path, monkeypatch):
    def start_fake_engine(arguments, forks):
        if arguments["max_num_seqs"] > 34:
            os.write(2, b"ValueError: max_num_seqs (256) exceeds available Mamba cache blocks (34). Each decode\n")
            raise RuntimeError("Engine core initialization failed. See root cause above.")
        return arguments

    monkeypatch.setattr(vllm_internals, "start_engine", start_fake_engine)
    monkeypatch.setenv("VLLM_ENGINE_READY_TIMEOUT_S", "600")
    engine = VllmEngine(EngineSettings("model", max_num_seqs=256))
    engine._scratch = str(tmp_path)
    started_with = engine._launch({"max_num_seqs": 256, "enforce_eager": False})
    assert started_with == {"max_num_seqs": 34, "enforce_eager": False}
    assert engine.settings.max_num_seqs == 34


def test_ranks_are_rounded_up_to_what_vllm_allows_and_larger_ones_refused():
    from typing import get_args

    from vllm.config.lora import MaxLoRARanks

    from haloforge.engine.settings import VLLM_RANKS, round_up_rank

    assert get_args(MaxLoRARanks) == VLLM_RANKS
    assert [round_up_rank(r) for r in (1, 2, 8, 12, 24, 48, 96, 257, 512)] == [1, 8, 8, 16, 32, 64, 128, 320, 512]
    with pytest.raises(BadInput, match=r"rank 513, .* at most 512: set lora\.r"):
        round_up_rank(513)


@pytest.mark.parametrize(
    ("sleep_mode", "torch_version", "own", "expected"),
    [
        ("sleep", "2.13.0+cu130", None, "pinned_max_cached_size_mb:1"),
        ("sleep", "2.9.1", None, None),
        ("sleep", "2.13.0", "max_split_size_mb:64", "max_split_size_mb:64"),
        ("no", "2.13.0", None, None),
    ],
)
def test_a_sleeping_engines_pinned_ram_is_not_rounded_up(
    tmp_path, monkeypatch, sleep_mode, torch_version, own, expected
):
    monkeypatch.setattr("haloforge.processes.tuning.metadata", SimpleNamespace(version=lambda _: torch_version))
    monkeypatch.setattr(os, "environ", {"PYTORCH_ALLOC_CONF": own} if own else {})
    with set_environment(str(tmp_path), EngineSettings("model", sleep_mode=sleep_mode)):
        assert os.environ.get("PYTORCH_ALLOC_CONF") == expected
