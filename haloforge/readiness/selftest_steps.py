"""The steps of `haloforge test`. They use a real run's code, but train on samples regardless of their reward."""

from __future__ import annotations

import asyncio
import json
from contextlib import AsyncExitStack, closing, suppress
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any

from haloforge.config import RaftConfig
from haloforge.core.errors import MissingTool, RunStopped
from haloforge.core.paths import BUILTIN_PREFIX
from haloforge.hardware.needs import PromptSizes
from haloforge.jobs import raft
from haloforge.judge.api.machine import sandbox
from haloforge.progress.terminal import cancel_on_sigterm
from haloforge.readiness import software
from haloforge.readiness.installing import explain_exit, run_python
from haloforge.readiness.machine import Machine
from haloforge.readiness.selftest import FULL_STEPS, SMOKE_STEPS, StepFailed, Steps
from haloforge.run.folders.run import TRAINING_FILES, RunFolder

if TYPE_CHECKING:
    from haloforge.actors.cluster import Cluster
    from haloforge.jobs.preparation.prepared_run import PreparedRun

IMPORTED_PACKAGES = ("torch", "transformers", "peft", "trl", "ray", "vllm")
DEMO_CONFIG = "demo_python.yaml"
"""A demo whose programs need no compiler."""
PROMPT_COUNT = 4
SMALL_RUN_SETTINGS: dict[str, Any] = {
    "raft": {"num_cycles": 1, "samples_per_prompt": 4, "selection": "uniform"},
    "generation": {"max_new_tokens": 64, "max_model_len": 256, "batch_size": PROMPT_COUNT},
    "training": {"min_steps": 1, "batch_size": 4, "gradient_accumulation_steps": 4},
    "verifiers": {"cache": False},
}
"""Overrides of the config that give one small cycle with a single optimizer step."""


def run_steps(steps: Steps, model: str | None) -> None:
    """Run all steps. A failure skips only the steps that depend on it."""
    with suppress(StepFailed), steps.step("Import modules") as details:
        details.append(import_packages())
    with suppress(StepFailed), steps.step("Sandbox") as details:
        details.append(f"level {sandbox.level()}")
    with suppress(StepFailed), steps.step("Verify programs") as details:
        details += judge_programs()

    with TemporaryDirectory(prefix="haloforge-test-") as folder, suppress(StepFailed):
        prepared = None
        with suppress(StepFailed), steps.step("Read a config") as details:
            config = read_config(Path(folder) / "run", model)
            if steps.names != SMOKE_STEPS:
                prepared = config, prepare_small_run(config)
            details.append(f"{DEMO_CONFIG}, verifier {config.verifier.type}")
        asyncio.run(run_on_ray(steps, prepared))

    if steps.names == FULL_STEPS:  # the actors have released the GPU by now
        with suppress(StepFailed), steps.step("Train with the tiled loss") as details:
            details.append(take_tiled_step())


def take_tiled_step() -> str:
    """Train the tiny model in a subprocess with the tiled loss, which a real run uses only for long answers."""
    with TemporaryDirectory(prefix="haloforge-test-") as folder:
        process = run_python("-m", "haloforge.readiness.on_device", "step", "", folder)
    if reason := explain_exit(process):
        raise RunStopped(reason)
    losses = json.loads(process.stdout.splitlines()[-1])
    return f"loss {losses['tiled loss']:.4f} in tiles, {losses['loss before']:.4f} from whole logits"


def import_packages() -> str:
    """Import the required packages in a subprocess, because some of the imports have side effects."""
    if reason := explain_exit(run_python("-c", f"import {', '.join(IMPORTED_PACKAGES)}")):
        remedies = [check.remedy for check in software.check_software(Machine()) if not check.good]
        raise MissingTool(f"{reason}\n→ {remedies[0] if remedies else software.BUILD_REMEDIES['cpu']}")
    return ", ".join(IMPORTED_PACKAGES)


def judge_programs() -> list[str]:
    """Verify a correct and an incorrect program in each language whose compiler is installed."""
    from haloforge.judge.api.machine import run_self_test

    _, results = run_self_test(["execution"])
    failed = [test for test in results if test.works is False]
    if failed:
        message = "\n".join(f"{test.language}: {test.details}" for test in failed)
        raise RunStopped(f"{message}\n→ reinstall the compilers of these languages (docs/reference/languages.md)")
    return [f"{test.language}: {test.details}" for test in results if test.works]


def read_config(output: Path, model: str | None, placement: str = "auto") -> RaftConfig:
    """Return the settings of a small run."""
    overrides = {**SMALL_RUN_SETTINGS, "output_dir": str(output)}
    if model:
        overrides["model"] = {"name": model}
    return raft.resolve_config(DEMO_CONFIG, {**overrides, "placement": {"mode": placement}}).config


def prepare_small_run(config: RaftConfig) -> PreparedRun:
    """Prepare and check the small run's inputs as for any run. The demo's model is used untrained."""
    from haloforge.jobs.preparation.raft import prepare_run

    if str(config.start_point).startswith(BUILTIN_PREFIX):
        config = config.with_values({"model.name": ensure_untrained_model()})
    prepared = prepare_run(config)
    prepared.start.fetch_weights()
    return replace(prepared, tasks=dict(list(prepared.tasks.items())[:PROMPT_COUNT]), held_out={})


def ensure_untrained_model() -> str:
    """Return the folder of the demo's model with random weights, made on first use."""
    from haloforge.demo.builtin import ensure_practice
    from haloforge.demo.languages import PYTHON

    demo = ensure_practice(PYTHON)
    demo.write_weights()
    return str(demo.untrained)


async def run_on_ray(steps: Steps, prepared: tuple[RaftConfig, PreparedRun] | None) -> None:
    from haloforge.actors.cluster import connect

    async with AsyncExitStack() as exit_stack:
        with steps.step("Start Ray") as details:
            cluster = exit_stack.enter_context(connect("self-test"))
            details += [f"a node with {node.cpus} CPUs, {node.gpus} GPUs" for node in cluster.nodes]
        if prepared:
            exit_stack.enter_context(cancel_on_sigterm())
            await run_with_model(steps, *prepared, cluster, exit_stack)


async def run_with_model(
    steps: Steps, config: RaftConfig, prepared: PreparedRun, cluster: Cluster, exit_stack: AsyncExitStack
) -> tuple[RunFolder, float]:
    """Run one cycle, stage by stage. Return its folder and the sampled tokens per second."""
    from haloforge.actors.group import start_actors
    from haloforge.actors.planning import plan_cluster
    from haloforge.run.loop.raft import run_raft
    from haloforge.run.loop.run import RaftRun

    start = prepared.start
    assert prepared.first_prompt is not None
    longest_prompt = prepared.first_prompt.longest_tokens
    sizes = PromptSizes(PROMPT_COUNT)
    async with steps.timed_step("Load the model") as details:
        plan = await plan_cluster(cluster, config, prepared.start.base_dir, prepared.every_task, longest_prompt, sizes)
        actors = await exit_stack.enter_async_context(start_actors(cluster, start, plan))
        trainer_dtype = "bfloat16" if plan.config.hardware.bf16 else "float32"
        details.append(
            f"placement {plan.gpus.describe()}; engine {plan.config.generation.dtype}, trainer {trainer_dtype}"
        )

    folder = RunFolder(prepared.output)
    folder.open()
    exit_stack.enter_context(closing(folder))
    run = RaftRun(
        plan.config,
        folder,
        prepared.tasks,
        {},
        actors.generator,
        actors.verifier,
        actors.trainer,
        start_adapter=Path(start.adapter_dir) if start.adapter_dir else None,
        control_of=make_control_folder(prepared.output.with_name("kept")),
    )

    async with steps.timed_step("Sample and verify") as details:
        stage = run.monitor.make_stage("generate & verify", 1)
        requests = run.training_tasks.make_requests(1)
        files = [run.folder.rows(1, name) for name in TRAINING_FILES]
        rollout = await run.sample_and_verify(requests, files, stage)
        verified = rollout.verified
        tokens_per_second = rollout.tokens / rollout.seconds["generate"]
        solved = sum(answer.result.success for answer in verified)
        details.append(f"{len(verified)} samples, {solved} right, {tokens_per_second:.0f} tokens per second")

    if steps.names == FULL_STEPS:
        async with steps.timed_step("Train and sync weights") as details:
            await run_raft(run)
            details += describe_sync_check(folder)
    return folder, tokens_per_second


def make_control_folder(folder: Path) -> Path:
    """Fake a run folder whose first cycle kept every sample, to pass as `control_of`.

    An untrained model solves nothing, so RAFT would have nothing to train on. A control run trains on as many samples
    as the other run kept, regardless of their verdicts.
    """
    folder.mkdir()
    kept_count = PROMPT_COUNT * SMALL_RUN_SETTINGS["raft"]["samples_per_prompt"]
    RunFolder(folder).rows(1, "kept").path.write_text("{}\n" * kept_count)
    return folder


def describe_sync_check(folder: RunFolder) -> list[str]:
    """Describe what training changed, and how well engine and trainer agree."""
    cycle = folder.cycle(1)
    sync_check = cycle["swap"]["proof"]
    if not cycle.get("trained") or sync_check is None:
        raise RunStopped("nothing was trained: the samples have no tokens")

    lines = [
        f"optimizer steps: {cycle['optimizer_steps']}; loss {cycle['loss_before']:.4f} → {cycle['loss_after']:.4f}",
        f"engine and trainer differ by {folder.statistics['run']['noise']:.2g} nats per token before the training",
        f"{sync_check['tensors']} tensors of the LoRA are equal in both; decided by {sync_check['decided_by']}",
    ]
    if "rms_new" in sync_check:
        rms_old = sync_check["rms_old"]
        rms_new = sync_check["rms_new"]
        lines.append(
            f"the engine differs by {rms_new:.2g} from the new weights, and by {rms_old:.2g} from the old ones"
        )
    return lines
