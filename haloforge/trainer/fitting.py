"""Runs the optimizer steps of a training in TRL's SFTTrainer. Importing this module loads torch and TRL.

TRL tokenises, truncates and packs nothing here, so the batches hold exactly the given token ids. The model's weights
change in place; if a step fails, the caller must restore them.
"""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import torch
from datasets import Dataset
from transformers import TrainerCallback
from trl import SFTConfig

from haloforge.model.vision import ImageEncoder
from haloforge.trainer.batch_plan import BatchPlan
from haloforge.trainer.checkpoints import CheckpointState, parse_step
from haloforge.trainer.plan import StepPlan, UpdatePlan
from haloforge.trainer.ranks import count_ranks
from haloforge.trainer.step_losses import StepLosses
from haloforge.trainer.trl_internals import LeanTrainer, restore_model_after


@dataclass(frozen=True, slots=True)
class TrainingSetup:
    """The model, the batches and the hyperparameters of one training."""

    model: Any
    tokenizer: Any
    plan: UpdatePlan
    steps: StepPlan
    batches: BatchPlan
    autocast: bool = False
    """Whether matrix products run in BF16."""
    image_encoder: ImageEncoder | None = None
    step_losses: StepLosses = field(default_factory=StepLosses)


def fit(
    setup: TrainingSetup, callbacks: Sequence[TrainerCallback], optimizer_state: dict[int, Any] | None = None
) -> dict[int, Any]:
    """Run all optimizer steps, continuing from `optimizer_state` if given, and return the optimizer's new state."""
    with (
        tempfile.TemporaryDirectory(prefix="haloforge-fit-") as scratch,
        _open_trainer(setup, callbacks, scratch) as trainer,
    ):
        trainer.initial_optimizer_state = optimizer_state
        trainer.train()
        assert trainer.state.global_step == setup.steps.steps, f"{trainer.state.global_step} of {setup.steps.steps}"
        return trainer.optimizer.state_dict()["state"]


def fit_with_checkpoints(
    setup: TrainingSetup,
    callbacks: Sequence[TrainerCallback],
    checkpoints: CheckpointState,
    write_weights: Callable[[Path], None],
) -> int:
    """Train until the last step or an early stop, load the best checkpoint, and return the number of steps taken.

    With `checkpoints.resume`, the weights, optimizer, scheduler, random state and next batch are that checkpoint's.
    """
    resume = checkpoints.resume
    steps_taken = parse_step(resume) if resume else 0
    assert steps_taken is not None

    with _open_trainer(setup, callbacks, str(checkpoints.folder)) as trainer:
        trainer.write_weights = write_weights
        has_steps_left = steps_taken < setup.steps.steps and not checkpoints.is_out_of_patience
        if has_steps_left:
            trainer.train(resume_from_checkpoint=str(resume) if resume else None)
            steps_taken = int(trainer.state.global_step)
        elif resume is not None:
            trainer.load_weights(resume)

        if checkpoints.history.best:
            best_step, _ = checkpoints.history.best
            if best_step != steps_taken:
                assert checkpoints.best is not None
                trainer.load_weights(checkpoints.best)
    return steps_taken


@contextmanager
def _open_trainer(setup: TrainingSetup, callbacks: Sequence[TrainerCallback], output_dir: str) -> Iterator[LeanTrainer]:
    rows = []
    for batch in setup.batches.order:
        rows += [batch] * count_ranks()  # every rank gets every batch, and takes its share of it

    with restore_model_after(setup.model):
        trainer = LeanTrainer(
            model=setup.model,
            args=_build_arguments(setup, output_dir),
            train_dataset=Dataset.from_dict({"batch": rows}),
            data_collator=setup.batches.collator,
            processing_class=setup.tokenizer,
            callbacks=[setup.step_losses, *callbacks],
        )
        trainer.image_encoder = setup.image_encoder
        trainer.passes = setup.batches.passes
        trainer.always_tiles = setup.plan.always_tiles
        trainer.loss = setup.plan.loss
        trainer.step_losses = setup.step_losses
        yield trainer


def _build_arguments(setup: TrainingSetup, output_dir: str) -> SFTConfig:
    plan = setup.plan
    return SFTConfig(
        output_dir=output_dir,
        # Optimizer steps
        max_steps=setup.steps.steps,
        per_device_train_batch_size=1,  # a row of the dataset is a whole batch of samples
        gradient_accumulation_steps=setup.batches.accumulation,
        learning_rate=plan.learning_rate,
        lr_scheduler_type="constant_with_warmup" if plan.scheduler == "constant" else plan.scheduler,
        warmup_steps=setup.steps.warmup_steps,
        weight_decay=plan.weight_decay,
        max_grad_norm=plan.max_grad_norm,
        # Loss and precision
        average_tokens_across_devices=False,  # every rank already counts the tokens of the whole step
        router_aux_loss_coef=0.0,  # otherwise the tiled loss of a mixture of experts would differ from the dense one
        bf16=setup.autocast,
        gradient_checkpointing=False,  # it is set on the model itself, which outlives this trainer
        use_cpu=not torch.cuda.is_available(),
        seed=plan.seed,
        # Data, which is tokenised and in its final order already
        train_sampling_strategy="sequential",
        remove_unused_columns=False,
        max_length=None,
        dataset_kwargs={"skip_prepare_dataset": True},
        dataloader_num_workers=plan.dataloader_num_workers,
        dataloader_pin_memory=plan.dataloader_pin_memory and torch.cuda.is_available(),
        data_seed=plan.seed,
        # Logs and checkpoints, which our callbacks take care of
        logging_steps=plan.logging_steps,
        logging_nan_inf_filter=False,
        save_strategy="no",
        report_to=[],
        disable_tqdm=True,
    )
