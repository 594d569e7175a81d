"""Finds, validates and reads the checkpoints of an SFT: `checkpoint-N` is written after optimizer step N.

A checkpoint is a plain float32 adapter or model folder. It also holds the optimizer, scheduler and random state as
transformers' Trainer writes them, and the evaluations so far. RAFT has no checkpoints within an update, because an
update is short and is repeated as a whole.
"""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput, RunStopped
from haloforge.model.checkpoint import is_complete_adapter, is_model
from haloforge.trainer.plan import StepPlan
from haloforge.trainer.schedule import CheckpointSchedule, EvalHistory

PROGRESS_FILE = "progress.json"
TIME_WAS_UP = "the time was up"
STATE_FILES = ("optimizer.pt", "scheduler.pt", "rng_state.pth", "trainer_state.json")
_FIRST_RANK_FILES = {"rng_state.pth": "rng_state_0.pth"}
"""The name that the first rank's file has when several ranks train."""


class TrainingStopped(RunStopped):
    """A training was asked to stop, and has saved a checkpoint."""


@dataclass(slots=True)
class CheckpointState:
    """The checkpoints and evaluations of an SFT. The training changes it while it runs."""

    schedule: CheckpointSchedule
    folder: Path
    history: EvalHistory
    resume: Path | None = None
    best: Path | None = None
    """The checkpoint with the lowest eval_loss, once there is one."""
    on_checkpoint: Callable[[Path], None] | None = None
    """Called with each checkpoint once that is complete."""
    ends_at: float | None = None
    """The deadline, as a value of `time.monotonic`."""
    has_stepped: bool = False
    """Whether this process has taken an optimizer step, and so has work to lose."""
    is_stop_requested: bool = False
    """Another thread sets this to end the training at the next step's end, with a checkpoint and no final model."""
    is_cut_short: bool = False
    """Whether the deadline, and not early stopping, ended the training before its last step."""

    @property
    def is_out_of_time(self) -> bool:
        return self.ends_at is not None and time.monotonic() >= self.ends_at

    @property
    def time_share_left(self) -> float:
        if self.ends_at is None or not self.schedule.seconds:
            return 1.0
        return max(0.0, self.ends_at - time.monotonic()) / self.schedule.seconds

    @property
    def is_out_of_patience(self) -> bool:
        return self.history.exhausted(self.schedule)

    def describe_timeout(self, taken: int, steps: StepPlan) -> tuple[str, ...]:
        """Return a notice if the deadline has cut the training short."""
        if self.is_cut_short:
            return (f"{TIME_WAS_UP} after {taken} of {steps.steps} optimizer steps",)
        return ()


def get_checkpoint_path(folder: Path, step: int) -> Path:
    return folder / f"checkpoint-{step}"


def parse_step(checkpoint: Path) -> int | None:
    """Return the N of `checkpoint-N`, or None for any other name."""
    match = re.fullmatch(r"checkpoint-([1-9]\d*)", checkpoint.name)
    return int(match[1]) if match else None


def write_progress(checkpoint: Path, history: EvalHistory) -> None:
    text = json.dumps({"step": parse_step(checkpoint), "measured": history.rows})
    (checkpoint / PROGRESS_FILE).write_text(text + "\n", encoding="utf-8")


def read_eval_history(checkpoint: Path) -> EvalHistory:
    """Read all evaluations up to and including this checkpoint's step."""
    progress = json.loads((checkpoint / PROGRESS_FILE).read_text(encoding="utf-8"))
    return EvalHistory((int(step), float(loss)) for step, loss in progress["measured"])


def explain_incomplete(checkpoint: Path) -> str | None:
    """Say why a training cannot resume from this folder, or return None if it can."""
    if not checkpoint.is_dir():
        return "the folder does not exist"
    step = parse_step(checkpoint)
    if step is None:
        return "its name is not checkpoint-N"

    absent = [name for name in (*STATE_FILES, PROGRESS_FILE) if not _is_filled(checkpoint / name)]
    absent = [name for name in absent if not _is_filled(checkpoint / _FIRST_RANK_FILES.get(name, name))]
    if absent:
        return f"{', '.join(absent)} missing or empty"
    if not (is_complete_adapter(checkpoint) or is_model(checkpoint)):
        return "its weights are missing or cut short"

    try:
        progress: Any = json.loads((checkpoint / PROGRESS_FILE).read_text(encoding="utf-8"))
        read_eval_history(checkpoint)
    except (OSError, ValueError, KeyError, TypeError) as e:
        return f"{PROGRESS_FILE} cannot be read: {e}"
    return None if progress.get("step") == step else f"it was written after step {progress.get('step')}"


def is_of_another_trainer(model: Path) -> bool:
    """Whether another program saved this folder with transformers' Trainer. haloforge writes no training_args.bin."""
    return (model / "training_args.bin").exists() and not (model / PROGRESS_FILE).exists()


def list_complete_checkpoints(folder: Path) -> list[Path]:
    """List the complete checkpoints in an output folder, oldest first."""
    complete = (path for path in folder.glob("checkpoint-*") if not explain_incomplete(path))
    return sorted(complete, key=lambda path: parse_step(path) or 0)


def require_complete(checkpoint: Path) -> Path:
    """Return the checkpoint if a training can resume from it, and raise BadInput otherwise."""
    if reason := explain_incomplete(checkpoint):
        others = ", ".join(path.name for path in list_complete_checkpoints(checkpoint.parent)) or "none"
        raise BadInput(
            f"cannot resume from {checkpoint}: {reason}; complete checkpoints in {checkpoint.parent}: {others}"
        )
    return checkpoint


def select_superfluous(checkpoints: Iterable[Path], limit: int | None, best_step: int | None) -> list[Path]:
    """Select the checkpoints to delete: all but the newest `limit` and the best."""
    if limit is None:
        return []
    ordered = sorted(checkpoints, key=lambda path: parse_step(path) or 0)
    return [path for path in ordered[:-limit] if parse_step(path) != best_step]


def _is_filled(file: Path) -> bool:
    return file.is_file() and file.stat().st_size > 0
