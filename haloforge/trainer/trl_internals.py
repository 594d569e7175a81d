"""Subclasses TRL's SFTTrainer. Training uses private parts of TRL, transformers and accelerate only here.

tests/test_internals.py checks that the installed releases still call the methods that are overridden here, and read the
attributes that are set. Importing this module loads torch and TRL.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import torch
from transformers.trainer_callback import PrinterCallback
from trl import SFTTrainer

from haloforge.core.errors import LossNotFinite
from haloforge.hardware.needs import MAX_DENSE_LOGITS, MAX_DENSE_LOGITS_ON_GPU
from haloforge.trainer.batches import IGNORED_LABEL
from haloforge.trainer.folders import load_model_weights
from haloforge.trainer.loading import restore_attributes, unwrap_adapter
from haloforge.trainer.loss import Loss
from haloforge.trainer.memory import PassRunner
from haloforge.trainer.predictions import Predictions, compute_logits, plan_predictions
from haloforge.trainer.ranks import BatchDealer, average_gradients
from haloforge.trainer.scoring import compute_entropies
from haloforge.trainer.step_losses import StepLosses

if TYPE_CHECKING:
    from haloforge.model.vision import ImageEncoder

DENSE_LOGITS_LIMIT = MAX_DENSE_LOGITS
"""With more logits than this, a pass on a CPU uses TRL's tiled loss. A GPU has a lower limit, to spare its memory."""
ENTROPY_ROWS = 16


class LeanTrainer(SFTTrainer):
    """An SFTTrainer that computes logits at completion positions only, and no metrics per step.

    That makes a small model's step as quick as a hand-written loop (benchmarks/bench_training.py).
    """

    loss_is_scaled_for_ga = True  # the loss below is divided by the tokens of the whole optimizer step
    write_weights: Callable[[Path], None]
    image_encoder: ImageEncoder | None
    passes: PassRunner
    loss: Loss
    step_losses: StepLosses
    always_tiles = False
    initial_optimizer_state: dict[int, Any] | None = None

    def __init__(self, model: Any, **arguments: Any) -> None:
        trained = [(weight, weight.data) for weight in model.parameters() if weight.requires_grad]
        super().__init__(model=model, **arguments)

        # TRL casts a quantised model's adapter to bfloat16, in which most steps are too small to change a weight.
        for weight, original in trained:
            if weight.dtype != original.dtype:
                weight.data = original

        self.model_accepts_loss_kwargs = True  # makes the Trainer count each step's tokens for any model
        self.remove_callback(PrinterCallback)
        self._clipped_tokens: Any = 0  # becomes a tensor, so that counting never waits for the GPU
        self._counted_tokens = 0

        self.ranks = self.accelerator.num_processes
        self.dealer = BatchDealer(self.accelerator.process_index, self.ranks, self.args.gradient_accumulation_steps)
        if self.ranks > 1:
            model._is_accelerate_prepared = True  # prevents wrapping in DistributedDataParallel (ranks.py)

    def _send_telemetry(self) -> None:
        """Send nothing. TRL would report every trainer that is built."""

    def training_step(self, model: Any, inputs: Any, num_items_in_batch: Any = None) -> Any:
        """Accumulate the gradients of this rank's share of a batch, in passes that fit in memory, and return its loss.

        `num_items_in_batch` is the number of labels in the whole optimizer step.
        """
        # The ranks' gradients are averaged, not summed, so each rank divides by its share of the step's tokens.
        tokens = num_items_in_batch / self.ranks if self.ranks > 1 else num_items_in_batch

        def run_pass(batch: Any) -> Any:
            return super(LeanTrainer, self).training_step(model, batch, tokens)

        if self.passes.in_lockstep:
            shares = self.dealer.take_equal_share(inputs, self.passes.tokens)
        else:
            shares = self.dealer.take_share(inputs)

        loss = torch.zeros((), device=self.args.device)
        for share in shares:
            loss += self.passes.run(run_pass, share, self.state.global_step, model.zero_grad)

        if self.ranks > 1 and self.accelerator.sync_gradients:
            average_gradients(self.accelerator, model)
        return loss

    def log(self, logs: dict[str, float], start_time: float | None = None) -> None:
        """Log a row, with the share of the tokens that were clipped since the previous row."""
        if self._counted_tokens:
            logs["clipped_share"] = float(self._clipped_tokens) / self._counted_tokens
            self._clipped_tokens = 0
            self._counted_tokens = 0
        super().log(logs, start_time)

    def create_optimizer(self, *args: Any, **kwargs: Any) -> Any:
        optimizer = super().create_optimizer(*args, **kwargs)
        if self.initial_optimizer_state is not None:
            optimizer.load_state_dict({**optimizer.state_dict(), "state": self.initial_optimizer_state})
        return optimizer

    def _get_learning_rate(self) -> float:
        """Return the rate that the optimizer used, which a deadline may have lowered below the scheduler's."""
        assert self.optimizer is not None
        return float(self.optimizer.param_groups[0]["lr"])

    def _has_many_logits(self, predictions: Predictions) -> bool:
        limit = DENSE_LOGITS_LIMIT if predictions.targets.device.type == "cpu" else MAX_DENSE_LOGITS_ON_GPU
        vocabulary_size = int(self.model.config.get_text_config().vocab_size)
        return len(predictions.targets) * vocabulary_size > limit

    def _save(self, output_dir: str | None = None, state_dict: Any = None) -> None:
        assert output_dir is not None
        self.write_weights(Path(output_dir))

    def create_model_card(self, *_: Any, **__: Any) -> None:
        """Write nothing. TRL's model card is only a template for the hub."""

    def load_weights(self, checkpoint: Path) -> None:
        self._load_from_checkpoint(str(checkpoint))

    def _load_from_checkpoint(self, resume_from_checkpoint: str, model: Any = None) -> None:
        """Load a full model with our own code, because the Trainer expects stored names to equal parameter names."""
        if unwrap_adapter(self.model) is self.model:
            load_model_weights(self.model, Path(resume_from_checkpoint))
        else:
            super()._load_from_checkpoint(resume_from_checkpoint, model)

    def compute_loss(
        self, model: Any, inputs: Any, return_outputs: bool = False, num_items_in_batch: Any = None
    ) -> Any:
        """Return a pass's part of the step's loss, which is a mean over all completion tokens of the step.

        In the shapes, K counts the pass's labels, P the predictions that they need, and V the vocabulary.
        """
        predictions = plan_predictions(model, inputs, self.image_encoder)
        can_tile = "images" not in inputs and (predictions.temperatures is None or _has_linear_head(model))
        if can_tile and (self.always_tiles or self._has_many_logits(predictions)):
            logprobs, entropies = _predict_in_tiles(model, predictions)  # (P,), (P,)
        else:
            logprobs, entropies = _predict_at_once(model, predictions, self.step_losses.wants_entropy)
        if predictions.by_label is not None:
            logprobs = logprobs[predictions.by_label]  # (K,)
            entropies = entropies[predictions.by_label]
        self.step_losses.add_pass(logprobs, entropies)

        has_label = inputs["labels"] != IGNORED_LABEL  # (rows, tokens)
        per_label = {name: inputs[name][has_label] for name in ("weights", "sampled_logprobs") if name in inputs}
        losses = self.loss(logprobs, **per_label)
        if losses.clipped is not None:
            self._clipped_tokens += losses.clipped
            self._counted_tokens += len(logprobs)

        step_tokens = has_label.sum() if num_items_in_batch is None else num_items_in_batch
        loss = losses.total / step_tokens
        if not torch.isfinite(loss):
            raise LossNotFinite(
                f"loss is {loss.item()} at optimizer step {self.state.global_step + 1}: lower training.learning_rate, "
                "or check the starting model"
            )
        return loss


def _has_linear_head(model: Any) -> bool:
    """Whether scaling the last hidden state scales the logits alike. A bias or a soft cap prevents that."""
    base = unwrap_adapter(model)
    has_cap = getattr(base.config.get_text_config(), "final_logit_softcapping", None)
    return not has_cap and getattr(base.get_output_embeddings(), "bias", None) is None


def _predict_at_once(model: Any, predictions: Predictions, wants_entropy: bool) -> tuple[Any, Any]:
    """Return the targets' log-probabilities (P,), and the entropies (P,), which are zeros unless they are wanted."""
    logits = compute_logits(model, predictions)  # (P, V)
    if predictions.temperatures is not None:
        logits = logits / predictions.temperatures[:, None]
    logprobs = -torch.nn.functional.cross_entropy(logits, predictions.targets, reduction="none")
    if not wants_entropy:
        return logprobs, torch.zeros_like(logprobs)

    # A few rows at a time, so that this needs no further table of the logits' size.
    entropies = [compute_entropies(rows.log_softmax(dim=-1)) for rows in logits.detach().split(ENTROPY_ROWS)]
    return logprobs, torch.cat(entropies)


def _predict_in_tiles(model: Any, predictions: Predictions) -> tuple[Any, Any]:
    """Like `_predict_at_once`, with TRL's fused output head, which never holds all logits."""

    def keep_predicting_positions(_module: Any, _args: Any, output: Any) -> None:
        hidden = output.last_hidden_state[predictions.places]  # (P, hidden)
        if predictions.temperatures is not None:  # TRL's head has only one temperature for all positions
            hidden = (hidden / predictions.temperatures[:, None]).to(hidden.dtype)
        output.last_hidden_state = hidden[None]  # (1, P, hidden)

    with unwrap_adapter(model).base_model.register_forward_hook(keep_predicting_positions):
        output = model(**predictions.inputs, shift_labels=predictions.targets[None], fused_lm_head=True)
    return output.log_probs[0], output.entropy[0]


@contextlib.contextmanager
def restore_model_after(model: Any) -> Iterator[None]:
    """Undo the patches that TRL and accelerate apply to a model, which outlives its trainer here.

    TRL's patches of `forward` would pile up, and a model marked as prepared would get no autocast the next time.
    """
    names = ("forward", "_original_forward", "_is_accelerate_prepared")
    with restore_attributes(model, *names), restore_attributes(unwrap_adapter(model), *names):
        yield
