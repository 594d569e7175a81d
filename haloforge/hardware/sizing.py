"""Plans a run's GPUs from its settings. If the run does not fit, suggests settings with which it would."""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache, cached_property
from typing import Any

from haloforge.config import RaftConfig
from haloforge.config.blocks import ADAPTER_METHODS
from haloforge.core.errors import BadInput
from haloforge.hardware import kernel_limit
from haloforge.hardware.budgets import (
    MAX_ENGINE_GPU_SHARE,
    GpuPlan,
    NotEnoughMemory,
    count_usable_bytes,
    plan_engine_gpu,
    plan_gpus,
)
from haloforge.hardware.devices import GIB, Gpu
from haloforge.hardware.formats import BYTES_PER_WEIGHT
from haloforge.hardware.needs import (
    STEP_TOKENS,
    TRAINER_RUNTIME_BYTES,
    UNKNOWN_PROMPTS,
    MemoryNeeds,
    PromptSizes,
    estimate_memory_needs,
)
from haloforge.model.metadata import read_context_length
from haloforge.model.shape import read_model_shape

log = logging.getLogger("haloforge")

REQUESTS_ON_GPU = 256
"""The default number of concurrent requests of an engine on a GPU, if its cache holds them."""
MAX_GPUS = 8
"""The most GPUs per machine that a suggestion assumes."""
MIN_ANSWER_TOKENS = 128
"""No suggestion lowers `generation.max_new_tokens` below this, because such short answers are of no use."""
ASSUMED_PROMPT_TOKENS = 512
"""The length that is assumed for the longest prompt if no prompts are given."""
SYNC_CHECK_TOKENS = 32
"""The room after a prompt for the sync check's own samples, which may be longer than the run's answers."""


def compute_sequence_limit(config: RaftConfig, model_dir: str, longest_prompt: int) -> int:
    """Return the engine's maximum sequence length in tokens, including one position for scoring."""
    longest_answer = max(config.generation.max_new_tokens, SYNC_CHECK_TOKENS)
    needed = longest_prompt + longest_answer + 1
    return config.generation.max_model_len or min(needed, read_context_length(model_dir) or needed)


def compute_step_tokens(config: RaftConfig, max_model_len: int, on_gpu: bool) -> int:
    """Return the number of tokens in one step of the engine. vLLM requires at least one for each request."""
    default = max(STEP_TOKENS, config.in_flight) if on_gpu else max(max_model_len, 4096)
    return config.generation.max_num_batched_tokens or default


def apply_gpu_plan(config: RaftConfig, plan: GpuPlan) -> RaftConfig:
    """Return the config with as many prompts in flight as the engine's cache holds, unless the user set a number."""
    if plan.mode == "cpu" or config.generation.batch_size:
        return config
    prompts = max(1, min(plan.requests, REQUESTS_ON_GPU) // config.raft.samples_per_prompt)
    return config.with_values({"generation.batch_size": prompts})


@dataclass(frozen=True)
class Sizing:
    """A run's memory needs and GPU plan. The config's dtypes must be resolved already."""

    config: RaftConfig
    model_dir: str
    prompt: int
    """The length of the longest prompt in tokens."""
    engine_gpus: Sequence[Gpu]
    trainer_gpus: Sequence[Gpu] | None = None
    """The GPUs of the trainer's node, if that is another node."""
    trains: bool = True
    ram: int | None = None
    """The node's total RAM in bytes. None if engine and trainer are on different nodes."""
    prompts: PromptSizes = UNKNOWN_PROMPTS

    @cached_property
    def need(self) -> MemoryNeeds:
        """The memory needed on each GPU of an engine, and by each trainer rank."""
        config = self.config
        generation = config.generation
        hardware = config.hardware
        assert generation.dtype != "auto"

        shape = read_model_shape(self.model_dir)
        workers = generation.tensor_parallel
        heads_divide = shape.heads % workers == 0
        kv_heads_divide = max(shape.kv_heads, workers) % min(shape.kv_heads, workers) == 0
        if not (heads_divide and kv_heads_divide):
            raise BadInput(
                f"generation.tensor_parallel is {workers}, but the model's {shape.heads} attention heads "
                f"({shape.kv_heads} for keys and values) cannot be shared out among so many"
            )

        length = compute_sequence_limit(config, self.model_dir, self.prompt)
        on_gpu = bool(self.engine_gpus if self.trainer_gpus is None else self.trainer_gpus)
        checkpointing = on_gpu if hardware.gradient_checkpointing == "auto" else hardware.gradient_checkpointing
        requests = REQUESTS_ON_GPU if self.engine_gpus and not generation.batch_size else config.in_flight

        return estimate_memory_needs(
            self.model_dir,
            engine_bytes_per_weight=BYTES_PER_WEIGHT[generation.dtype],
            trainer_bytes_per_weight=2 if hardware.bf16 else 4,
            max_model_len=length,
            batch_size=1 if on_gpu else config.training.batch_size,  # on a GPU, passes are sized to the free memory
            lora_r=config.lora.r,
            checkpointing=checkpointing,
            requests=requests,
            step_tokens=compute_step_tokens(config, length, bool(self.engine_gpus)),
            method=config.method,
            bits=config.qlora.bits,
            prompt_tokens=self.prompt,
            answer_tokens=generation.max_new_tokens,
            prompts=self.prompts,
            trains_on_gpu=on_gpu,
            dropout=config.lora.dropout,
            workers=workers,
            shards=config.training.ranks if config.training.shard else 1,
        )

    def plan(self) -> GpuPlan:
        """Plan the GPUs. Raises NotEnoughMemory with settings that would fit, or BadInput if other GPUs are needed."""
        try:
            return self._plan()
        except NotEnoughMemory as e:
            raise NotEnoughMemory(f"{e}. {self.remedy()}") from None

    def plan_and_warn(self) -> GpuPlan:
        """Plan the GPUs for a run, and warn if its config leaves them idle."""
        plan = self.plan()
        if warning := self.explain_small_batch():
            _warn_once(warning)
        return plan

    def explain_small_batch(self) -> str | None:
        """Return a warning if the user's `generation.batch_size` is at most half of what the GPU could run."""
        batch_size = self.config.generation.batch_size
        with_default = self._change({"generation.batch_size": None})
        if not batch_size or not self.engine_gpus or not with_default.fits():
            return None

        raft = self.config.raft
        possible = apply_gpu_plan(with_default.config, with_default.plan()).generation.batch_size or 0
        possible = min(possible, self.prompts.count or possible, raft.update_size or possible)
        if possible < 2 * batch_size:
            return None
        return (
            f"generation.batch_size {batch_size} gives the GPU {self.config.in_flight} requests at once, but it has "
            f"room for {possible * raft.samples_per_prompt}, so sampling takes up to {possible / batch_size:.3g} times "
            "as many decoding steps: leave the key out, or set it to null"
        )

    def _plan(self) -> GpuPlan:
        block = self.config.placement
        cache_gib = self.config.generation.kv_cache_gib
        workers = self.config.generation.tensor_parallel
        ranks = self.config.training.ranks

        if not self.trains:
            if not self.engine_gpus:
                return GpuPlan("cpu")
            if len(self.engine_gpus) < workers:
                raise BadInput(f"generation.tensor_parallel is {workers}, but the GPUs are {len(self.engine_gpus)}")
            return replace(plan_engine_gpu(block, cache_gib, self.engine_gpus[0], self.need), engine_gpus=workers)

        has_small_updates = isinstance(self.config.raft.prompts_per_update, int)
        plan = plan_gpus(
            block,
            cache_gib,
            self.engine_gpus,
            self.trainer_gpus,
            self.need,
            workers=workers,
            ranks=ranks,
            ram=self.ram,
            has_small_updates=has_small_updates,
        )

        if plan.mode == "cpu" and self.ram:
            engine_bytes = workers * self.need.weights
            trainer_bytes = ranks * (self.need.base + self.need.adapter)
            take_turns = plan.sleep_mode == "restart"
            needed = max(engine_bytes, trainer_bytes) if take_turns else engine_bytes + trainer_bytes
            if shortage := explain_missing_ram(needed, self.ram, "engine and trainer"):
                raise NotEnoughMemory(shortage)
        return plan

    def remedy(self) -> str:
        """Suggest how to make the run fit: another of the machine's GPUs, a higher kernel limit, or other settings."""
        for number, gpu in enumerate(self.engine_gpus if self.trainer_gpus is None else ()):
            with suppress(BadInput):  # the settings ask for several GPUs
                if replace(self, engine_gpus=[gpu]).fits():
                    variable = "HIP_VISIBLE_DEVICES" if gpu.vendor == "amd" else "CUDA_VISIBLE_DEVICES"
                    return f"It fits on GPU {number} ({gpu.name}) alone: name only that one in {variable}"

        is_one_gpu = len(self.engine_gpus) == 1 and self.trainer_gpus is None
        raised = kernel_limit.raise_limit(self.engine_gpus[0], self.ram) if is_one_gpu else None
        if raised and replace(self, engine_gpus=[raised]).fits():
            advice = f"It fits as it is once {kernel_limit.describe_raising(raised)}"
            return f"{advice}. With the present limit: {self._suggest_settings()}"
        return self._suggest_settings()

    def _suggest_settings(self) -> str:
        values = next((values for values in self._changes() if self._change(values).fits()), None)
        if values is not None:
            advice = "It fits with " + " and ".join(_format_setting(key, value) for key, value in values.items())
        else:
            advice = (
                f"No setting makes it fit: use a smaller model, or a GPU with {math.ceil(self.min_gpu_bytes / GIB)} GiB"
            )

        sentences = [advice]
        is_large = values is None or values.get("method") == "qlora" or "training.shard" in values
        if is_large:
            sentences += self._offer_ways_for_large_models()
        return ". ".join(sentences)

    def _change(self, values: Mapping[str, Any]) -> Sizing:
        return replace(self, config=self.config.with_values(values))

    def _offer_ways_for_large_models(self) -> Iterator[str]:
        """Yield suggestions for a model that is too large for one of these GPUs."""
        if not self.engine_gpus:
            return
        gpu = min(self.trainer_gpus or self.engine_gpus, key=count_usable_bytes)
        room = count_usable_bytes(gpu)
        if self.trains and self.need.trainer > room and self.config.method in ADAPTER_METHODS:
            yield describe_smaller_trainers(lambda values: self._change(values).need.trainer, room)

        engine_room = min(room, int(MAX_ENGINE_GPU_SHARE * gpu.total_bytes))
        if self.need.engine <= engine_room:
            return
        for workers in (2, 4, MAX_GPUS):
            try:
                need = self._change({"generation.tensor_parallel": workers}).need
            except BadInput:  # the attention heads do not divide evenly
                continue
            if need.engine <= engine_room:
                yield (
                    f"The engine needs {need.engine / GIB:.1f} GiB on each of {workers} GPUs of its own with "
                    f"generation.tensor_parallel: {workers}"
                )
                return

    @property
    def min_gpu_bytes(self) -> int:
        """The size in bytes of the smallest GPU on which the run fits, with engine and trainer taking turns."""
        need = self.need
        needed = max(need.engine + TRAINER_RUNTIME_BYTES, need.trainer) if self.trains else need.engine
        return math.ceil(needed / MAX_ENGINE_GPU_SHARE)

    def fits(self) -> bool:
        """Whether the run works with these settings."""
        try:
            self._plan()
        except NotEnoughMemory:
            return False
        return True

    def _changes(self) -> Iterator[Mapping[str, Any]]:
        """Yield changes to try: one at a time, cheapest first, then all together with ever shorter answers."""
        config = self.config
        user_limits = {
            "placement.engine_memory_gib": config.placement.engine_memory_gib,
            "placement.trainer_memory_gib": config.placement.trainer_memory_gib,
            "generation.kv_cache_gib": config.generation.kv_cache_gib,
            "generation.max_model_len": config.generation.max_model_len,
        }
        single_changes: list[tuple[str, Any]] = [(key, None) for key, value in user_limits.items() if value is not None]
        if self.trains and config.hardware.gradient_checkpointing is False:
            single_changes.append(("hardware.gradient_checkpointing", True))
        if self.trains and config.placement.mode in ("shared", "sleep"):
            single_changes.append(("placement.mode", "restart"))
        if self.trains and config.method not in ("lora", "qlora"):
            single_changes.append(("method", "lora"))
        if self.trains and config.method == "lora" and config.training.ranks > 1:
            single_changes.append(("training.shard", True))
        yield from ({key: value} for key, value in single_changes)

        all_changes = dict(single_changes)
        yield all_changes
        if self.trains and config.method == "lora" and not config.training.shard:
            yield {key: value for key, value in all_changes.items() if key != "training.shard"} | {"method": "qlora"}

        answer_tokens = config.generation.max_new_tokens
        while True:
            answer_tokens = answer_tokens * 7 // 8 // 64 * 64  # an eighth less, rounded down to a multiple of 64
            if answer_tokens < MIN_ANSWER_TOKENS:
                return
            yield {**all_changes, "generation.max_new_tokens": answer_tokens}


@cache
def _warn_once(message: str) -> None:
    """Warn only once, although a run is planned both before and after Ray has started."""
    log.warning("%s", message)


def describe_smaller_trainers(measure: Callable[[Mapping[str, Any]], int], room: int) -> str:
    """Describe the trainer's needs with a quantised base, and sharded over the fewest GPUs of `room` bytes.

    Args:
        measure: returns the bytes on each GPU after the given changes to the settings.
    """
    quantised = measure({"method": "qlora", "qlora.bits": 4, "training.shard": False})
    for ranks in range(2, MAX_GPUS + 1):
        sharded = measure({"method": "lora", "training.shard": True, "training.ranks": ranks})
        if sharded <= room:
            break
    return (
        f"The trainer needs {quantised / GIB:.1f} GiB with method: qlora, or {sharded / GIB:.1f} GiB on each of "
        f"{ranks} GPUs with training.shard: true and training.ranks: {ranks}"
    )


def explain_missing_ram(needed: int, ram: int, who: str) -> str | None:
    """Return a message if the weights alone exceed the RAM, else None. Activations are not counted."""
    if needed <= ram:
        return None
    return f"the weights alone need {needed / GIB:.1f} GiB in {who}, but this machine has {ram / GIB:.1f} GiB of RAM"


def _format_setting(key: str, value: Any) -> str:
    """Format a setting as YAML, in which `placement` alone means placement.mode."""
    return f"{key.removesuffix('.mode')}: {'null' if value is None else str(value).lower()}"
