"""The trainer's settings, and how they are built from a RAFT or SFT config.

The config's dtypes (haloforge.hardware.formats) and target modules (haloforge.trainer.targets) must be resolved first.
"""

from __future__ import annotations

from dataclasses import dataclass, field, fields, replace
from typing import Literal

from haloforge.config import RaftConfig, SftConfig
from haloforge.config.blocks import ADAPTER_METHODS, Method, QloraBlock, SparseBlock
from haloforge.trainer.plan import UpdatePlan

MEASURED_TOKENS = 3000
"""`loss_before` and `loss_after` are measured on this many tokens. All tokens would cost two thirds of an epoch."""


@dataclass(frozen=True, slots=True)
class TrainerSettings:
    """Which model is loaded, how, and what is trained. The `lora_*` fields only affect a new adapter."""

    model_dir: str
    base_name: str | None = None
    """The base's path to record in adapters, if `model_dir` is only a copy of it."""
    method: Method = "lora"
    lora_r: int = 16
    lora_alpha: float = 32
    lora_dropout: float = 0.0
    lora_use_rslora: bool = False
    lora_target_modules: tuple[str, ...] | None = None
    """The modules that get an adapter. None means every linear layer except the output head."""
    quantised: QloraBlock = field(default_factory=QloraBlock)
    """Only method qlora uses it."""
    shard: bool = False
    """Whether each rank holds only a shard of the base. The ranks must have joined, and make every call together."""
    sparse: SparseBlock = field(default_factory=SparseBlock)
    """Only method sparse uses it."""
    rounds_to_q4_0: bool = False
    """Whether a LoRA adapter gets quantisation-aware training."""
    merged: bool = False
    """Whether the engine serves full models, with the adapter merged into the base."""
    dtype: Literal["bfloat16", "float32"] = "bfloat16"
    """The dtype of the frozen base, or for full and sparse training that of the matrix products and the saved model."""
    served_dtype: Literal["bfloat16", "float16", "float32"] = "bfloat16"
    """The engine's dtype, to which weights are rounded when scored as "served"."""
    attn_implementation: str | None = None
    """None means sdpa, or eager with a notice if the model has no sdpa."""
    gradient_checkpointing: bool | Literal["auto"] = False
    """Whether activations are recomputed to save memory. auto does so on a GPU that needs it."""
    trust_remote_code: bool = False
    images: bool = False
    max_pixels: int = 0
    """Larger images are scaled down to this many pixels, as in the engine."""
    on_gpu: bool = False
    """Whether a GPU was planned for this process. It is then an error if torch finds none."""
    gpu_memory_bytes: int | None = None
    """The most GPU memory that this process may use, so that torch fails before unified memory runs out."""
    threads: int | None = None
    """The number of torch's CPU threads. None leaves the choice to torch."""
    seed: int = 0
    """The seed of a new adapter's weights."""

    @property
    def has_adapter(self) -> bool:
        """Whether an adapter is trained, rather than the base's own weights."""
        return self.method in ADAPTER_METHODS

    @property
    def autocast(self) -> bool:
        """Whether matrix products run in BF16 even over float32 weights, which saves copies and memory traffic."""
        return self.dtype == "bfloat16"

    @property
    def has_master_weights(self) -> bool:
        """Whether the model's own weights are trained in float32 while it computes in BF16."""
        return self.autocast and not self.has_adapter

    @property
    def coarsest_dtype(self) -> str:
        """The less precise of the dtypes in which the trainer and the engine compute logits."""
        return "bfloat16" if self.dtype == "bfloat16" else self.served_dtype

    @property
    def written_dtype(self) -> str:
        """The dtype of a saved full model. It is float32 if an engine serves it, to measure the rounding loss."""
        return "float32" if self.merged else self.dtype


def build_trainer_settings(
    config: RaftConfig,
    base: str,
    threads: int,
    gpu_memory_bytes: int | None,
    merged: bool = False,
    images: bool = False,
) -> TrainerSettings:
    assert config.generation.dtype != "auto"
    return replace(
        _build_common_settings(config, base, threads),
        base_name=base,
        merged=merged,
        images=images,
        max_pixels=config.model.max_pixels,
        served_dtype=config.generation.dtype,
        attn_implementation=config.model.attn_implementation,
        gpu_memory_bytes=gpu_memory_bytes,
    )


def build_sft_settings(config: SftConfig, base: str, threads: int | None) -> TrainerSettings:
    return replace(_build_common_settings(config, base, threads), rounds_to_q4_0=config.training.quantize == "q4_0")


def _build_common_settings(config: RaftConfig | SftConfig, base: str, threads: int | None) -> TrainerSettings:
    lora = config.lora
    assert lora.target_modules != "auto", "the names must be decided before a trainer is made"
    assert isinstance(config.hardware.bf16, bool), "the format must be decided before a trainer is made"
    return TrainerSettings(
        model_dir=base,
        method=config.method,
        lora_r=lora.r,
        lora_alpha=lora.alpha,
        lora_dropout=lora.dropout,
        lora_use_rslora=lora.use_rslora,
        lora_target_modules=lora.target_modules,
        quantised=config.qlora,
        shard=config.training.shard,
        sparse=config.sparse,
        dtype="bfloat16" if config.hardware.bf16 else "float32",
        attn_implementation=config.model.attn_implementation,
        gradient_checkpointing=config.hardware.gradient_checkpointing,
        trust_remote_code=config.model.trust_remote_code,
        threads=threads,
        seed=config.seed,
    )


def build_raft_update(config: RaftConfig) -> UpdatePlan:
    """Build the plan of a cycle's update. The loop replaces its learning rate and seed."""
    return replace(
        _build_common_plan(config),
        logging_steps=1,
        keeps_optimizer=config.training.keep_optimizer,
        optimizer_warmup_steps=config.training.warmup_steps,
    )


def build_sft_update(config: SftConfig) -> UpdatePlan:
    """Build the plan of a whole SFT."""
    return replace(_build_common_plan(config), scheduler="cosine", min_steps=0)


def _build_common_plan(config: RaftConfig | SftConfig) -> UpdatePlan:
    """Copy the settings that have the same name in the config's `training` block and in UpdatePlan."""
    shared_settings = config.training.model_dump(include={plan_field.name for plan_field in fields(UpdatePlan)})
    return UpdatePlan(**shared_settings, measured_tokens=MEASURED_TOKENS, seed=config.seed)
