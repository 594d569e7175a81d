"""Where the driver becomes the limit: 5,000 prompts with 8 samples of 3 KB go through the real loop and pool.

Engine, trainer and verdicts are fakes that cost nothing. Each cycle resumes the run folder. With --actor the engine is
a Ray actor, as in a run.
"""

from __future__ import annotations

import argparse
import asyncio
import resource
import tempfile
import time
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import ray

from benchmarks.machine import machine
from haloforge.actors.batching import BatchedSampling, RequestBatcher
from haloforge.actors.cluster import Cluster, connect
from haloforge.actors.pool import VerifierPool
from haloforge.config import RaftConfig
from haloforge.core.records import Sample, SampleRequest
from haloforge.run.folders.run import RunFolder
from haloforge.run.loop.raft import run_raft
from haloforge.run.loop.run import RaftRun
from tests.support.fakes import FakeGenerator, FakeTrainer, prompt

TEXT_BYTES, PROMPT_TOKENS, ANSWER_TOKENS = 3000, 400, 900


async def generate(request: SampleRequest) -> Sample:
    """Three samples of ten are right. As from Ray, each token is an object of its own."""
    if request.id.startswith("check/"):
        return await FakeGenerator().sample(request)
    text = f"{'good' if request.seed % 10 < 3 else 'bad'} {request.id}".ljust(TEXT_BYTES, "x")
    asked, answer = (tuple(range(10_000, 10_000 + count)) for count in (PROMPT_TOKENS, ANSWER_TOKENS))
    return Sample(request.id, request.task.id, request.cycle, request.index, text, asked, answer, "stop")


async def simulate(cluster: Cluster, path: Path, cycles: int, count: int, in_actor: bool) -> None:
    pool = VerifierPool([cluster.here], f"{Path(__file__).with_name('free_verdicts.py')}:FreeVerdicts", {})
    await pool.start()
    engine: Any = ray.remote(BatchedSampling).options(num_cpus=0).remote(generate) if in_actor else None
    prompts = {str(n): replace(prompt(str(n)), text=str(n).ljust(TEXT_BYTES // 2, "x")) for n in range(count)}
    print("cycle  samples/s  driver's CPU, ms a sample  driver's peak memory, MB")
    for cycle in range(1, cycles + 1):
        generator: Any = FakeGenerator()
        generator.sample = RequestBatcher(engine, "engine").sample if in_actor else generate
        raft = {"num_cycles": cycle, "samples_per_prompt": 8, "prompts_per_update": 32}
        config = RaftConfig.model_validate({"raft": raft, "generation": {"batch_size": 32}})
        began, cpu = time.monotonic(), time.process_time()
        with closing(RunFolder(path)) as folder:
            folder.open()
            folder.statistics["run"]["base"] = str(path)
            await run_raft(RaftRun(config, folder, prompts, {}, generator, pool, FakeTrainer(), overlaps=True))
        samples = folder.cycle(cycle)["samples"]
        rate, cost = samples / (time.monotonic() - began), 1000 * (time.process_time() - cpu) / samples
        peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024 / 1e6
        print(f"{cycle:5}{rate:11.0f}{cost:27.3f}{peak:26.0f}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cycles", type=int, default=2)
    parser.add_argument("--prompts", type=int, default=5000)
    parser.add_argument("--actor", action="store_true")
    options = parser.parse_args()
    print(machine())
    with tempfile.TemporaryDirectory() as folder, connect("bench-scale") as cluster:
        asyncio.run(simulate(cluster, Path(folder), options.cycles, options.prompts, options.actor))


if __name__ == "__main__":
    main()
