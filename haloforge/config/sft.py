"""The schema of `python -m haloforge.sft`."""

from __future__ import annotations

from typing import Any, Literal

from pydantic import Field, model_validator

from haloforge.config.blocks import (
    Block,
    HardwareBlock,
    LearningRate,
    NotNegative,
    OptimizerBlock,
    Positive,
    RootBlock,
    Seed,
    ShareBelowOne,
    Sources,
)
from haloforge.core.records import ProjectForm
from haloforge.core.sealing import seal_secrets


class DataBlock(Block):
    train_file: Sources | None = None
    """File with a conversation, a question with its answer, or a text per row; or a list of such files."""
    validation_file: Sources | None = None
    """Rows to measure eval_loss on, in the same forms. Unset: the split `validation` of `train_file`, if it has one and
    `validation_split` is unset too."""
    columns: dict[str, str] = Field(default_factory=dict)
    """Says in which column a field is: {prompt: input, completion: target}. A field that is mapped to "" is
    not read."""
    train_on: Literal["all", "last"] = "all"
    """Assistant turns that the loss covers: all, or only the last one."""
    validation_split: ShareBelowOne = 0.05
    """Share of the prompts held out to measure eval_loss, if there is no `validation_file`."""
    max_seq_length: Positive | None = None
    """Maximum row length in tokens; longer rows are dropped and counted, never truncated. Unset: the model's context
    length."""


class SftTrainingBlock(OptimizerBlock):
    epochs: Positive = 3
    """Passes over the rows that are trained on."""
    batch_size: Positive = 2
    """Rows per forward pass. On a GPU a pass takes as many of a step's rows as fit its memory."""
    gradient_accumulation_steps: Positive = 16
    """Forward passes per optimizer step; the effective batch size is batch_size × this. If this is unset and the rows
    would give fewer than 32 steps, it is lowered, and then an unset batch_size."""
    learning_rate: LearningRate = 2e-4
    """Peak learning rate, with warm-up and cosine decay."""
    deadline_decay: bool = False
    """With `--hours`: the learning rate falls to 0 in the last half of that time, even if steps are left."""
    eval_steps: Positive | None = None
    """Optimizer steps from one measurement of eval_loss to the next; unset: once per epoch."""
    save_steps: Positive | None = None
    """Optimizer steps from one checkpoint to the next; unset: once per epoch. A new best is saved besides."""
    save_total_limit: Positive | None = 3
    """Number of recent checkpoints to keep, in addition to the best one; null: all."""
    logging_steps: Positive = 10
    """Logs the mean train_loss every N optimizer steps, and also at the first step and at each checkpoint."""
    quantize: Literal["q4_0"] | None = None
    """Quantisation-aware training, for method lora (docs/guides/export.md#quantisation-aware-training).
    lora.dropout has no effect."""


class SftEarlyStoppingBlock(Block):
    enabled: bool = True
    """Ends the training where eval_loss has stopped falling; without validation rows it has no effect."""
    patience: Positive = 3
    """Evaluations without an improvement before the training ends."""
    min_delta: NotNegative = 0.01
    """The smallest decrease of eval_loss that counts as an improvement."""


class SftGenerationBlock(Block):
    system_prompt: str | None = None
    """System prompt in front of every prompt; unset: only what the chat template has of its own."""
    project_form: ProjectForm = "auto"
    """Prompt format for a project's fill-in-the-middle spans and function bodies
    (docs/guides/your-project.md#how-a-model-is-asked)."""


class SftPlacementBlock(Block):
    mode: Literal["auto", "cpu"] = "auto"
    """auto: a GPU for each rank where the cluster has any, else all cores of a node. cpu: no GPU is used."""
    trainer_node: str | None = None
    """Address or host name of the node that trains; unset: the driver's, or one with a GPU."""


class SftConfig(RootBlock):
    """Settings of `haloforge sft train`, the same program as `python -m haloforge.sft`."""

    output_dir: str = "models/sft"
    """Relative to the working directory, in a submitted job to HALOFORGE_HOME."""
    data: DataBlock = DataBlock()
    generation: SftGenerationBlock = SftGenerationBlock()
    training: SftTrainingBlock = SftTrainingBlock()
    early_stopping: SftEarlyStoppingBlock = SftEarlyStoppingBlock()
    hardware: HardwareBlock = HardwareBlock()
    placement: SftPlacementBlock = SftPlacementBlock()  # type: ignore[assignment]
    seed: Seed = 0
    """Random seed for the split, the order of the rows and a new adapter's weights."""
    train_on_evaluation_data: bool = False
    """Accepts rows that `haloforge data prepare` has marked as being for evaluation only."""

    @model_validator(mode="after")
    def _quantize_needs_plain_lora(self) -> SftConfig:
        if self.training.quantize and (self.method != "lora" or self.training.shard):
            other = "training.shard" if self.training.shard else f"method {self.method}"
            raise ValueError(f"training.quantize needs method lora, and does not go with {other}: leave one out")
        return self


SFT_CHANGEABLE_KEYS = (
    ("model", "name"),
    ("model", "base"),
    ("data", "train_file"),
    ("data", "validation_file"),
    ("replay", "file"),
    ("hardware", "env"),
    ("training", "save_steps"),
    ("training", "save_total_limit"),
    ("training", "logging_steps"),
    ("training", "deadline_decay"),
    ("training", "dataloader_num_workers"),
    ("training", "dataloader_pin_memory"),
    ("training", "ranks"),
    ("training", "shard"),
)
SFT_CHANGEABLE_BLOCKS = ("output_dir", "placement", "cluster", "watching", "languages")
"""What may change when a training is resumed. Model and data are compared by content, not by path."""


def select_sft_identity(config: SftConfig) -> dict[str, Any]:
    """The part of a config that must not change when a training is resumed."""
    settings = config.model_dump(mode="json", exclude=set(SFT_CHANGEABLE_BLOCKS))
    for block, key in SFT_CHANGEABLE_KEYS:
        settings[block].pop(key)
    return seal_secrets(settings)
