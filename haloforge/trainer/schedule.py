"""Decides when an SFT evaluates, saves a checkpoint and stops early, and which evaluation was the best."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from haloforge.trainer.plan import StepPlan


@dataclass(frozen=True, slots=True)
class CheckpointSchedule:
    """The settings for evaluation, checkpoints and early stopping."""

    eval_steps: int | None = None
    """The optimizer steps between evaluations. None evaluates after each epoch."""
    save_steps: int | None = None
    """The optimizer steps between checkpoints, or None for each epoch. A new best and the last step are always
    saved."""
    patience: int | None = None
    """Training stops after this many evaluations without improvement. None disables early stopping."""
    min_delta: float = 0.0
    """An improvement is an eval_loss at least this much below that of the last improvement, in nats."""
    seconds: float | None = None
    """Training stops at the end of the step in which this time runs out."""
    deadline_decay: bool = False
    """Whether the learning rate falls to 0 by the end of `seconds`."""


def is_due(step: int, every: int | None, steps: StepPlan) -> bool:
    """Tell whether an action that repeats every `every` steps (None: each epoch) is due after this step."""
    if step == steps.steps:
        return True
    if every is not None:
        return step % every == 0
    # Due if this step has crossed an epoch boundary.
    return step * steps.epochs // steps.steps > (step - 1) * steps.epochs // steps.steps


class EvalHistory:
    """The eval losses of one training as (step, nats per token). Step 0, the untrained model, is never the best."""

    def __init__(self, rows: Iterable[tuple[int, float]] = ()) -> None:
        self.rows = list(rows)

    def add(self, step: int, loss: float) -> bool:
        """Record a loss and return whether it is the best so far. The earlier of two equal losses wins."""
        self.rows.append((step, loss))
        return self.best == (step, loss)

    @property
    def start(self) -> float | None:
        return next((loss for step, loss in self.rows if step == 0), None)

    @property
    def best(self) -> tuple[int, float] | None:
        trained = [(step, loss) for step, loss in self.rows if step > 0]
        return min(trained, key=lambda row: row[1], default=None)

    def exhausted(self, schedule: CheckpointSchedule) -> bool:
        """Tell whether the last `patience` evaluations all failed to improve."""
        if schedule.patience is None:
            return False

        last_improved_loss = float("inf")
        evals_without_improvement = 0
        trained_losses = [loss for step, loss in self.rows if step > 0]
        for loss in trained_losses:
            if loss <= last_improved_loss - schedule.min_delta:
                last_improved_loss = loss
                evals_without_improvement = 0
            else:
                evals_without_improvement += 1
        return evals_without_improvement >= schedule.patience
