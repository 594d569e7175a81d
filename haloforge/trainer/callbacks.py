"""Callbacks for transformers' Trainer that log, evaluate, save checkpoints and stop early. Importing it loads torch."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any

from transformers import TrainerCallback

from haloforge.trainer.checkpoints import CheckpointState, TrainingStopped, get_checkpoint_path, write_progress
from haloforge.trainer.plan import StepPlan, UpdatePlan
from haloforge.trainer.ranks import gather_from_ranks, get_rank, wait_for_ranks
from haloforge.trainer.schedule import is_due
from haloforge.trainer.weights import Weights, get_trainable

DEADLINE_DECAY_SHARE = 0.5
"""With `deadline_decay`, the learning rate falls to 0 in this last share of the time."""
YOUNG_AVERAGE_PARTS = 4
"""Early in training, the weight average covers only about the last 1/4 of the steps (one over this number)."""


class LogCallback(TrainerCallback):
    """Passes the Trainer's log lines on as rows. With `with_total`, each row also has the planned number of steps."""

    def __init__(
        self, on_row: Callable[[dict[str, float]], None] | None, steps: StepPlan, with_total: bool = False
    ) -> None:
        self.steps = steps
        self._on_row = on_row
        self._total = {"steps": steps.steps} if with_total else {}

    def emit(self, step: int, progress: float | None, **values: float) -> None:
        """Log a row. `progress` runs from 0 to 1, because the Trainer sees all epochs as a single one."""
        if self._on_row is not None:
            epoch = round((progress or 0.0) * self.steps.epochs, 4)
            self._on_row({"step": step, "epoch": epoch, **values, **self._total})

    def on_log(self, args: Any, state: Any, control: Any, logs: Any = None, **_: Any) -> None:
        if logs and "loss" in logs:
            values = {"train_loss": float(logs["loss"]), "learning_rate": float(logs["learning_rate"])}
            for name in ("grad_norm", "clipped_share"):
                if math.isfinite(logs.get(name, math.nan)):
                    values[name] = float(logs[name])
            self.emit(state.global_step, state.epoch, **values)


class ContinuedSteps(TrainerCallback):
    """Continues the learning rate warm-up and the weight average across updates, after `earlier_steps` steps.

    The average stays on `device` during the training, so that a step on a GPU does not wait for copies to RAM.
    """

    def __init__(self, plan: UpdatePlan, earlier_steps: int, average: Weights | None, device: Any) -> None:
        self._plan = plan
        self._step = earlier_steps
        self._device = device
        self._average = {name: mean.to(device) for name, mean in (average or {}).items()}

    def take_average(self) -> Weights:
        """Move the weight average to RAM, where it stays until the next update, and return it."""
        self._average = {name: mean.cpu() for name, mean in self._average.items()}
        return self._average

    def on_step_begin(self, args: Any, state: Any, control: Any, optimizer: Any = None, **_: Any) -> None:
        self._step += 1
        for group in optimizer.param_groups:
            group["lr"] = self._plan.learning_rate * min(1.0, self._step / max(1, self._plan.optimizer_warmup_steps))

    def on_step_end(self, args: Any, state: Any, control: Any, model: Any = None, **_: Any) -> None:
        if self._plan.average_steps:
            share = max(1 / self._plan.average_steps, YOUNG_AVERAGE_PARTS / (self._step + YOUNG_AVERAGE_PARTS - 1))
            for name, weight in get_trainable(model).items():
                latest = weight.detach().to(self._device)
                self._average[name] = self._average.get(name, latest).lerp(latest, share)


class CheckpointCallback(TrainerCallback):
    """Evaluates, saves checkpoints and stops early, by a checkpoint schedule.

    A deadline or a stop request adds a checkpoint, but no evaluation to its history. An extra one would change the best
    step and the remaining patience, so a resumed training would end with other weights than an uninterrupted one.
    """

    def __init__(self, checkpoints: CheckpointState, evaluate: Callable[[], float] | None, log: LogCallback) -> None:
        self._checkpoints = checkpoints
        self._evaluate = evaluate
        self._log = log
        self._is_stopping = False

    def evaluate_start(self) -> None:
        """Record the eval_loss before the first step, unless the training is being resumed."""
        if self._evaluate is not None and not self._checkpoints.resume:
            loss = self._evaluate()
            self._checkpoints.history.add(0, loss)
            self._log.emit(0, 0.0, eval_loss=loss)

    def on_step_begin(self, args: Any, state: Any, control: Any, optimizer: Any = None, **_: Any) -> None:
        """Lower this step's learning rate as the deadline nears. The scheduler sets it afresh for the next step."""
        if self._checkpoints.schedule.deadline_decay:
            share = min(gather_from_ranks(self._checkpoints.time_share_left)) / DEADLINE_DECAY_SHARE
            for group in optimizer.param_groups:
                group["lr"] = min(group["lr"], share * group["initial_lr"])

    def on_step_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        step = state.global_step
        steps = self._log.steps
        checkpoints = self._checkpoints
        checkpoints.has_stepped = True
        control.should_log |= step == 1  # log early, because the time left is estimated from log rows

        should_save = is_due(step, checkpoints.schedule.save_steps, steps)
        if self._evaluate is not None and is_due(step, checkpoints.schedule.eval_steps, steps):
            should_save |= self._measure(state)

        # All ranks must stop at the same step, although their clocks differ and a stop request reaches them separately.
        stop_flags = gather_from_ranks((checkpoints.is_out_of_time, checkpoints.is_stop_requested))
        is_late = any(is_late for is_late, _ in stop_flags)
        self._is_stopping = any(is_requested for _, is_requested in stop_flags)
        checkpoints.is_cut_short = is_late and step < steps.steps and not checkpoints.is_out_of_patience
        if is_late or self._is_stopping or checkpoints.is_out_of_patience:
            control.should_training_stop = should_save = True

        if should_save:
            # Logging at each checkpoint keeps a row's mean loss from spanning the step at which a training resumes.
            control.should_save = control.should_log = True

    def on_save(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        checkpoints = self._checkpoints
        folder = get_checkpoint_path(checkpoints.folder, state.global_step)
        wait_for_ranks()  # each rank writes its random state into the folder
        if not get_rank():
            write_progress(folder, checkpoints.history)
        best = checkpoints.history.best
        if best and best[0] == state.global_step:
            checkpoints.best = folder
        if checkpoints.on_checkpoint is not None:
            checkpoints.on_checkpoint(folder)

        if self._is_stopping:
            wait_for_ranks()  # the driver stops looking for checkpoints once any rank has ended
            raise TrainingStopped(f"the training was stopped after step {state.global_step}")

    def on_train_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        """Evaluate the weights at a deadline, so that they can be selected. Their checkpoint is already written."""
        is_measured = state.global_step in dict(self._checkpoints.history.rows)
        if self._checkpoints.is_cut_short and self._evaluate is not None and not is_measured:
            self._measure(state)

    def _measure(self, state: Any) -> bool:
        """Log the eval_loss and add it to the history. Return whether it is the best so far."""
        assert self._evaluate is not None
        loss = self._evaluate()
        self._log.emit(state.global_step, state.epoch, eval_loss=loss)
        return self._checkpoints.history.add(state.global_step, loss)
