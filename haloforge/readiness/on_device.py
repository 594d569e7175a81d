"""Measurements on the GPU or CPU that the engine and trainer use, for `haloforge setup` and `haloforge test`.

Each runs in its own process, so a crash or a hang does not affect the others. `python -m haloforge.readiness.on_device
NAME MODEL FOLDER` prints one as JSON. An empty MODEL means a tiny untrained model.
"""

from __future__ import annotations

import asyncio
import json
import math
import os
import random
import sys
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

from haloforge.core import leash
from haloforge.core.cpus import count_cpus
from haloforge.core.errors import RunStopped
from haloforge.core.records import SampleRequest, Task, TrainingExample
from haloforge.engine.settings import EngineSettings
from haloforge.engine.sync_check import check_tensors, rms_difference
from haloforge.hardware import builds, devices, formats
from haloforge.hardware.budgets import MAX_ENGINE_GPU_SHARE, compute_free_share
from haloforge.model.metadata import read_adapter_shape
from haloforge.readiness.machine import Machine
from haloforge.readiness.selftest_steps import ensure_untrained_model
from haloforge.trainer.plan import UpdatePlan
from haloforge.trainer.settings import TrainerSettings

if TYPE_CHECKING:
    from haloforge.engine.engine import VllmEngine
    from haloforge.trainer.model_trainer import ModelTrainer

Figures = dict[str, Any]
TEST_PROMPT = "Write a Python function square(n) that returns n * n."
CACHE_BYTES = devices.GIB
LOSS_TOLERANCE = 0.02
"""Two losses that differ by this share count as equal, which allows for BF16."""


def has_gpu() -> bool:
    import torch

    return torch.cuda.is_available()


def measure_memory(model: str, folder: Path) -> Figures:
    """Return the GPU's memory as torch, the kernel and haloforge see it, in bytes."""
    import torch

    machine = Machine()
    files = [
        *machine.root.glob("sys/class/drm/renderD*/device/mem_info_*"),
        Path("sys/module/ttm/parameters/pages_limit"),
    ]
    figures: Figures = {}
    for file in files:
        number = machine.number(file)
        if number is not None:
            figures[f"kernel: {file.name}"] = number
    figures |= {"kernel: MemTotal": machine.memory("MemTotal"), "kernel: MemAvailable": machine.memory("MemAvailable")}

    for gpu in machine.gpus:
        figures |= {f"haloforge: {gpu.name}, total": gpu.total_bytes, "haloforge: free": gpu.free_bytes}
    if has_gpu():
        free, total = torch.cuda.mem_get_info()
        properties = torch.cuda.get_device_properties(0)
        figures |= {"torch: total": total, "torch: free": free, "torch: total_memory": properties.total_memory}
        figures |= {"torch: is_integrated": bool(properties.is_integrated), "torch: name": properties.name}
        is_amd = torch.version.hip is not None  # for NVIDIA, torch's gcnArchName only repeats the name
        figures["torch: architecture"] = (
            properties.gcnArchName if is_amd else f"sm_{properties.major}{properties.minor}"
        )
    return figures


def measure_attention(model: str, folder: Path) -> Figures:
    """Time a forward and backward pass with each of torch's attention backends, in ms, or report why it fails."""
    import torch
    from torch.nn.attention import SDPBackend, sdpa_kernel
    from torch.nn.functional import scaled_dot_product_attention

    device, dtype, length = ("cuda", torch.bfloat16, 4096) if has_gpu() else ("cpu", torch.float32, 256)
    q, k, v = (torch.randn(1, 12, length, 128, device=device, dtype=dtype, requires_grad=True) for _ in range(3))

    def time_one_pass() -> float:
        start_time = time.monotonic()
        scaled_dot_product_attention(q, k, v, is_causal=True).sum().backward()
        if device == "cuda":
            torch.cuda.synchronize()
        return 1000 * (time.monotonic() - start_time)

    def time_quickest() -> float:
        time_one_pass()  # the first pass compiles
        return round(min(time_one_pass() for _ in range(3)), 2)

    backends = {
        "flash": SDPBackend.FLASH_ATTENTION,
        "memory-efficient": SDPBackend.EFFICIENT_ATTENTION,
        "math": SDPBackend.MATH,
    }
    figures: Figures = {}
    for name, backend in backends.items():
        try:
            with sdpa_kernel(backend):
                figures[f"{name}, ms"] = time_quickest()
        except RuntimeError as e:
            figures[name] = f"does not work: {str(e).partition('. ')[0]}"
    return {**figures, "torch's own choice, ms": time_quickest()}


def make_examples(model: str) -> list[TrainingExample]:
    """Make training examples of random tokens and varied lengths."""
    from haloforge.model.rendering import load_tokenizer

    rng = random.Random(0)
    vocabulary_size = len(load_tokenizer(model))
    count, max_answer_tokens = (64, 200) if has_gpu() else (16, 60)

    examples = []
    for number in range(count):
        prompt = rng.choices(range(vocabulary_size), k=20)
        answer = rng.choices(range(vocabulary_size), k=rng.randint(8, max_answer_tokens))
        examples.append(TrainingExample(str(number), tuple(prompt), tuple(answer)))
    return examples


def measure_training(model: str, folder: Path) -> Figures:
    """Measure LoRA training in tokens/s, padded and packed. Saves the adapter and its logprobs for the engine tests."""
    trainer = _load_trainer(model)
    examples = make_examples(model)
    tokens = sum(len(row.prompt_token_ids) + len(row.token_ids) for row in examples)
    figures: Figures = {"format": trainer.settings.dtype}
    adapter = folder / "adapter"

    for name, packing, batch in (
        ("warm-up", False, examples[:8]),
        ("padded", False, examples),
        ("packed", True, examples),
    ):
        plan = UpdatePlan(learning_rate=1e-3, batch_size=8, min_steps=1, packing=packing)
        report = trainer.update(batch, plan, adapter)
        if name != "warm-up":
            figures[f"{name}, tokens per second"] = round(tokens / report.seconds)

    figures |= {"loss before": report.loss_before, "loss after": report.loss_after}
    (folder / "scores.json").write_text(json.dumps(trainer.score(examples, "current").logprobs))
    return figures


def take_step(model: str, folder: Path) -> Figures:
    """Take one optimizer step with the tiled loss, which long answers need. Leave the adapter for the engine."""
    plan = UpdatePlan(learning_rate=1e-3, batch_size=4, min_steps=1, logging_steps=1, always_tiles=True)
    log: list[Any] = []
    report = _load_trainer(model).update(make_examples(model)[:4], plan, folder / "adapter", log.append)
    if not report.weight_change:
        raise RunStopped("an optimizer step changed no weight")

    tiled_loss = log[0]["train_loss"]
    if not math.isclose(tiled_loss, report.loss_before, rel_tol=LOSS_TOLERANCE):
        raise RunStopped(f"the tiled loss is {tiled_loss:.4f}, but whole logits give {report.loss_before:.4f}")
    return {"tiled loss": tiled_loss, "loss before": report.loss_before, "loss after": report.loss_after}


async def draw_sample(model: str, folder: Path) -> Figures:
    """Generate one sample with the adapter of `take_step`, from an engine started as in a run."""
    engine = _make_engine(model, folder, eagerly=None)
    try:
        await engine.start()
        await engine.load_adapter(folder / "adapter", 1)
        check_tensors(await engine.inspect_adapter())
        task = Task("0", TEST_PROMPT)
        request = SampleRequest("0", task, cycle=0, index=0, seed=0, temperature=1.0, max_new_tokens=8)
        sample = await engine.sample(request)
        return {"tokens": len(sample.token_ids)}
    finally:
        await engine.close()


def _load_trainer(model: str) -> ModelTrainer:
    from haloforge.trainer.model_trainer import ModelTrainer

    dtype: Literal["bfloat16", "float32"] = "bfloat16" if formats.detect_device(has_gpu()).bf16 else "float32"
    return ModelTrainer(TrainerSettings(model, dtype=dtype, gradient_checkpointing="auto"))


def _find_gpu() -> devices.Gpu | None:
    return next(iter(devices.detect_gpus()), None) if has_gpu() else None


def _make_engine(model: str, folder: Path, eagerly: bool | None) -> VllmEngine:
    from haloforge.engine.engine import VllmEngine

    gpu = _find_gpu()
    device = formats.detect_device(gpu is not None)
    rank, modules = read_adapter_shape(folder / "adapter")
    settings = EngineSettings(
        model,
        dtype=formats.choose_engine_dtype("auto", device),
        max_model_len=256,
        max_num_seqs=64 if gpu else 8,
        threads=count_cpus(),
        max_lora_rank=rank,
        lora_modules=modules,
        gpu_memory_utilization=compute_free_share(gpu) if gpu else MAX_ENGINE_GPU_SHARE,
        kv_cache_memory_bytes=CACHE_BYTES if gpu else None,
        attention_backend=formats.STRIX_HALO_ATTENTION if device.is_strix_halo else None,
        enforce_eager=eagerly,
    )
    return VllmEngine(settings)


async def _measure_engine(model: str, folder: Path, eagerly: bool) -> Figures:
    """Measure tokens/s without and with a LoRA adapter, and the gap between the engine's and the trainer's logprobs."""
    gpu = _find_gpu()
    engine = _make_engine(model, folder, eagerly)
    start_time = time.monotonic()
    settings = engine.settings
    try:
        await engine.start()
        figures: Figures = {"format": settings.dtype, "seconds to start": round(time.monotonic() - start_time, 1)}
        figures["tokens per second"] = await _speed(engine, settings.max_num_seqs)

        await engine.load_adapter(folder / "adapter", 1)
        tensor_check = await engine.inspect_adapter()
        figures["LoRA"] = f"{tensor_check.matched} tensors equal" if tensor_check.ok else f"differs: {tensor_check}"
        figures["tokens per second with LoRA"] = await _speed(engine, settings.max_num_seqs)

        trainer_logprobs = json.loads((folder / "scores.json").read_text())
        engine_logprobs = await engine.score(make_examples(model))
        figures["nats per token from the trainer, rms"] = rms_difference(engine_logprobs, trainer_logprobs)

        if gpu:  # the KV cache has a fixed size; the rest is weights, graphs and activations
            used_bytes = next(iter(devices.detect_gpus())).used_bytes - gpu.used_bytes
            figures["GPU memory besides the KV cache, bytes"] = used_bytes - CACHE_BYTES
        return figures
    finally:
        await engine.close()


async def _speed(engine: VllmEngine, at_once: int) -> int:
    """Return the tokens per second of the second of two rounds, because the first one compiles."""
    task = Task("speed", TEST_PROMPT)
    tokens = 0
    seconds = 1.0
    for round_index in range(2):
        requests = [
            SampleRequest(f"{round_index}/{n}", task, cycle=0, index=n, seed=n, temperature=1.0, max_new_tokens=100)
            for n in range(at_once)
        ]
        start_time = time.monotonic()
        samples = await asyncio.gather(*map(engine.sample, requests))
        tokens = sum(len(sample.token_ids) for sample in samples)
        seconds = time.monotonic() - start_time
    return round(tokens / seconds)


MEASUREMENTS: Mapping[str, Callable[[str, Path], Figures]] = {
    "memory": measure_memory,
    "attention": measure_attention,
    "training": measure_training,
    "eager": lambda model, folder: asyncio.run(_measure_engine(model, folder, eagerly=True)),
    "graphs": lambda model, folder: asyncio.run(_measure_engine(model, folder, eagerly=False)),
    "step": take_step,
    "sample": lambda model, folder: asyncio.run(draw_sample(model, folder)),
}


def show_one_gpu() -> None:
    """Make only one GPU visible, as in Ray's actors. TRL refuses to train if it sees several."""
    devices.move_amd_visibility()
    variable = "HIP_VISIBLE_DEVICES" if builds.read_torch_target() == "rocm" else "CUDA_VISIBLE_DEVICES"
    os.environ[variable] = os.environ.get(variable, "0").split(",")[0]


def main(name: str, model: str, folder: str) -> None:
    leash_token = leash.make_token()  # vLLM's processes must not outlive this one
    os.environ[leash_token] = "1"
    leash.kill_at_exit(leash_token)

    os.environ.setdefault("OMP_WAIT_POLICY", "PASSIVE")  # as in the trainer actor; must be set before torch loads
    show_one_gpu()
    os.environ.update(formats.detect_device(bool(devices.detect_gpus())).variables)

    figures = MEASUREMENTS[name](model or ensure_untrained_model(), Path(folder))
    print(json.dumps(figures), flush=True)

    # On a GPU, autograd's thread may still be freeing the last backward pass. If it asks for the GIL while Python
    # shuts down, the process aborts, and a finished measurement would count as failed.
    os._exit(0)


if __name__ == "__main__":
    main(*sys.argv[1:])
