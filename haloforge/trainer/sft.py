"""Runs supervised fine-tuning (SFT) with the same trainer and prompt rendering as RAFT.

The loss covers an answer and its end token, or every token of a plain text. Nothing is truncated: a row longer than
`max_tokens` is left out and counted.
"""

from __future__ import annotations

import hashlib
import time
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from math import floor, inf
from pathlib import Path
from typing import Any, NamedTuple

from haloforge.config import SftConfig
from haloforge.core.errors import BadInput
from haloforge.core.files import stop_on_disk_error
from haloforge.core.records import TrainingExample
from haloforge.core.spilling import select
from haloforge.judge.api.tasks import SftRow
from haloforge.model.checkpoint import StartPoint
from haloforge.model.metadata import read_context_length
from haloforge.model.rendering import load_tokenizer, render_example, render_text
from haloforge.trainer.checkpoints import CheckpointState, read_eval_history
from haloforge.trainer.memory import TrainingOutOfMemory
from haloforge.trainer.model_trainer import LogRow, ModelTrainer, UpdateReport
from haloforge.trainer.plan import UpdatePlan, count_tokens
from haloforge.trainer.schedule import CheckpointSchedule, EvalHistory
from haloforge.trainer.settings import TrainerSettings, build_sft_settings, build_sft_update

FINAL_MODEL = "final_model"


@dataclass(frozen=True, slots=True)
class SftReport:
    """The result of an SFT. `eval_loss` is None if no rows were held out."""

    model_dir: str
    """The folder of the full model or adapter that was written."""
    update: UpdateReport
    train_rows: int
    eval_rows: int
    too_long: int
    eval_loss: float | None
    """The held-out loss of the model that was written."""
    start_eval_loss: float | None = None
    """The held-out loss before training. Only a job with a schedule measures it."""
    best_step: int | None = None
    """The optimizer step whose weights were written. None means the last."""
    stopped_early: bool = False
    """Whether early stopping triggered, which can also happen at the last step."""
    notices: tuple[str, ...] = ()
    cut_short: bool = False
    """Whether the deadline ended the training, so that steps are left."""


@dataclass(frozen=True, slots=True)
class SftJob:
    """Everything that one SFT needs, in a form that can be sent to another process."""

    settings: TrainerSettings
    rows: Sequence[SftRow]
    plan: UpdatePlan
    validation_split: float = 0.0
    """The share of prompts (rounded down) whose rows are held out, chosen by a hash of prompt and seed."""
    max_tokens: int | None = None
    """The most tokens in a row. None means the model's context length."""
    system_prompt: str | None = None
    template: Mapping[str, Any] | None = None
    """The variables of the chat template (`ModelBlock.template`)."""
    adapter_dir: str | None = None
    """The adapter to continue. None starts a new one."""
    schedule: CheckpointSchedule | None = None
    """When to evaluate, save and stop. None runs all steps without checkpoints or evaluation."""
    eval_rows: Sequence[SftRow] | None = None
    """Held-out rows besides `rows`, which are then all trained on. None: `validation_split` draws them from `rows`."""


def build_sft_job(
    config: SftConfig, start: StartPoint, rows: Sequence[SftRow], threads: int | None, seconds: float | None = None
) -> SftJob:
    """Build an SFT job from its config. `seconds` limits the training time."""
    training = config.training
    stopping = config.early_stopping
    return SftJob(
        settings=build_sft_settings(config, start.base_dir, threads),
        rows=rows,
        plan=build_sft_update(config),
        validation_split=config.data.validation_split,
        max_tokens=config.data.max_seq_length,
        system_prompt=config.generation.system_prompt,
        template=config.model.template,
        adapter_dir=start.adapter_dir,
        schedule=CheckpointSchedule(
            eval_steps=training.eval_steps,
            save_steps=training.save_steps,
            patience=stopping.patience if stopping.enabled else None,
            min_delta=stopping.min_delta,
            seconds=seconds,
            deadline_decay=training.deadline_decay,
        ),
    )


def run_sft(
    job: SftJob,
    out_dir: str | Path,
    on_log: Callable[[LogRow], None] | None = None,
    *,
    resume: str | Path | None = None,
    best: str | Path | None = None,
    on_checkpoint: Callable[[Path], None] | None = None,
    on_start: Callable[[CheckpointState], None] | None = None,
) -> SftReport:
    """Train on the job's rows and write the adapter or full model to `<out_dir>/final_model`.

    A job with a schedule also writes `<out_dir>/checkpoint-N`. All ranks share `out_dir`.

    Args:
        resume: a checkpoint of the same job to continue from.
        best: the checkpoint with the lowest eval_loss so far, if that is not `resume`.
        on_checkpoint: called with each checkpoint once it is complete.
        on_start: called with the `CheckpointState`, through which the caller can request a stop.

    Raises:
        BadInput: the folder is not a model folder, or no row is left to train on.
        LossNotFinite: the loss became NaN or infinite.
        RunStopped: a single row does not fit in memory, or the disk is full.
        TrainingStopped: a stop was requested, and its checkpoint is written.
    """
    from haloforge.trainer.ranks import get_rank

    started_at = time.monotonic()
    trainer = ModelTrainer(job.settings)
    if job.adapter_dir:
        trainer.start_adapter(job.adapter_dir)

    limit = job.max_tokens or read_context_length(job.settings.model_dir)
    train_rows = job.rows
    eval_rows = job.eval_rows
    if eval_rows is None:
        train_rows, eval_rows = split_rows(job.rows, job.validation_split, job.plan.seed)
    row_count = len(train_rows) + len(eval_rows)
    tokenizer = load_tokenizer(job.settings.model_dir, job.settings.trust_remote_code, job.template)
    train = list(make_examples(tokenizer, train_rows, job.system_prompt, limit))
    held_out = list(make_examples(tokenizer, eval_rows, job.system_prompt, limit))
    if not train:
        raise BadInput(
            f"none of {row_count} rows is left to train on: {len(eval_rows)} are held out (data.validation_split "
            f"{job.validation_split}), and the others are longer than {limit} tokens; raise data.max_seq_length, or "
            "use shorter rows"
        )

    checkpoints = None
    if job.schedule is not None:
        checkpoint = Path(resume) if resume else None
        history = read_eval_history(checkpoint) if checkpoint else EvalHistory()
        ends_at = None if job.schedule.seconds is None else started_at + job.schedule.seconds
        checkpoints = CheckpointState(
            job.schedule,
            Path(out_dir),
            history,
            resume=checkpoint,
            best=Path(best) if best else checkpoint,
            on_checkpoint=on_checkpoint,
            ends_at=ends_at,
        )
        if on_start is not None:
            on_start(checkpoints)

    model_dir = Path(out_dir) / (f"rank-{get_rank()}" if get_rank() else FINAL_MODEL)
    try:
        with stop_on_disk_error(Path(out_dir)):
            if checkpoints is None:
                update = trainer.update(train, job.plan, model_dir, on_log)
            else:
                update = trainer.fine_tune_with_checkpoints(train, held_out, job.plan, model_dir, checkpoints, on_log)
    except TrainingOutOfMemory as e:
        checkpointing = None if job.settings.gradient_checkpointing else "hardware.gradient_checkpointing"
        raise e.with_advice(f"data.max_seq_length: {e.fits}", checkpointing, "use a GPU with more memory") from None

    report = SftReport(
        model_dir=str(model_dir),
        update=update,
        train_rows=len(train),
        eval_rows=len(held_out),
        too_long=row_count - len(train) - len(held_out),
        eval_loss=update.held_out_loss,
        notices=tuple(trainer.notices),
    )
    if checkpoints is None:
        return report

    best_step = None
    if checkpoints.history.best:
        best_step, _ = checkpoints.history.best
    cut_short = checkpoints.is_cut_short
    return replace(
        report,
        start_eval_loss=checkpoints.history.start,
        best_step=best_step,
        stopped_early=checkpoints.is_out_of_patience and not cut_short,
        cut_short=cut_short,
    )


def split_rows(rows: Sequence[SftRow], share: float, seed: int) -> tuple[list[SftRow], list[SftRow]]:
    """Split rows into training and held-out rows, keeping all rows of one prompt on the same side."""
    held_out = set(find_held_out(rows, share, seed))
    train_rows = [row for position, row in enumerate(rows) if position not in held_out]
    eval_rows = [row for position, row in enumerate(rows) if position in held_out]
    return train_rows, eval_rows


def find_held_out(rows: Iterable[SftRow], share: float, seed: int) -> list[int]:
    """Return the positions of the rows of a share of the prompts, which come first in `shuffle_families`."""
    ranks = [_rank_family(row.family, seed) for row in rows]
    distinct = sorted(set(ranks))
    held_out = set(distinct[: floor(share * len(distinct))])
    return [position for position, rank in enumerate(ranks) if rank in held_out]


def shuffle_families(families: Iterable[str], seed: int) -> list[str]:
    return sorted(families, key=lambda family: _rank_family(family, seed))


def _rank_family(family: str, seed: int) -> bytes:
    return hashlib.sha256(f"{seed}\0{family}".encode()).digest()


class RowLengths(NamedTuple):
    too_long: int
    is_estimate: bool
    """Whether `too_long` comes from a sample."""
    longest: int
    """The tokens of the longest row that was tokenised and is not too long."""


def measure_rows(tokenizer: Any, rows: Sequence[SftRow], system_prompt: str | None, limit: int | None) -> RowLengths:
    """Count the rows that have more than `limit` tokens, and find the longest of the others.

    A row with fewer than `limit` bytes cannot be too long, so only a few of those are tokenised. If many rows remain,
    only the largest and an evenly spaced sample of the rest are tokenised.
    """
    template_tokens = sum(map(len, render_example(tokenizer, "x", "x", system_prompt))) + _THOUGHT_MARK_TOKENS

    def count_bytes(row: SftRow) -> float:
        if row.tool_use.schemas or any(turn.calls for turn in row.turns):
            return inf  # a template adds text of any length for tools, so only tokenising tells
        repeated_prefix = row.form.gap.before if row.form.gap else ""
        last_exchange = f"{row.prompt or ''}{repeated_prefix}{row.completion}"
        texts = [last_exchange] + [turn.text for turn in row.before]
        return sum(template_tokens + len(text.encode("utf-8", "replace")) for text in texts)

    def measure_fitting(subset: Sequence[SftRow]) -> list[int]:
        return [count_tokens(example) for example in make_examples(tokenizer, subset, system_prompt, limit)]

    sizes = list(map(count_bytes, rows))
    by_size = select(rows, sorted(range(len(rows)), key=sizes.__getitem__))
    first_candidate = bisect_right(by_size, limit or inf, key=count_bytes)
    short_rows = by_size[:first_candidate]
    candidates = by_size[first_candidate:]
    others = candidates[:-TOKENISED_ROWS]
    largest = candidates[-TOKENISED_ROWS:]
    sample = others[:: 1 + len(others) // TOKENISED_ROWS]

    largest_lengths = measure_fitting(largest)
    sample_lengths = measure_fitting(sample)
    long_among_largest = len(largest) - len(largest_lengths)
    long_among_others = (len(sample) - len(sample_lengths)) * len(others) // max(1, len(sample))
    lengths = [*largest_lengths, *sample_lengths, *measure_fitting(short_rows[-_SHORT_ROWS:])]
    return RowLengths(
        too_long=long_among_largest + long_among_others,
        is_estimate=len(sample) < len(others),
        longest=max(lengths, default=limit or 0),
    )


TOKENISED_ROWS = 500
"""`measure_rows` tokenises this many of the largest rows, and at most as many others."""
_SHORT_ROWS = 20
"""Of the rows that cannot be too long, it tokenises this many to find the longest."""
_THOUGHT_MARK_TOKENS = 32
"""An upper bound on the tokens that a chat template adds around a reasoning trace."""


def make_examples(
    tokenizer: Any, rows: Sequence[SftRow], system_prompt: str | None, limit: int | None
) -> Iterator[TrainingExample]:
    for i, row in enumerate(rows):
        if row.prompt is None:
            token_ids = render_text(tokenizer, row.completion)
            # The first token has no context to be predicted from, so it serves as the prompt.
            prompt = token_ids[:1]
            completion = token_ids[1:]
        else:
            prompt, completion = render_example(
                tokenizer, row.prompt, row.completion, system_prompt, row.before, row.form, row.tool_use, row.calls
            )
        if completion and (limit is None or len(prompt) + len(completion) <= limit):
            yield TrainingExample(str(i), tuple(prompt), tuple(completion))
