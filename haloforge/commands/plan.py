"""`haloforge plan`: show a RAFT run's device placement and memory needs, without starting anything.

Only the model's config.json is required; weight files are counted if present. `--gpu` describes another machine.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from dataclasses import asdict
from typing import Annotated, Any

import typer

from haloforge.actors.cpu_plan import plan_cpus
from haloforge.commands.options import AsJson, Debug, Set, collect_settings
from haloforge.commands.raft import Checkpoint, Config, Model, Prompts
from haloforge.config import RaftConfig
from haloforge.core.cpus import count_cpus
from haloforge.core.errors import BadInput
from haloforge.hardware.budgets import WANTED_SAMPLES, GpuPlan, NotEnoughMemory
from haloforge.hardware.devices import GIB, RESERVE_BYTES, Gpu
from haloforge.hardware.measuring import measure_hardware
from haloforge.hardware.needs import ENGINE_RUNTIME_BYTES, TRAINER_RUNTIME_BYTES, MemoryNeeds, PromptSizes
from haloforge.hardware.sizing import ASSUMED_PROMPT_TOKENS, Sizing, apply_gpu_plan
from haloforge.hardware.spreading import FreeResources, place_engines
from haloforge.jobs import raft
from haloforge.model.quantisation import name_quantisation
from haloforge.progress.terminal import exit_on_error, show, write_json

log = logging.getLogger("haloforge")

PART_FIELDS = ("part", "engine_bytes", "trainer_bytes", "note")
GPU_FORM = 'NAME,GIB, such as "RTX 4090,24"; with ",unified" for a GPU that shares the machine\'s memory'


def plan(
    config: Config = None,
    checkpoint: Checkpoint = None,
    model: Model = None,
    prompts: Prompts = None,
    set_: Set = None,
    gpu: Annotated[list[str] | None, typer.Option(help=f"assume this GPU, as {GPU_FORM}; may be repeated")] = None,
    machines: Annotated[
        int, typer.Option(min=1, max=64, help="plan for a cluster of this many identical machines")
    ] = 1,
    cpus: Annotated[int | None, typer.Option(min=2, max=1024, help="CPUs of each machine (as many as here)")] = None,
    as_json: AsJson = False,
    debug: Debug = False,
) -> None:
    """Show a new RAFT run's device placement, its memory use, and what to change if it does not fit."""
    flag_values = {"sft_checkpoint": checkpoint, "model.name": model, "prompts": prompts}
    with exit_on_error(debug):
        settings = collect_settings(flag_values, set_)
        resolved = raft.resolve_config(config, settings, fresh=True).config
        gpus = [parse_gpu(text) for text in gpu] if gpu else None
        show_plan(resolved, gpus, as_json, machines, cpus)


def parse_gpu(text: str) -> Gpu:
    """Parse `--gpu NAME,GIB[,unified]` into an idle GPU. Unified memory keeps a reserve for compilers and the OS."""
    name, *rest = (part.strip() for part in text.split(","))
    try:
        total = int(float(rest[0]) * GIB)
        unified = rest[1:] == ["unified"]
        if total <= 0 or (rest[1:] and not unified):
            raise ValueError
    except (IndexError, OverflowError, ValueError):
        raise BadInput(f"--gpu {text!r} is not a GPU: write {GPU_FORM}") from None
    return Gpu(name, "", total, max(0, total - RESERVE_BYTES) if unified else total, unified)


def show_plan(
    config: RaftConfig, gpus: Sequence[Gpu] | None, as_json: bool = False, machines: int = 1, cpus: int | None = None
) -> None:
    """Print the plan and its warnings. Then raise NotEnoughMemory if the run does not fit."""
    description = describe_plan(config, gpus, machines, cpus)
    if as_json:
        write_json(description)
    else:
        show(*format_plan(description))
    for warning in description["warnings"]:
        log.warning("%s", warning)
    if not description["fits"]:
        raise NotEnoughMemory(description["problem"])


def describe_plan(
    config: RaftConfig, gpus: Sequence[Gpu] | None, machines: int = 1, cpus: int | None = None
) -> dict[str, Any]:
    """Return the plan as a JSON object (docs/reference/outputs.md#a-plan).

    Args:
        gpus: the GPUs of another machine, or None for those of this machine.
    """
    from haloforge.jobs.preparation.lengths import fit_answer_length

    config = fit_answer_length(config)
    model_dir, longest_prompt, sizes = _read_inputs(config)
    machine = measure_hardware(gpus, config.placement.mode)
    gpus = machine.gpus
    free_ram = machine.ram
    sizing = machine.size_run(config, model_dir, longest_prompt, sizes)

    warnings: list[str] = []
    if quantisation := name_quantisation(model_dir):
        warnings.append(
            f"this checkpoint is quantised ({quantisation}), and the engine's weights are counted as they are stored; "
            "whether vLLM and transformers can load it on this machine is not checked"
        )
    facts = {
        "model": model_dir,
        "billion_weights": sizing.need.parameters / 1e9,
        "longest_tokens": sizing.need.longest_tokens,
        "longest_prompt_tokens": longest_prompt,
        "prompt_assumed": not config.prompts,
        "gpus": [asdict(gpu) for gpu in gpus],
        "free_ram_bytes": free_ram,
        "cache_samples": None,
        "requests_in_flight": None,
        "machines": [],
        "next_machine": None,
        "warnings": warnings,
    }

    try:
        gpu_plan = sizing.plan()
    except NotEnoughMemory as e:
        memory = list_memory_parts(sizing.need, sizing.need.cache)
        return {"fits": False, "problem": str(e), "placement": None, "memory": memory, **facts}

    cache_bytes = compute_cache_bytes(sizing, gpu_plan, free_ram)
    total_bytes = sizing.need.engine_bytes_without_cache + cache_bytes + sizing.need.trainer
    if gpu_plan.mode == "cpu" and total_bytes > free_ram:
        warnings.append(
            f"with answers of generation.max_new_tokens {config.generation.max_new_tokens}, this is more than the RAM "
            "that is available; less is needed with placement: restart, hardware.gradient_checkpointing: true or "
            "training.batch_size: 1"
        )
    facts["cache_samples"] = gpu_plan.samples or sizing.need.count_samples(cache_bytes)
    facts["requests_in_flight"] = apply_gpu_plan(config, gpu_plan).in_flight
    if gpu_plan.mode != "cpu" and gpu_plan.requests < min(WANTED_SAMPLES, sizing.need.requests):
        warnings.append(
            f"the KV cache holds only {gpu_plan.samples} whole samples, so sampling leaves the GPU mostly idle: lower "
            "generation.max_new_tokens, or take a model that `haloforge models recommend` names"
        )
    if small_batch_warning := sizing.explain_small_batch():
        warnings.append(small_batch_warning)

    room = FreeResources(gpus, cpus or count_cpus(), free_ram)
    facts["machines"] = count_parts(sizing, gpu_plan, [room] * machines)
    facts["next_machine"] = count_parts(sizing, gpu_plan, [room] * (machines + 1))[-1]
    memory = list_memory_parts(sizing.need, cache_bytes, gpu_plan.mode != "cpu")
    return {"fits": True, "problem": None, "placement": gpu_plan.describe(), "memory": memory, **facts}


def count_parts(sizing: Sizing, first: GpuPlan, rooms: Sequence[FreeResources]) -> list[dict[str, int]]:
    """Count the engines, trainer ranks and verifiers that a run would start on each machine.

    Raises BadInput if the config asks for more engines than fit.
    """
    config = sizing.config
    engine_nodes = [node for node, _ in place_engines(config, sizing.need, first, rooms, generator=0, trainer=0)]
    free_cpus = [room.cpus for room in rooms]
    # The configured thread count may be meant for a larger machine, so cap it.
    threads = config.generation.threads and min(config.generation.threads, free_cpus[0] - 1)
    cpu_plan = plan_cpus(
        free_cpus, [True] * len(rooms), 0, free_cpus[0], threads, None, first.mode != "cpu", engine_nodes[1:]
    )
    verifier_nodes = cpu_plan.verifier_nodes[: config.verifiers.count]

    return [
        {
            "engines": engine_nodes.count(node),
            "trainer_ranks": 0 if node else config.training.ranks,
            "verifiers": verifier_nodes.count(node),
        }
        for node in range(len(rooms))
    ]


def compute_cache_bytes(sizing: Sizing, plan: GpuPlan, free: int) -> int:
    """Return the size of the KV cache.

    On a GPU, the cache takes the rest of the engine's share. On a CPU, unless its size is configured, it holds all
    requests in flight, up to a quarter of the `free` RAM.
    """
    if plan.mode != "cpu":
        engine_bytes = int((plan.engine_share or 0) * sizing.engine_gpus[0].total_bytes)
        return plan.kv_cache_bytes or engine_bytes - sizing.need.engine_bytes_without_cache
    configured_gib = sizing.config.generation.kv_cache_gib
    return int(configured_gib * GIB) if configured_gib else min(sizing.config.in_flight * sizing.need.cache, free // 4)


def _read_inputs(config: RaftConfig) -> tuple[str, int, PromptSizes]:
    """Return the base model's folder, the longest prompt's length in tokens, and the sizes of all prompts."""
    from haloforge.jobs.preparation.raft import prepare_run
    from haloforge.jobs.preparation.start import use_trained_prompt_format
    from haloforge.model.checkpoint import find_model
    from haloforge.model.metadata import read_adapter_config

    if config.start_point is None:
        raise BadInput("model missing: name it with --model or --checkpoint, or in the config")
    if config.prompts:
        prepared = prepare_run(use_trained_prompt_format(config))
        assert prepared.first_prompt is not None
        return prepared.start.base_dir, prepared.first_prompt.longest_tokens, prepared.first_prompt.sizes

    folder = find_model(config.start_point)
    if base := read_adapter_config(folder).get("base_model_name_or_path"):
        folder = find_model(config.model.base or str(base))
    return str(folder), ASSUMED_PROMPT_TOKENS, PromptSizes()


def list_memory_parts(need: MemoryNeeds, cache: int, on_gpu: bool = True) -> list[dict[str, Any]]:
    """Break down the memory of the engine and the trainer by part. `cache` is the KV cache's size in bytes."""
    rows: list[tuple[str, int, int, str]] = [
        ("weights", need.weights, need.base, "the engine's with room for two adapters"),
        ("KV cache", cache, 0, f"for {need.count_samples(cache)} whole samples at once"),
        ("adapter", 0, need.adapter, "float32, with gradient, optimizer and two copies"),
        ("activations", need.step_bytes, need.activations, "of one step; with the engine's logits"),
        ("logits", 0, need.logits, "of one training step, or of scoring"),
    ]
    if on_gpu:
        trainer_runtime = TRAINER_RUNTIME_BYTES + need.allocator_cache
        rows.append(("runtime", ENGINE_RUNTIME_BYTES, trainer_runtime, "context, graphs and the allocator's cache"))
    return [dict(zip(PART_FIELDS, row, strict=True)) for row in rows]


def format_plan(planned: dict[str, Any]) -> list[str]:
    assumed = "; assumed, because no --tasks are given" if planned["prompt_assumed"] else ""
    prompt = f"longest prompt {planned['longest_prompt_tokens']}{assumed}"
    gpus = [
        f"GPU: {gpu['name']}, {_format_gib(gpu['free_bytes'])} of {_format_gib(gpu['total_bytes'])} GiB free"
        for gpu in planned["gpus"]
    ]
    lines = [
        f"model: {planned['model']}, {planned['billion_weights']:.2f} billion weights",
        f"longest sequence: {planned['longest_tokens']} tokens ({prompt})",
        *(gpus or [f"no GPU; {_format_gib(planned['free_ram_bytes'])} GiB of RAM are available"]),
    ]
    if planned["fits"]:
        lines += [f"placement: {planned['placement']}", f"requests in flight: {planned['requests_in_flight']}"]
        lines += [f"machine {n}: {_format_counts(parts)}" for n, parts in enumerate(planned["machines"], 1)]
        lines.append(f"one more such machine: {_format_counts(planned['next_machine'])}")

    rows = [tuple(part[name] for name in PART_FIELDS) for part in planned["memory"]]
    engine_total = sum(engine for _, engine, _, _ in rows)
    trainer_total = sum(trainer for _, _, trainer, _ in rows)
    rows.append(("together", engine_total, trainer_total, "GiB"))
    lines.append(f"{'':12}{'engine':>8}{'trainer':>9}")
    for name, *sizes, note in rows:
        engine, trainer = (_format_gib(size) if size else "–" for size in sizes)
        lines.append(f"{name:12}{engine:>8}{trainer:>9}  {note}")
    return lines


def _format_counts(parts: dict[str, int]) -> str:
    return ", ".join(f"{name.replace('_', ' ')} {count}" for name, count in parts.items() if count) or "nothing"


def _format_gib(size: int) -> str:
    return f"{size / GIB:.1f}"
