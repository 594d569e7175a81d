"""Runs our engine on the model runner that vLLM uses on GPUs, with a tiny model and Triton's interpreter.

The runner, its sampler, chunked prefill and the LoRA kernels are those of a GPU. Attention and linear layers are the
CPU's. The interpreter has no bfloat16, so the engine works in float16.
"""

from __future__ import annotations

import asyncio
import json
import multiprocessing
import os
import signal
import time
from pathlib import Path
from types import SimpleNamespace

from haloforge.core.errors import RunStopped
from haloforge.core.records import SampleRequest, Task, TrainingExample
from haloforge.engine import engine as our_engine
from haloforge.engine import launch, vllm_internals
from haloforge.engine.settings import EngineSettings
from haloforge.engine.sync_check import check_sync, rms_difference
from haloforge.run.loop.raft import run_raft
from haloforge.trainer.model_trainer import ModelTrainer, TrainerSettings
from tests.support.fake_runs import make_run
from tests.support.fakes import FakeTrainer
from tests.support.tiny_models import build_adapter, build_model

CRASHING_MODEL = "crashing-model"
DECODES_WITHOUT_ADAPTER = multiprocessing.get_context("fork").Event()


def select_gpu_runner() -> None:
    os.environ.update(TRITON_INTERPRET="1", VLLM_ENABLE_V1_MULTIPROCESSING="0", TORCHDYNAMO_DISABLE="1")
    from triton.backends import backends

    backends["cpu"] = SimpleNamespace(driver=None, compiler=None)  # vLLM's CPU build keeps Triton only with this
    import vllm.triton_utils  # noqa: F401

    del backends["cpu"]
    from vllm.lora.ops.triton_ops import lora_shrink_op
    from vllm.model_executor.models import registry
    from vllm.platforms import current_platform

    registry._run_in_subprocess = lambda inspect: inspect()  # saves importing vLLM again
    wrapper, choose_blocks = "vllm.lora.punica_wrapper.punica_gpu.PunicaWrapperGPU", lora_shrink_op.get_lora_op_configs
    type(current_platform).get_punica_wrapper = staticmethod(lambda: wrapper)
    lora_shrink_op.get_lora_op_configs = lambda *a, **k: choose_blocks(*a, **k) | {"split_k": 1}  # 64 takes too long
    for_cpu = {"block_size": 32, "distributed_executor_backend": "uni", "enable_sleep_mode": False}
    our_engine.build_engine_arguments = lambda settings: (launch.build_common_arguments(settings) | for_cpu, False)


def plant_faults() -> None:
    """Make a start with graphs crash or hang, and decoding lose its adapter on request. A forked engine inherits it."""
    from vllm.v1.engine.core import EngineCore
    from vllm.v1.worker.gpu.lora_utils import LoraState

    initialise, route, start = EngineCore.__init__, LoraState.make_lora_inputs, vllm_internals.start_engine

    def fail_with_graphs(core, config, *args, **kwargs):
        if not config.model_config.enforce_eager:
            if config.model_config.model.endswith(CRASHING_MODEL):
                raise RuntimeError("HIP error: operation not permitted when stream is capturing")
            time.sleep(3600)
        initialise(core, config, *args, **kwargs)

    def route_tokens(state, ids, index, scheduled_tokens):
        by_request, by_token, adapters = route(state, ids, index, scheduled_tokens)
        if DECODES_WITHOUT_ADAPTER.is_set() and (scheduled_tokens == 1).all():
            return (0,) * len(by_request), (0,) * len(by_token), adapters
        return by_request, by_token, adapters

    def start_forked(arguments, forks):
        os.environ[launch.START_LIMIT_VARIABLE] = "1800"  # for the next start, which may be slow
        return start(arguments, True)

    EngineCore.__init__, LoraState.make_lora_inputs = fail_with_graphs, route_tokens
    vllm_internals.start_engine = start_forked


class ScoringTrainer(FakeTrainer):
    """The real trainer, as far as the check at a run's start needs it."""

    def __init__(self, trainer: ModelTrainer) -> None:
        super().__init__()
        self._trainer = trainer

    async def write_random_adapter(self, into):
        self._trainer.write_random_adapter(into)

    async def restore(self, current, previous):
        self._trainer.restore(current, previous)

    async def score(self, sequences, adapter):
        return self._trainer.score(sequences, adapter)


async def describe_ending(work) -> str:
    try:
        await work
    except RunStopped as e:
        return f"{type(e).__name__}: {e}"
    return "passed"


async def rehearse(engine: our_engine.VllmEngine, model: Path) -> dict:
    trainer = ModelTrainer(TrainerSettings(str(model), dtype="float32", lora_alpha=256))
    adapters = [build_adapter(model, Path(f"adapter-{n}"), rank=16, spread=0.2, seed=n) for n in (1, 2)]
    sequences = [TrainingExample(str(n), tuple(range(10 + n, 18 + n)), tuple(range(50, 74))) for n in range(2)]
    noise = rms_difference(await engine.score(sequences), trainer.score(sequences, "none").logprobs)
    config = engine._engine.vllm_config
    found = {"runner V2": config.use_v2_model_runner}

    async def check(current: Path, previous: Path | None) -> str:
        trainer.restore(current, previous)
        scores = [trainer.score(sequences, weights).logprobs for weights in ("current", "previous")]
        return check_sync(await engine.inspect_adapter(), await engine.score(sequences), *scores, noise).decided_by

    async def sample(name: str, adapter_id: int) -> tuple[int, ...]:
        request = SampleRequest(name, Task("p", "write sum"), 1, 0, 7, 0.7, 6, adapter_id=adapter_id)
        return (await engine.sample(request)).token_ids

    first = await engine.load_adapter(adapters[0], 1)
    found["first sync"], found["first alone"] = await check(adapters[0], None), await sample("alone", first.id)
    running = asyncio.ensure_future(sample("running", first.id))
    await asyncio.sleep(0.05)
    second = await engine.load_adapter(adapters[1], 2)
    found["ran through the sync"] = not running.done()
    found["first beside"], found["second beside"] = await asyncio.gather(running, sample("beside", second.id))
    found["second alone"] = await sample("later", second.id)
    await engine.sleep()  # the scheduler pauses, but no memory moves
    await engine.wake()
    found["second sync"] = await check(adapters[1], adapters[0])
    await engine.unload_adapter()

    trainer.restore(None, None)
    healthy, broken = (make_run(Path(name), engine, trainer=ScoringTrainer(trainer)) for name in ("healthy", "broken"))
    found["healthy start"] = await describe_ending(healthy.weights.check_start(merged=False))
    DECODES_WITHOUT_ADAPTER.set()
    found["run without adapter in decoding"] = await describe_ending(run_raft(broken))

    our_engine.PING_TIMEOUT_S = 1.0
    await asyncio.sleep(4 * our_engine.PING_INTERVAL_S)
    os.kill(engine._processes[0].pid, signal.SIGSTOP)
    found["frozen engine"] = await describe_ending(asyncio.wait_for(engine.score(sequences), 120))
    return found


def make_engine(model: Path, notices: list[str]) -> our_engine.VllmEngine:
    sizes = {"max_num_seqs": 4, "max_num_batched_tokens": 48, "kv_cache_memory_bytes": 2**20}
    return our_engine.VllmEngine(EngineSettings(str(model), "float16", 96, sleep_mode="sleep", **sizes), notices.append)


async def start_after_crash() -> list[str]:
    """Start an engine that crashes with graphs, and return its warnings."""
    notices: list[str] = []
    engine = make_engine(build_model(Path(CRASHING_MODEL).resolve(), layers=1), notices)
    await engine.start()
    await engine.close()
    return notices


async def main() -> None:
    select_gpu_runner()
    plant_faults()
    crash_notices = await start_after_crash()

    our_engine.PING_INTERVAL_S = 1.0
    os.environ[launch.START_LIMIT_VARIABLE] = "20"
    model = build_model(Path("model").resolve(), layers=1)
    notices: list[str] = []
    engine = make_engine(model, notices)
    await engine.start()
    try:
        found = await rehearse(engine, model)
        Path("found.json").write_text(json.dumps(found | {"notices": notices, "crash notices": crash_notices}))
    finally:
        await engine.close()


if __name__ == "__main__":
    asyncio.run(main())
