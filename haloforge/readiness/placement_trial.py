"""One small cycle of RAFT in one placement, with its speed and its memory, for `haloforge test --report`.

`python -m haloforge.readiness.placement_trial PLACEMENT MODEL FOLDER` prints the steps, and its figures as JSON.
"""

from __future__ import annotations

import asyncio
import json
import sys
import threading
from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.hardware.devices import GIB
from haloforge.hardware.measuring import measure_hardware
from haloforge.hardware.needs import ENGINE_RUNTIME_BYTES, TRAINER_RUNTIME_BYTES
from haloforge.hardware.sizing import REQUESTS_ON_GPU, Sizing
from haloforge.readiness import selftest_steps
from haloforge.readiness.selftest import FULL_STEPS, StepFailed, Steps

WATCH_INTERVAL_S = 0.5
_PROCESS_NAMES = ("VLLM::", "ray::Generator", "ray::Trainer")


def list_placements() -> list[str]:
    """Return the placements that this machine has the devices for, the usual one first."""
    gpus = len(measure_hardware().gpus)
    if gpus == 0:
        return ["cpu", "restart"]
    if gpus == 1:
        return ["shared", "sleep", "restart"]
    return ["split", "shared", "sleep", "restart"]


def measure_used_bytes() -> int:
    """Return the GPU memory used by all processes, or without a GPU the RAM of this process's engine and trainer."""
    import psutil

    if gpus := measure_hardware().gpus:
        return sum(gpu.used_bytes for gpu in gpus)
    used = 0
    for process in psutil.Process().children(recursive=True):
        with suppress(psutil.Error):
            if process.name().startswith(_PROCESS_NAMES):
                used += process.memory_full_info().pss  # `rss` would count torch's libraries once for each process
    return used


@contextmanager
def watch_memory() -> Iterator[list[int]]:
    """Yield a list that fills with readings of the bytes used beyond those at the start."""
    baseline_bytes = measure_used_bytes()
    readings = [0]
    done = threading.Event()

    def watch() -> None:
        while not done.wait(WATCH_INTERVAL_S):
            readings.append(measure_used_bytes() - baseline_bytes)

    threading.Thread(target=watch, daemon=True).start()
    try:
        yield readings
    finally:
        done.set()


def count_planned_bytes(sizing: Sizing) -> int:
    """Return the peak memory that the plan allows engine and trainer together."""
    plan = sizing.plan()
    need = sizing.need
    engine_bytes = need.engine_bytes_without_cache + int((sizing.config.generation.kv_cache_gib or 0) * GIB)
    if plan.engine_share:
        engine_bytes = int(plan.engine_share * sizing.engine_gpus[0].total_bytes)
    if plan.mode == "cpu":  # an idle trainer keeps its RAM
        return engine_bytes + need.trainer

    trainer_bytes = min(filter(None, (plan.trainer_bytes, need.trainer + need.trainer_headroom)))
    if plan.sleep_mode == "no":
        return engine_bytes + trainer_bytes

    # Engine and trainer take turns. The idle trainer, and an engine that only sleeps, keep their runtime overhead.
    idle_engine_bytes = ENGINE_RUNTIME_BYTES if plan.sleep_mode == "sleep" else 0
    return max(engine_bytes + TRAINER_RUNTIME_BYTES, trainer_bytes + idle_engine_bytes)


async def try_placement(config: RaftConfig, steps: Steps) -> dict[str, Any]:
    """Run one cycle, and return its speed and memory use. Raises StepFailed."""
    from haloforge.actors.cluster import connect

    prepared = selftest_steps.prepare_small_run(config)
    machine = measure_hardware()
    assert prepared.first_prompt is not None
    sizing = machine.size_run(config, prepared.start.base_dir, prepared.first_prompt.longest_tokens)
    try:
        planned_bytes = count_planned_bytes(sizing)
    except BadInput as e:
        return {"not tried": str(e)}

    async with AsyncExitStack() as exit_stack:
        cluster = exit_stack.enter_context(connect("self-test"))
        memory_readings = exit_stack.enter_context(watch_memory())
        folder, speed = await selftest_steps.run_with_model(steps, config, prepared, cluster, exit_stack)

        cycle = folder.cycle(1)
        kept_ids = {row["id"] for row in folder.rows(1, "kept").read()}
        kept_rows = (row for row in folder.rows(1, "samples").read() if row["id"] in kept_ids)
        trained_tokens = sum(len(row["token_ids"]) for row in kept_rows)
        sync_check = cycle["swap"]["proof"]
        assert sync_check is not None
        return {
            "sampled tokens per second": round(speed),
            "trained answer tokens per second": round(trained_tokens / cycle["seconds"]["train"]),
            "weight sync proved by": sync_check["decided_by"],
            "GiB planned": round(planned_bytes / GIB, 1),
            "GiB used": round(max(memory_readings) / GIB, 1),
        }


def main(placement: str, model: str, folder: str) -> int:
    config = selftest_steps.read_config(Path(folder, placement, "run"), model or None, placement)
    config = config.with_values({"training.min_steps": 4})  # several steps, so that the optimizer state counts too
    if measure_hardware().gpus:  # fill the GPU as a real run would
        samples = REQUESTS_ON_GPU // selftest_steps.PROMPT_COUNT
        config = config.with_values({"generation.kv_cache_gib": None, "raft.samples_per_prompt": samples})

    try:
        figures = asyncio.run(try_placement(config, Steps(FULL_STEPS, verbose=True)))
    except StepFailed:
        return 1
    print(json.dumps(figures), flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
