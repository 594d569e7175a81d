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
from functools import partial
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
from haloforge.trainer.plan import UpdatePlan, count_tokens, plan_steps, select_measured
from haloforge.trainer.prefix_tree import is_worthwhile
from haloforge.trainer.probes import RowProbes
from haloforge.trainer.scoring import Losses, TokenScores, score_sequences
from haloforge.trainer.settings import TrainerSettings
from haloforge.trainer.weights import Weights, copy_weights, measure_change, round_weights, set_weights, use_weights

if TYPE_CHECKING:
    from haloforge.trainer.fitting import TrainingSetup
    from haloforge.trainer.sparse import WeightMasks

OPTIMIZER_FILE = "optimizer.pt"
"""The file in an update's folder from which the next update continues the optimizer."""
AVERAGE_FOLDER = "average"
"""The adapter in an update's folder that is the moving average of the recent steps."""
TRAINING_STATE = (OPTIMIZER_FILE, AVERAGE_FOLDER)

LogRow = dict[str, float]


@dataclass(frozen=True, slots=True)
class UpdateReport:
    """The result of a RAFT update or an SFT. Losses are mean negative log-likelihoods per completion token, in nats."""

    optimizer_steps: int
    epochs: int
    loss_before: float
    """The loss on the training examples, or on a subset of them (`UpdatePlan.measured_tokens`). One of a cycle's
    updates has the loss of the first half of its steps here, and that of the last half in `loss_after`."""
    loss_after: float
    entropy_before: float
    """The mean entropy of the next token's distribution, on the same tokens as the loss. One of a cycle's updates has
    that of its first step, here and in `entropy`."""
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
    losses: Losses | None = None

    def report(self, steps_taken: int, weight_change: float, held_out_loss: float | None = None) -> UpdateReport:
        steps = self.setup.steps
        batches = self.setup.batches
        examples = batches.collator.examples
        assert self.losses is not None, "the training has not ended"
        return UpdateReport(
            optimizer_steps=steps_taken,
            epochs=steps.epochs,
            loss_before=self.losses.before,
            loss_after=self.losses.after,
            entropy_before=self.losses.entropy_before,
            entropy=self.losses.entropy,
            held_out_loss=held_out_loss,
            weight_change=weight_change,
            samples=len(examples),
            tokens=sum(example.label_count for example in examples),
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
        self._image_encoder: ImageEncoder | None = None
        if settings.images:
            self._image_encoder = ImageEncoder(
                self._base, settings.model_dir, settings.max_pixels, settings.trust_remote_code
            )

        self._previous: Weights | None = None
        """The weights from before the cycle's first update."""
        self.optimizer_state: dict[int, Any] | None = None
        """The optimizer's state after the latest update."""
        self._average: Weights | None = None
        """The exponential moving average of the weights over the recent steps."""

        if settings.has_adapter:
            self.start_adapter(None)

    # ── loading and saving ──────────────────────────────────────────────────────────────────────────────────────

    def start_adapter(self, folder: str | Path | None) -> None:
        """Continue the adapter in `folder`, or with None start a new one that depends only on the seed.

        Raises:
            BadInput: the folder holds no complete LoRA adapter, or one that does not fit the base.
        """
        from haloforge.trainer.rounding import compute_in_q4_0

        settings = self.settings
        assert settings.has_adapter, f"method {settings.method} has no adapter"
        if folder is not None and not is_complete_adapter(folder):
            raise BadInput(f"{folder} is not a complete adapter: copy or train it again")

        if self._model is not self._base:
            self._base = self._model.unload()
        if folder is None:
            self._model = add_adapter(self._base, settings)
        else:
            self._model = load_adapter(self._base, settings, folder)

        if settings.method != "qlora":  # a quantised base was loaded onto the device, and should not be moved
            self._model.to(self.device)
        if settings.rounds_to_q4_0:
            compute_in_q4_0(self._model)
        self._previous = None

    def restore(self, current: str | Path | None, previous: str | Path | None) -> None:
        """Load the weights to continue from, and those to score as "previous". None means the untrained model."""
        # Each set of weights is loaded into the one model and copied from there, so the current ones come last.
        self._load(previous)
        previous_weights = copy_weights(self._model)

        self._average = None
        average_folder = Path(current) / AVERAGE_FOLDER if current else None
        if average_folder and average_folder.is_dir():
            self._load(average_folder)
            self._average = {name: weight.cpu() for name, weight in copy_weights(self._model).items()}

        self._load(current)
        self._previous = previous_weights
        self.optimizer_state = _read_optimizer_state(Path(current)) if current else None

    def _load(self, folder: str | Path | None) -> None:
        if self.settings.has_adapter:
            self.start_adapter(folder)
            return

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

            average = self._average
            if average:
                with use_weights(self._model, lambda: set_weights(self._model, average)):
                    self._write(folder / AVERAGE_FOLDER, self.settings.written_dtype)

    def write_random_adapter(self, out_dir: str | Path) -> None:
        """Give the adapter random weights and save it, to test the weight sync. Call `restore` afterwards."""
        randomise_adapter(self._model)
        self.save(out_dir, sync=False)

    def _write(self, folder: Path, dtype: str) -> None:
        """Write a full model in `dtype`, or an adapter, which is always float32."""
        settings = self.settings
        if settings.has_adapter:
            write_adapter(self._model, folder, settings.base_name or settings.model_dir)
        else:
            write_model(self._model, folder, settings.model_dir, dtype)

    # ── training ────────────────────────────────────────────────────────────────────────────────────────────────

    def update(
        self,
        examples: Sequence[TrainingExample],
        plan: UpdatePlan,
        out_dir: str | Path,
        on_log: Callable[[LogRow], None] | None = None,
    ) -> UpdateReport:
        """Run one RAFT update on the examples' completion tokens, and write the result to `out_dir` atomically.

        `out_dir` is scratch space, so it is not synced to disk. The driver syncs its own copy.

        The same examples, plan and starting weights give the same bytes. The weights from before the cycle's first
        update are kept, to be scored as "previous". `on_log` gets the rows of `LogCallback`, with the entropy of the
        first step.

        Raises:
            LossNotFinite: a loss was NaN or infinite. The weights are rolled back, and nothing is written.
            TrainingOutOfMemory: a single sample does not fit in memory. The weights are rolled back too.
        """
        from haloforge.trainer.callbacks import ContinuedSteps, LogCallback
        from haloforge.trainer.fitting import fit

        is_part_of_cycle = bool(plan.number)
        begins_cycle = plan.number in (None, 1)
        continues_optimizer = is_part_of_cycle and (plan.keeps_optimizer or not begins_cycle)
        optimizer_state = self.optimizer_state if continues_optimizer else None

        # A GPU has room for one more copy of an adapter, but not of a whole model.
        average_device = self.device if self.settings.has_adapter else "cpu"
        continued = ContinuedSteps(plan, _count_steps_taken(optimizer_state), self._average, average_device)

        with self._training(examples, plan) as training:

            def log(row: LogRow) -> None:
                if on_log:
                    on_log(row | {"entropy": training.setup.step_losses.entropy})

            callbacks = [*self._make_sparse_masks(), LogCallback(log, training.setup.steps)]
            if is_part_of_cycle:
                callbacks.append(continued)
            optimizer_state = fit(training.setup, callbacks, optimizer_state)

        if begins_cycle or self._previous is None:
            self._previous = training.weights_before
        self.optimizer_state = optimizer_state if is_part_of_cycle else None
        self._average = continued.take_average() if is_part_of_cycle else None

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

        On a CPU, resuming from `checkpoints.resume` gives the same bytes as an uninterrupted training. Log rows also
        have `steps`, the planned total. It raises the same errors as `update`.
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
            evaluate = partial(self._evaluate, held_out) if held_out else None
            checkpointing = CheckpointCallback(checkpoints, evaluate, log)
            checkpointing.evaluate_start()
            steps_taken = fit_with_checkpoints(training.setup, [*masks, log, checkpointing], checkpoints, write_weights)

        held_out_loss = None
        if held_out:
            # Unless they were rounded, the final weights are exactly those of the best evaluation.
            best = checkpoints.history.best
            if best and not self.settings.has_master_weights:
                _, held_out_loss = best
            else:
                held_out_loss = self._evaluate(held_out)

        self.save(out_dir)
        report = training.report(steps_taken, measure_change(self._model, training.weights_before), held_out_loss)
        timeout_notices = checkpoints.describe_timeout(steps_taken, training.setup.steps)
        return replace(report, notices=(*report.notices, *timeout_notices))

    @contextmanager
    def _training(self, examples: Sequence[TrainingExample], plan: UpdatePlan) -> Iterator[_Training]:
        """Prepare a training, record its losses after the block, and roll the weights back if it fails."""
        import torch

        from haloforge.trainer.fitting import TrainingSetup

        assert examples, "nothing to train on"
        are_complete = all(example.prompt_token_ids and example.token_ids for example in examples)
        assert are_complete, "an example lacks its prompt or its tokens"

        settings = self.settings
        started = time.monotonic()
        steps = plan_steps(len(examples), plan)

        self._set_threads()
        scores_before = None if plan.number else self._measure(examples, plan, "before training")
        weights_before = copy_weights(self._model)

        batches = plan_batches(self._probes, settings, examples, plan, steps, self.tokenizer.pad_token_id)
        setup = TrainingSetup(self._model, self.tokenizer, plan, steps, batches, settings.autocast, self._image_encoder)
        training = _Training(setup, started, weights_before)
        try:
            with self._skip_input_casts():
                yield training

            if settings.has_master_weights and settings.written_dtype == "bfloat16":
                # Continue from exactly what is saved, or a resumed run would differ from an uninterrupted one.
                round_weights(self._model, "bfloat16")
            if scores_before:
                scores = self._measure(examples, plan, "after training")
                training.losses = Losses(
                    scores_before.mean_loss, scores.mean_loss, scores_before.entropy, scores.entropy
                )
            else:
                # No later step has tried the last step's weights.
                _require_finite(measure_change(self._model, weights_before), "the weights' change")
                training.losses = setup.step_losses.summarise()
        except (LossNotFinite, TrainingOutOfMemory, torch.OutOfMemoryError):
            set_weights(self._model, weights_before)
            raise

    def _measure(self, examples: Sequence[TrainingExample], plan: UpdatePlan, when: str) -> TokenScores:
        lengths = [count_tokens(example) for example in examples]
        scores = self.score(examples[select_measured(lengths, plan)])
        _require_finite(scores.mean_loss, f"loss {when}")
        return scores

    def _make_sparse_masks(self, resume: Path | None = None) -> list[WeightMasks]:
        """Return the callback that method sparse needs, or an empty list for other methods."""
        from haloforge.trainer.sparse import WeightMasks

        return [WeightMasks(self._model, self.settings.sparse, resume)] if self.settings.method == "sparse" else []

    def _evaluate(self, held_out: Sequence[TrainingExample]) -> float:
        """Return the first rank's loss on the examples, so that all ranks make the same decisions."""
        from haloforge.trainer.ranks import gather_from_ranks

        losses_by_rank = gather_from_ranks(self.score(held_out).mean_loss)
        return _require_finite(losses_by_rank[0], "loss on the held-out rows")

    # ── scoring ─────────────────────────────────────────────────────────────────────────────────────────────────

    def score(
        self,
        sequences: Sequence[TrainingExample],
        adapter: Literal["current", "served", "previous", "none"] = "current",
    ) -> TokenScores:
        """Compute the log-probabilities of the sequences' completion tokens.

        Args:
            adapter: the weights to use.
                "current": the weights as they are.
                "served": the current weights rounded to the engine's dtype. This also fills in `TokenScores.rounding`.
                "previous": the weights before the cycle's first update, or the current ones if there was none.
                "none": the base model alone.
        """
        import torch

        settings = self.settings
        assert adapter != "none" or settings.has_adapter, f"method {settings.method} does not keep the base"
        self._set_threads()

        rows = [join_tokens(sequence) for sequence in sequences]
        uses_tree = is_worthwhile([rows]) and self._probes.can_use_tree(max(map(len, rows)))
        autocast = torch.autocast(self.device.type, torch.bfloat16, enabled=settings.autocast)

        was_training = self._model.training
        self._model.eval()
        try:
            with torch.no_grad(), self._select_weights(adapter), autocast, self._skip_input_casts():
                return score_sequences(
                    self._model,
                    sequences,
                    self.tokenizer.pad_token_id,
                    rounded_to=settings.coarsest_dtype if adapter == "served" else None,
                    image_encoder=self._image_encoder,
                    in_lockstep=settings.shard,
                    tree=uses_tree,
                )
        finally:
            self._model.train(was_training)

    def _select_weights(self, adapter: str) -> AbstractContextManager[Any]:
        """Return a context in which the model has the weights that `score` calls `adapter`."""
        settings = self.settings
        if adapter == "none":
            return self._model.disable_adapter()

        if adapter == "served":
            if settings.merged and settings.has_adapter:
                return merge_temporarily(self._model, settings.served_dtype)
            return use_weights(self._model, lambda: round_weights(self._model, settings.served_dtype))

        previous = self._previous
        if adapter == "previous" and previous is not None:
            return use_weights(self._model, lambda: set_weights(self._model, previous))
        return nullcontext()

    # ── threads and precision ───────────────────────────────────────────────────────────────────────────────────

    def _set_threads(self) -> None:
        import torch

        if not self.settings.threads:
            return
        threads = min(self.settings.threads, count_cpus())
        if torch.get_num_threads() != threads:
            torch.set_num_threads(threads)

    def _skip_input_casts(self) -> AbstractContextManager[Any]:
        """Stop PEFT from casting each input of a float32 adapter to float32, only for autocast to cast it back."""
        from peft.helpers import disable_input_dtype_casting

        return disable_input_dtype_casting(self._model) if self.settings.autocast else nullcontext()


def _read_optimizer_state(folder: Path) -> dict[int, Any] | None:
    """Return the optimizer state that a RAFT update saved in the folder, or None if there is none."""
    import torch

    file = folder / OPTIMIZER_FILE
    if not file.is_file():
        return None

    # The file may come from a GPU that this machine lacks. The optimizer moves its state to the weights' device.
    state = torch.load(file, map_location="cpu", weights_only=True)
    is_from_sft = state and "param_groups" in state  # an SFT's checkpoint has a file of the same name
    return None if is_from_sft else state


def _count_steps_taken(optimizer_state: dict[int, Any] | None) -> int:
    """Return how many steps an optimizer has taken. AdamW counts them for each weight."""
    if not optimizer_state:
        return 0
    return max(int(weight_state["step"]) for weight_state in optimizer_state.values())


def _require_finite(value: float, name: str) -> float:
    if not math.isfinite(value):
        raise LossNotFinite(f"{name} is {value}: lower training.learning_rate, or check the starting model")
    return value
