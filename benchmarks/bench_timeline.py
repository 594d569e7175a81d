"""How full the real loop keeps a GPU's batch: one cycle of a 7B model, simulated on a virtual clock.

Strix Halo decodes at published rates: 14 tokens a second alone, and 432 for 64 requests. The cards' rates, all fixed
costs, the log-normal lengths and the pass rates are assumptions. On one GPU, engine and trainer get half of it each.
"""

from __future__ import annotations

import asyncio
import random
import selectors
import tempfile
from contextlib import closing
from itertools import product
from pathlib import Path
from typing import Any, NamedTuple

from haloforge.config import RaftConfig
from haloforge.core.records import PAUSED, Sample, SampleRequest, VerifyResult
from haloforge.run.folders.run import RunFolder
from haloforge.run.loop.raft import run_raft
from haloforge.run.loop.run import RaftRun
from haloforge.run.loop.update_planning import decide_update_size
from tests.support.fakes import FakeGenerator, FakeTrainer, FakeVerifier, prompt

PROMPT_COUNTS, PROMPT_TOKENS, SAMPLES = (500, 2000), 400, 8
SAVE_S, SYNC_S, VERDICT_S = 2.0, 1.0, 0.8


class Machine(NamedTuple):
    batch: int
    step_s: float
    request_s: float
    """Each further request makes a decoding step this much longer."""
    trained_tokens_per_s: float
    shares_gpu: bool

    def time_step(self, requests: int) -> float:
        return self.step_s + self.request_s * (requests - 1)


STRIX, CARDS = Machine(256, 1 / 14, (64 / 432 - 1 / 14) / 63, 510, True), Machine(64, 0.018, 0.00016, 2000, False)
CASES = {
    "Strix Halo": (STRIX, 500, 1024),
    "Strix Halo, answers to 4,096": (STRIX, 1000, 4096),
    "two 24 GB cards": (CARDS, 500, 1024),
}
"""Each case has a machine, and the median and the limit of its answers' tokens."""


class VirtualClock(selectors.SelectSelector):
    now = 0.0

    def select(self, timeout: float | None = None) -> list[Any]:
        assert timeout is not None, "the loop waits for nothing that will happen"
        self.now += timeout
        return []


class Engine(FakeGenerator):
    def __init__(self, machine: Machine, median: int) -> None:
        super().__init__()
        self.machine, self._median, self._places = machine, median, asyncio.Semaphore(machine.batch)
        self._ends: dict[int, asyncio.Event] = {}
        self._step = self.running = 0
        self.is_shared, self.sampling_s, self.thin_s = False, 0.0, 0.0
        self.packed_s = 0.0
        """The GPU's time for the same work, if every batch were full and nothing ever waited."""

    async def decode(self) -> None:
        machine = self.machine
        while True:
            seconds = machine.time_step(self.running) * (1 + self.is_shared)
            self.sampling_s += seconds * (self.running > 0)
            self.thin_s += seconds * (0 < self.running < machine.batch / 2)
            self.packed_s += machine.time_step(machine.batch) * self.running / machine.batch
            await asyncio.sleep(seconds)
            self._step += 1
            if end := self._ends.pop(self._step, None):
                end.set()

    async def sample(self, request: SampleRequest) -> Sample:
        if request.id.startswith("check/"):
            return await super().sample(request)
        task, own = random.Random(request.task.id), random.Random(request.seed)
        length = round(self._median * task.lognormvariate(0, 0.5) * own.lognormvariate(0, 0.35))
        limit = min(length, request.max_new_tokens)
        tokens = (1,) * min(limit, len(request.begun) + (request.budget or limit))
        async with self._places:
            self.running += 1
            await self._ends.setdefault(self._step + len(tokens) - len(request.begun), asyncio.Event()).wait()
            self.running -= 1
        text = f"{'good' if own.random() < task.betavariate(0.45, 1) else 'bad'} {request.index}"
        end = "stop" if length == len(tokens) else "length" if limit == len(tokens) else PAUSED
        return Sample(request.id, request.task.id, request.cycle, request.index, text, (1,) * 32, tokens, end)

    async def load_adapter(self, folder: Path, cycle: int) -> None:
        await asyncio.sleep(SYNC_S)
        await super().load_adapter(folder, cycle)


class Trainer(FakeTrainer):
    def __init__(self, engine: Engine) -> None:
        super().__init__()
        self._engine = engine

    async def update(self, examples: Any, *more: Any) -> None:
        engine = self._engine
        engine.is_shared = engine.machine.shares_gpu
        for example in examples:
            seconds = (PROMPT_TOKENS + len(example.token_ids)) / engine.machine.trained_tokens_per_s
            engine.packed_s += seconds * engine.is_shared
            await asyncio.sleep(seconds * (2 if engine.is_shared and engine.running else 1))
        engine.is_shared = False
        await asyncio.sleep(SAVE_S)
        await super().update(examples, *more)


class Verifier(FakeVerifier):
    slots = 24

    async def verify(self, sample: Sample, prompt: Any) -> VerifyResult:
        await asyncio.sleep(VERDICT_S)
        return await super().verify(sample, prompt)


class Timeline(NamedTuple):
    seconds: float
    packed_seconds: float
    thin_share: float
    """The share of the sampling time in which the engine had under half a batch."""


async def run_cycle(path: Path, machine: Machine, median: int, limit: int, count: int) -> Engine:
    raft = {"num_cycles": 1, "samples_per_prompt": SAMPLES}
    generation = {"batch_size": machine.batch // SAMPLES, "max_new_tokens": limit}
    config = RaftConfig.model_validate({"raft": raft, "generation": generation})
    config = decide_update_size(config, count, False, None, gpu_engines=1, overlaps=True)
    prompts, engine = {str(n): prompt(str(n)) for n in range(count)}, Engine(machine, median)
    decoding = asyncio.create_task(engine.decode())
    with closing(RunFolder(path)) as folder:
        folder.open()
        await run_raft(RaftRun(config, folder, prompts, {}, engine, Verifier(), Trainer(engine), overlaps=True))
    decoding.cancel()
    return engine


def simulate(machine: Machine, median: int, limit: int, count: int) -> Timeline:
    clock = VirtualClock()
    loop: Any = asyncio.SelectorEventLoop(clock)
    loop.time = lambda: clock.now
    with tempfile.TemporaryDirectory() as folder, closing(loop):
        engine = loop.run_until_complete(run_cycle(Path(folder), machine, median, limit, count))
    return Timeline(clock.now, engine.packed_s, engine.thin_s / engine.sampling_s)


def main() -> None:
    print("simulated, not measured")
    for count, (name, case) in product(PROMPT_COUNTS, CASES.items()):
        seconds, packed, thin = simulate(*case, count)
        print(
            f"{name}, {count} prompts: {seconds / 60:.0f} minutes, {packed / 60:.0f} with full batches; {thin:.0%} thin"
        )


if __name__ == "__main__":
    main()
