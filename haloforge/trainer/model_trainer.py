"""Holds one model in memory, trains it on token ids (a RAFT update or a whole SFT), scores tokens and saves it.

The base model is frozen under an adapter (lora, qlora, dora), or is itself trained in float32 (sparse, full). A RAFT
update either starts a new optimizer or continues one whose state was saved beside the weights, so a trainer that is
restored from a folder continues exactly like one that never stopped.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

from haloforge.core.cpus import count_cpus
from haloforge.core.errors import BadInput, LossNotFinite
from haloforge.core.files import make_folder
from haloforge.core.records import TrainingExample
from haloforge.model.checkpoint import is_complete_adapter, require_model
from haloforge.model.rendering import load_tokenizer
from haloforge.model.vision import ImageEncoder
from haloforge.trainer.adapters import add_adapter, load_adapter, randomise_adapter
from haloforge.trainer.batch_plan import plan_batches
from haloforge.trainer.batches import join_tokens
from haloforge.trainer.checkpoints import CheckpointState
from haloforge.trainer.folders import write_adapter, write_model
from haloforge.trainer.loading import find_device, load_base
from haloforge.trainer.memory import TrainingOutOfMemory
from haloforge.trainer.merging import merge_temporarily
from haloforge.trainer.plan import UpdatePlan, plan_steps, select_measured
from haloforge.trainer.prefix_tree import is_worthwhile
from haloforge.trainer.probes import RowProbes
from haloforge.trainer.scoring import TokenScores, score_sequences
from haloforge.trainer.settings import TrainerSettings
from haloforge.trainer.weights import Weights, copy_weights, measure_change, round_weights, set_weights, use_weights

if TYPE_CHECKING:
    from haloforge.trainer.fitting import TrainingSetup
    from haloforge.trainer.sparse import WeightMasks

OPTIMIZER_FILE = "optimizer.pt"
"""The file in an update's folder from which the next update continues the optimizer."""
AVERAGE_FOLDER = "average"
"""The adapter in an update's folder that is the running mean of the recent steps."""
TRAINING_STATE = (OPTIMIZER_FILE, AVERAGE_FOLDER)

LogRow = dict[str, float]


@dataclass(frozen=True, slots=True)
class UpdateReport:
    """The result of a RAFT update or an SFT. Losses are mean negative log-likelihoods per completion token, in nats."""

    optimizer_steps: int
    epochs: int
    loss_before: float
    """The loss on the training examples, or on a subset of them (`UpdatePlan.measured_tokens`)."""
    loss_after: float
    entropy_before: float
    """The mean entropy of the next token's distribution, on the same tokens as the loss."""
    entropy: float
    held_out_loss: float | None
    """The loss on the held-out examples after training, or None if there are none."""
    weight_change: float
    """The L2 norm of the trained weights' change divided by their norm before. In RAFT it covers the cycle so far."""
    samples: int
    tokens: int
    """The number of completion tokens in one epoch."""
    seconds: float
    learning_rate: float
    notices: tuple[str, ...]


@dataclass(slots=True)
class _Training:
    """A training in progress, with what was recorded at its start."""

    setup: TrainingSetup
    started: float
    weights_before: Weights
    before: TokenScores
    after: TokenScores | None = None

    def report(self, steps_taken: int, weight_change: float, held_out_loss: float | None = None) -> UpdateReport:
        steps = self.setup.steps
        batches = self.setup.batches
        examples = batches.collator.examples
        assert self.after is not None, "the training has not ended"
        return UpdateReport(
            optimizer_steps=steps_taken,
            epochs=steps.epochs,
            loss_before=self.before.mean_loss,
            loss_after=self.after.mean_loss,
            entropy_before=self.before.entropy,
            entropy=self.after.entropy,
            held_out_loss=held_out_loss,
            weight_change=weight_change,
            samples=len(examples),
            tokens=sum(len(e.token_ids) for e in examples),
            seconds=time.monotonic() - self.started,
            learning_rate=self.setup.plan.learning_rate,
            notices=(*steps.notices, *batches.notices, *batches.passes.describe_shrinking(steps)),
        )


class ModelTrainer:
    """Trains, scores and saves one model.

    Raises:
        BadInput: `model_dir` is not a complete model with a tokenizer.
        RunStopped: a GPU was planned, but torch finds none.
    """

    def __init__(self, settings: TrainerSettings) -> None:
        from transformers.utils import logging

        logging.disable_progress_bar()
        require_model(Path(settings.model_dir))
        self.settings = settings
        self.notices: list[str] = []
        self._set_threads()
        self.device = find_device(settings)
        self.tokenizer: Any = load_tokenizer(settings.model_dir, settings.trust_remote_code)
        self._base: Any = load_base(settings, self.device, self.notices)
        self._model: Any = self._base
        self._probes = RowProbes(self._base, settings)
        self._image_encoder = (
            ImageEncoder(self._base, settings.model_dir, settings.max_pixels, settings.trust_remote_code)
            if settings.images
            else None
        )
        self._previous: Weights | None = None
        self.optimizer_state: dict[int, Any] | None = None
        """The optimizer's state after the latest update."""
        self._average: Weights | None = None
        if settings.has_adapter:
            self.start_adapter(None)

    # ── loading and saving ──────────────────────────────────────────────────────────────────────────────────────

    def start_adapter(self, folder: str | Path | None) -> None:
        """Continue the adapter in `folder`, or with None start a new one that depends only on the seed.

        Raises:
            BadInput: the folder holds no complete LoRA adapter, or one that does not fit the base.
        """
        from haloforge.trainer.rounding import compute_in_q4_0

        s = self.settings
        assert s.has_adapter, f"method {s.method} has no adapter"
        if folder is not None and not is_complete_adapter(folder):
            raise BadInput(f"{folder} is not a complete adapter: copy or train it again")
        if self._model is not self._base:
            self._base = self._model.unload()
        self._model = add_adapter(self._base, s) if folder is None else load_adapter(self._base, s, folder)
        if s.method != "qlora":  # a quantised base was loaded onto the device, and should not be moved
            self._model.to(self.device)
        if s.rounds_to_q4_0:
            compute_in_q4_0(self._model)
        self._previous = None

    def restore(self, current: str | Path | None, previous: str | Path | None) -> None:
        """Load the weights to continue from, and those to score as "previous". None means the untrained model."""
        import torch

        self._load(previous)
        before = copy_weights(self._model)
        self._average = None
        if current and (average := Path(current) / AVERAGE_FOLDER).is_dir():
            self._load(average)
            self._average = {name: weight.cpu() for name, weight in copy_weights(self._model).items()}
        self._load(current)
        self._previous = before
        optimizer = Path(current) / OPTIMIZER_FILE if current else None
        is_saved = optimizer is not None and optimizer.is_file()
        # The file may come from a GPU that this machine lacks. The optimizer moves its state to the weights' device.
        state = torch.load(optimizer, map_location="cpu", weights_only=True) if is_saved else None
        self.optimizer_state = None if state and "param_groups" in state else state  # that is an SFT checkpoint's

    def _load(self, folder: str | Path | None) -> None:
        if self.settings.has_adapter:
            return self.start_adapter(folder)
        self._model = self._base = self._probes.model = None  # frees the memory for the next model
        settings = replace(self.settings, model_dir=str(folder or self.settings.model_dir))
        self._model = self._base = load_base(settings, self.device, [])
        self._probes.model = self._base

    def save(self, out_dir: str | Path, sync: bool = True) -> None:
        """Write the current weights atomically, as a plain PEFT adapter or a full model, with any TRAINING_STATE.

        Args:
            sync: wait until the disk has the files. A scratch copy needs no such wait.
        """
        import torch

        with make_folder(Path(out_dir), sync=sync) as folder:
            self._write(folder, self.settings.written_dtype)
            if self.optimizer_state:
                torch.save(self.optimizer_state, folder / OPTIMIZER_FILE)
            if average := self._average:
                with use_weights(self._model, lambda: set_weights(self._model, average)):
                    self._write(folder / AVERAGE_FOLDER, self.settings.written_dtype)

    def write_random_adapter(self, out_dir: str | Path) -> None:
        """Give the adapter random weights and save it, to test the weight sync. `restore` brings back a new one."""
        randomise_adapter(self._model)
        self.save(out_dir, sync=False)

    def _write(self, folder: Path, dtype: str) -> None:
        """Write a full model in `dtype`, or an adapter, which is always float32."""
        s = self.settings
        if s.has_adapter:
            write_adapter(self._model, folder, s.base_name or s.model_dir)
        else:
            write_model(self._model, folder, s.model_dir, dtype)

    # ── training ────────────────────────────────────────────────────────────────────────────────────────────────

    def update(
        self,
        examples: Sequence[TrainingExample],
        plan: UpdatePlan,
        out_dir: str | Path,
        on_log: Callable[[LogRow], None] | None = None,
    ) -> UpdateReport:
        """Run one RAFT update on the examples' completion tokens, and write the result to `out_dir` atomically.

        `out_dir` is scratch space, so the update does not wait for the disk. The driver does, for its own copy.

        The same examples, plan and starting weights give the same bytes. The weights from before the cycle's first
        update are kept, to be scored as "previous". `on_log` gets the rows of `LogCallback`, with the entropy from
        before the update.

        Raises:
            LossNotFinite: a loss was NaN or infinite. The weights are rolled back, and nothing is written.
            TrainingOutOfMemory: a single sample does not fit in memory. The weights are rolled back too.
        """
        from haloforge.trainer.callbacks import ContinuedSteps, LogCallback
        from haloforge.trainer.fitting import fit

        begins_cycle = plan.number in (None, 1)
        state = self.optimizer_state if plan.number and (plan.keeps_optimizer or not begins_cycle) else None
        earlier_steps = max((int(one["step"]) for one in (state or {}).values()), default=0)
        # A GPU has room for one more copy of an adapter, but not of a whole model.
        average_device = self.device if self.settings.has_adapter else "cpu"
        continued = ContinuedSteps(plan, earlier_steps, self._average, average_device)
        with self._training(examples, plan) as training:

            def log(row: LogRow) -> None:
                if on_log:
                    on_log(row | {"entropy": training.before.entropy})

            callbacks = [*self._make_sparse_masks(), LogCallback(log, training.setup.steps)]
            state = fit(training.setup, [*callbacks, continued] if plan.number else callbacks, state)
        if begins_cycle or self._previous is None:
            self._previous = training.weights_before
        self.optimizer_state = state if plan.number else None
        self._average = continued.take_average() if plan.number else None
        self.save(out_dir, sync=False)
        return training.report(training.setup.steps.steps, measure_change(self._model, self._previous))

    def fine_tune_with_checkpoints(
        self,
        examples: Sequence[TrainingExample],
        held_out: Sequence[TrainingExample],
        plan: UpdatePlan,
        out_dir: str | Path,
        checkpoints: CheckpointState,
        on_log: Callable[[LogRow], None] | None = None,
    ) -> UpdateReport:
        """Run an SFT that evaluates, saves and stops by a schedule, and write the weights with the lowest eval_loss.

        From `checkpoints.resume` it reaches the same bytes as if it had never been interrupted (on a CPU). Log rows
        also have `steps`, the planned total. It raises what `update` does.
        """
        from haloforge.trainer.callbacks import CheckpointCallback, LogCallback
        from haloforge.trainer.fitting import fit_with_checkpoints

        masks = self._make_sparse_masks(checkpoints.resume)

        def write_weights(folder: Path) -> None:
            self._write(folder, "float32")
            for mask in masks:
                mask.write(folder)

        with self._training(examples, plan) as training:
            log = LogCallback(on_log, training.setup.steps, with_total=True)
            callback = CheckpointCallback(checkpoints, (lambda: self._evaluate(held_out)) if held_out else None, log)
            callback.evaluate_start()
            taken = fit_with_checkpoints(training.setup, [*masks, log, callback], checkpoints, write_weights)
        held_out_loss = None
        if held_out:  # unless they were rounded, the final weights are exactly those of the best evaluation
            best = None if self.settings.has_master_weights else checkpoints.history.best
            held_out_loss = best[1] if best else self._evaluate(held_out)
        self.save(out_dir)
        report = training.report(taken, measure_change(self._model, training.weights_before), held_out_loss)
        return replace(report, notices=(*report.notices, *checkpoints.describe_timeout(taken, training.setup.steps)))

    @contextmanager
    def _training(self, examples: Sequence[TrainingExample], plan: UpdatePlan) -> Iterator[_Training]:
        """Prepare a training, measure the loss before and after the block, and roll the weights back if it fails."""
        import torch

        from haloforge.trainer.fitting import TrainingSetup

        assert examples, "nothing to train on"
        assert all(e.prompt_token_ids and e.token_ids for e in examples), "an example lacks its prompt or its tokens"
        s = self.settings
        started = time.monotonic()
        steps = plan_steps(len(examples), plan)
        measured = examples[select_measured([len(e.prompt_token_ids) + len(e.token_ids) for e in examples], plan)]
        scores = self.score(measured)
        _require_finite(scores.mean_loss, "before training")
        before = copy_weights(self._model)
        batches = plan_batches(self._probes, s, examples, plan, steps, self.tokenizer.pad_token_id)
        setup = TrainingSetup(self._model, self.tokenizer, plan, steps, batches, s.autocast, self._image_encoder)
        training = _Training(setup, started, before, scores)
        try:
            with self._skip_input_casts():
                yield training
            if s.has_master_weights and s.written_dtype == "bfloat16":
                # Continue from exactly what is saved, or a resumed run would differ from an uninterrupted one.
                round_weights(self._model, "bfloat16")
            training.after = self.score(measured)
            _require_finite(training.after.mean_loss, "after training")
        except (LossNotFinite, TrainingOutOfMemory, torch.OutOfMemoryError):
            set_weights(self._model, before)
            raise

    def _make_sparse_masks(self, resume: Path | None = None) -> list[WeightMasks]:
        """Return the callback that method sparse needs, or an empty list for other methods."""
        from haloforge.trainer.sparse import WeightMasks

        return [WeightMasks(self._model, self.settings.sparse, resume)] if self.settings.method == "sparse" else []

    def _evaluate(self, held_out: Sequence[TrainingExample]) -> float:
        """Return the first rank's loss on the examples, so that all ranks take the same decisions from it."""
        from haloforge.trainer.ranks import gather_from_ranks

        return _require_finite(gather_from_ranks(self.score(held_out).mean_loss)[0], "on the held-out rows")

    # ── scoring ─────────────────────────────────────────────────────────────────────────────────────────────────

    def score(
        self,
        sequences: Sequence[TrainingExample],
        adapter: Literal["current", "served", "previous", "none"] = "current",
    ) -> TokenScores:
        """Compute the log-probabilities of the sequences' completion tokens.

        Args:
            adapter: the weights to use. "served" is the current ones rounded to the engine's dtype, and also fills in
                `TokenScores.rounding`. "previous" is those before the cycle's first update, or the current ones if
                there was none. "none" is the base model alone.
        """
        import torch

        s = self.settings
        assert adapter != "none" or s.has_adapter, f"method {s.method} does not keep the base"
        self._set_threads()
        rows = [join_tokens(sequence) for sequence in sequences]
        tree = is_worthwhile([rows]) and self._probes.can_use_tree(max(map(len, rows)))
        autocast = torch.autocast(self.device.type, torch.bfloat16, enabled=s.autocast)
        was_training = self._model.training
        self._model.eval()
        try:
            with torch.no_grad(), self._select_weights(adapter), autocast, self._skip_input_casts():
                rounded_to = s.coarsest_dtype if adapter == "served" else None
                pad_id = self.tokenizer.pad_token_id
                return score_sequences(self._model, sequences, pad_id, rounded_to, self._image_encoder, s.shard, tree)
        finally:
            self._model.train(was_training)

    def _select_weights(self, adapter: str) -> AbstractContextManager[Any]:
        s = self.settings
        if adapter == "none":
            return self._model.disable_adapter()
        if adapter == "served" and s.merged and s.has_adapter:
            return merge_temporarily(self._model, s.served_dtype)
        if adapter == "served":
            return use_weights(self._model, lambda: round_weights(self._model, s.served_dtype))
        if adapter == "previous" and (previous := self._previous) is not None:
            return use_weights(self._model, lambda: set_weights(self._model, previous))
        return nullcontext()

    # ── threads and precision ───────────────────────────────────────────────────────────────────────────────────

    def _set_threads(self) -> None:
        import torch

        threads = self.settings.threads and min(self.settings.threads, count_cpus())
        if threads and torch.get_num_threads() != threads:
            torch.set_num_threads(threads)

    def _skip_input_casts(self) -> AbstractContextManager[Any]:
        """Stop PEFT from casting each input of a float32 adapter to float32, only for autocast to cast it back."""
        from peft.helpers import disable_input_dtype_casting

        return disable_input_dtype_casting(self._model) if self.settings.autocast else nullcontext()


def _require_finite(loss: float, when: str) -> float:
    if not math.isfinite(loss):
        raise LossNotFinite(f"loss {when} is {loss}: lower training.learning_rate, or check the start checkpoint")
    return loss
