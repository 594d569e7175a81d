"""Puts our engine through syncs and planted faults, on the stand-in card. Writes what happened to found.json."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import time
from pathlib import Path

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
HANGING_MODEL = "hanging-model"
DECODES_WITHOUT_ADAPTER = Path("decodes-without-adapter")
"""The fault is there while this file is."""


def plant_faults() -> None:
    """In the engine's process: make a start with graphs crash or hang, and decoding lose its adapter on request."""
    from vllm.v1.engine.core import EngineCore
    from vllm.v1.worker.gpu.lora_utils import LoraState

    initialise = EngineCore.__init__
    route = LoraState.make_lora_inputs

    def fail_with_graphs(core, config, *args, **kwargs):
        if not config.model_config.enforce_eager:
            if config.model_config.model.endswith(CRASHING_MODEL):
                raise RuntimeError("HIP error: operation not permitted when stream is capturing")
            if config.model_config.model.endswith(HANGING_MODEL):
                time.sleep(3600)
        initialise(core, config, *args, **kwargs)

    def route_tokens(state, ids, index, scheduled_tokens):
        by_request, by_token, adapters = route(state, ids, index, scheduled_tokens)
        if DECODES_WITHOUT_ADAPTER.exists() and (scheduled_tokens == 1).all():
            return (0,) * len(by_request), (0,) * len(by_token), adapters
        return by_request, by_token, adapters

    EngineCore.__init__ = fail_with_graphs
    LoraState.make_lora_inputs = route_tokens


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
        request = SampleRequest(name, Task("p", "write sum"), 1, 0, 7, 0.7, 40, adapter_id=adapter_id)
        return (await engine.sample(request)).token_ids

    first = await engine.load_adapter(adapters[0], 1)
    found["first sync"], found["first alone"] = await check(adapters[0], None), await sample("alone", first.id)
    running = asyncio.ensure_future(sample("running", first.id))
    await asyncio.sleep(0.05)
    second = await engine.load_adapter(adapters[1], 2)
    found["ran through the sync"] = not running.done()
    found["first beside"], found["second beside"] = await asyncio.gather(running, sample("beside", second.id))
    found["second alone"] = await sample("later", second.id)
    await engine.sleep()
    await engine.wake()
    found["second sync"] = await check(adapters[1], adapters[0])
    await engine.unload_adapter()

    trainer.restore(None, None)
    healthy, broken = (make_run(Path(name), engine, trainer=ScoringTrainer(trainer)) for name in ("healthy", "broken"))
    found["healthy start"] = await describe_ending(healthy.weights.check_start(merged=False))
    DECODES_WITHOUT_ADAPTER.touch()
    found["run without adapter in decoding"] = await describe_ending(run_raft(broken))

    our_engine.PING_TIMEOUT_S = 1.0
    await asyncio.sleep(4 * our_engine.PING_INTERVAL_S)
    os.kill(engine._processes[0].pid, signal.SIGSTOP)
    found["frozen engine"] = await describe_ending(asyncio.wait_for(engine.score(sequences), 120))
    return found


def make_engine(model: Path, notices: list[str]) -> our_engine.VllmEngine:
    sizes = {"max_num_seqs": 4, "max_num_batched_tokens": 48, "kv_cache_memory_bytes": 2**20}
    return our_engine.VllmEngine(EngineSettings(str(model), "float16", 96, sleep_mode="sleep", **sizes), notices.append)


async def list_notices_of_start(model_name: str) -> list[str]:
    notices: list[str] = []
    engine = make_engine(build_model(Path(model_name).resolve(), layers=1), notices)
    await engine.start()
    await engine.close()
    return notices


def shorten_next_start() -> None:
    """Give the next start 20 seconds, and those after it as long as they need."""
    start = vllm_internals.start_engine

    def start_and_restore_limit(arguments, forks):
        os.environ[launch.START_LIMIT_VARIABLE] = "1800"
        return start(arguments, forks)

    os.environ[launch.START_LIMIT_VARIABLE] = "20"
    vllm_internals.start_engine = start_and_restore_limit


async def main() -> None:
    our_engine.PING_INTERVAL_S = 1.0
    model = build_model(Path("model").resolve(), layers=1)
    notices: list[str] = []
    engine = make_engine(model, notices)
    await engine.start()
    try:
        found = await rehearse(engine, model) | {"notices": notices}
    finally:
        await engine.close()

    our_engine.PING_INTERVAL_S = 60.0
    found["notices after a crash"] = await list_notices_of_start(CRASHING_MODEL)
    shorten_next_start()
    found["notices after a hang"] = await list_notices_of_start(HANGING_MODEL)
    Path("found.json").write_text(json.dumps(found))


if __name__ == "__main__":
    asyncio.run(main())
elif __name__ == "__mp_main__":  # a spawned process imports its parent's main module under this name
    plant_faults()
