"""Whether verification hides behind generation, and what a swap costs: with the run's own actors, on the demo's base.

"Alone" is the same actors on the same cores while the other side rests: for generation a judge that answers at once,
for verification a generator that hands out the samples drawn before. Medians of the rounds, ratios within one run.

    python -m benchmarks.bench_overlap --rounds 5

Builds the demo's base first where it is not there (minutes).
"""

from __future__ import annotations

import argparse
import asyncio
import statistics
import tempfile
import time
from itertools import islice
from pathlib import Path
from typing import Any

from haloforge import config as schema
from haloforge.config import RaftConfig
from haloforge.core.records import PASSED, Sample, SampleRequest, Task, VerifyResult
from haloforge.judge.verdicts.cache import VerdictCache
from haloforge.progress.stages import ProgressListener, Stage
from haloforge.run.folders.run import TRAINING_FILES, RunFolder
from haloforge.run.loop.run import RaftRun
from haloforge.run.loop.training_tasks import make_training_example

TARGET = 1.15


class AtOnce:
    """A judge without work, for generation alone."""

    slots = 4

    async def verify(self, sample: Sample, prompt: Task) -> VerifyResult:
        return VerifyResult(True, 1.0, status=PASSED)

    def busy_seconds(self) -> dict[str, float]:
        return {}


class Recorded:
    """A generator without work, for verification alone: hands out samples that were drawn before."""

    def __init__(self, samples: dict[str, Sample], real: Any) -> None:
        self._samples, self._real = samples, real

    async def sample(self, request: SampleRequest) -> Sample:
        return self._samples[request.id]

    def __getattr__(self, name: str) -> Any:
        return getattr(self._real, name)


async def measure(rounds: int, prompts: int) -> None:
    from haloforge.actors.cluster import connect
    from haloforge.actors.demo_base import ensure_trained
    from haloforge.actors.group import start_actors
    from haloforge.actors.planning import plan_cluster
    from haloforge.actors.sft import TrainingPlacement
    from haloforge.jobs.preparation.raft import prepare_run

    config = schema.load(RaftConfig, schema.find_config("demo.yaml"))
    prepared = prepare_run(config)
    with tempfile.TemporaryDirectory() as scratch, connect("bench") as cluster:
        assert prepared.first_prompt is not None
        share = await plan_cluster(
            cluster, config, prepared.start.base_dir, prepared.every_task, prepared.first_prompt.longest_tokens
        )
        start = await ensure_trained(prepared.start, cluster, TrainingPlacement(share.trainer), ProgressListener())
        async with start_actors(cluster, start, share) as members:
            generator, judge, trainer = members.generator, members.verifier, members.trainer
            chosen = dict(islice(prepared.tasks.items(), prompts))
            times: dict[str, list[float]] = {"generate": [], "verify": [], "both": []}
            swaps: list[float] = []

            async def one(cycle: int, name: str, generator: Any, judge: Any) -> dict[str, Sample]:
                run_folder = RunFolder(Path(scratch) / f"{name}-{cycle}")
                run_folder.open()
                run = RaftRun(config, run_folder, chosen, {}, generator, judge, trainer, cache=VerdictCache())
                requests = run.training_tasks.make_requests(cycle)
                began = time.monotonic()
                stage = Stage("generate & verify", cycle)
                files = [run_folder.rows(cycle, name) for name in TRAINING_FILES]
                rollout = await run.sample_and_verify(requests, files, stage)
                times[name].append(time.monotonic() - began)
                run_folder.close()
                return {j.sample.id: j.sample for j in rollout.verified}

            await trainer.restore(None, None)
            first = await one(0, "both", generator, judge)  # warms both up; not counted
            times["both"].clear()
            adapter = Path(scratch) / "adapter"
            examples = [make_training_example(sample) for sample in list(first.values())[:64]]
            await trainer.update(examples, config.training.learning_rate, 0, 1, adapter, lambda row: None)
            for round_ in range(1, rounds + 1):
                began = time.monotonic()
                await generator.load_adapter(adapter, round_)
                swaps.append(time.monotonic() - began)
                await generator.drop_previous()
                samples = await one(round_, "generate", generator, AtOnce())
                await one(round_, "verify", Recorded(samples, generator), judge)
                await one(round_, "both", generator, judge)

    medians = {name: statistics.median(values) for name, values in times.items()}
    ratios = [b / max(g, v) for g, v, b in zip(times["generate"], times["verify"], times["both"], strict=True)]
    print(f"overlap: {len(chosen)} prompts × {config.raft.samples_per_prompt} samples, median of {rounds} rounds")
    for name, seconds in medians.items():
        print(f"  {name:10} {seconds:7.2f} s")
    low, middle, high = min(ratios), statistics.median(ratios), max(ratios)
    print(f"  both ÷ max(alone) {middle:.3f}  ({low:.3f} … {high:.3f}), target ≤ {TARGET}")
    print(
        f"swap: {statistics.median(swaps):.3f} s  ({min(swaps):.3f} … {max(swaps):.3f}) without the proof, target < 1"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--prompts", type=int, default=120)
    arguments = parser.parse_args()
    asyncio.run(measure(arguments.rounds, arguments.prompts))


if __name__ == "__main__":
    main()
