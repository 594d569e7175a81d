"""How much of a cycle a GPU's engine has work: the real loop, with a generator, verifiers and a trainer that only wait.

The generator decodes as vLLM was measured on Strix Halo with an 8B model: 14 tokens a second alone, 432 for 64 requests
(published by kyuz0). The trainer's speed is that GPU's measured 31 TFLOPS at half use. The lengths
have a long tail. What a shared GPU loses when both compute at once is not modelled.
"""

from __future__ import annotations

import asyncio
import random
import tempfile
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

from haloforge.core.records import Sample, SampleRequest, Task, VerifyResult
from haloforge.progress.busy_clock import BusyClock
from haloforge.run.loop.raft import run_raft
from tests.support.fake_runs import make_small
from tests.support.fakes import FakeGenerator, FakeTrainer, FakeVerifier, prompt

SPEED_UP = 200
PROMPTS, SAMPLES, PROMPTS_PER_UPDATE = 256, 8, 32
ALONE_S, EACH_MORE_S = 1 / 14, (64 / 432 - 1 / 14) / 63
"""Of a decoding step."""
MEDIAN_TOKENS, MOST_TOKENS, PROMPT_TOKENS = 200, 1024, 100
TRAINED_TOKENS_PER_S = 31e12 / 2 / (4 * 8e9)
SWAP_S, VERDICT_S, TIMEOUT_S, TIMEOUT_SHARE = 1.0, 0.2, 10.0, 0.02
STEPS_AT_ONCE = 8


async def wait(seconds: float) -> None:
    await asyncio.sleep(seconds / SPEED_UP)


class WaitingGenerator(FakeGenerator):
    def __init__(self) -> None:
        super().__init__(lambda request, _: "bad" if request.seed % 3 else "good")
        self.busy, self._running = BusyClock(), 0

    async def sample(self, request: SampleRequest) -> Sample:
        tokens = min(MOST_TOKENS, round(MEDIAN_TOKENS * random.Random(request.seed).lognormvariate(0, 0.8)))
        self._running += 1
        with self.busy:
            for _ in range(0, tokens, STEPS_AT_ONCE):
                await wait(STEPS_AT_ONCE * (ALONE_S + EACH_MORE_S * (self._running - 1)))
        self._running -= 1
        return replace(await super().sample(request), token_ids=(1,) * tokens)

    async def load_adapter(self, folder: Path, cycle: int) -> None:
        await wait(SWAP_S)
        await super().load_adapter(folder, cycle)


class WaitingVerifier(FakeVerifier):
    slots = 12

    async def verify(self, sample: Sample, prompt: Task) -> VerifyResult:
        await wait(TIMEOUT_S if random.Random(sample.id).random() < TIMEOUT_SHARE else VERDICT_S)
        return await super().verify(sample, prompt)


class WaitingTrainer(FakeTrainer):
    async def update(self, examples: Any, *more: Any) -> None:
        await wait(sum(PROMPT_TOKENS + len(e.token_ids) for e in examples) / TRAINED_TOKENS_PER_S)
        await super().update(examples, *more)


def main() -> None:
    raft = {"samples_per_prompt": SAMPLES, "prompts_per_update": PROMPTS_PER_UPDATE, "keep_top_percent": 0.5}
    raft["num_cycles"] = 1
    for name, overlaps in (("by turns", False), ("side by side", True)):
        with tempfile.TemporaryDirectory() as folder:
            generator = WaitingGenerator()
            run = make_small(Path(folder, "run"), generator, WaitingVerifier(), WaitingTrainer(), overlaps, **raft)
            run.tasks, run.held_out = {str(n): prompt(str(n)) for n in range(PROMPTS)}, {}
            run.config.generation.batch_size = PROMPTS_PER_UPDATE
            began = time.monotonic()
            asyncio.run(run_raft(run))
            seconds = time.monotonic() - began
            run.folder.close()
        share = generator.busy.seconds / seconds
        print(f"{name}: a cycle of {SPEED_UP * seconds / 60:.0f} minutes, in which the engine has work {share:.1%}")


if __name__ == "__main__":
    main()
