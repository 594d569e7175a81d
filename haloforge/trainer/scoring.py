"""Computes the log-probabilities of completion tokens, in memory that does not grow with the text.

The output head is applied to a block of positions at a time. With a vocabulary of 150,000 tokens, the logits of one
long answer would otherwise need more memory than the model.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

from haloforge.core.records import TrainingExample
from haloforge.trainer.batches import Batch, collate, join_tokens
from haloforge.trainer.loading import restore_attributes, unwrap_adapter
from haloforge.trainer.predictions import compute_logits, plan_predictions
from haloforge.trainer.prefix_tree import count_common_tokens

if TYPE_CHECKING:
    from haloforge.model.vision import ImageEncoder

BLOCK_LOGITS = 2**25
"""The most logits in memory at once: 128 MiB in float32, or 220 tokens with Qwen's vocabulary."""
BATCH_TOKENS = 4096
"""The most tokens (with padding) or tree nodes in one batch. A longer sequence is a batch of its own."""


@dataclass(frozen=True, slots=True)
class TokenScores:
    """Log-probabilities at temperature 1 for each sequence and completion token, in the order of the request."""

    logprobs: tuple[tuple[float, ...], ...]
    entropy: float
    """The mean entropy of the next-token distribution at the completion tokens, in nats."""
    rounding: float = 0.0
    """The RMS error that rounding the logits can cause in the log-probabilities. Only "served" scores have it."""

    @property
    def mean_loss(self) -> float:
        """The mean negative log-likelihood per token, in nats."""
        return -sum(map(sum, self.logprobs)) / sum(map(len, self.logprobs))


class Losses(NamedTuple):
    """What a training reports of its loss and entropy, in nats per completion token."""

    before: float
    after: float
    entropy_before: float
    entropy: float


class _BatchScores(NamedTuple):
    logprobs: list[float]
    """The log-probabilities of all completion tokens, one sequence after the other."""
    entropy_sum: float
    rounding_variance_sum: float


def score_sequences(
    model: Any,
    sequences: Sequence[TrainingExample],
    pad_id: int,
    rounded_to: str | None = None,
    image_encoder: ImageEncoder | None = None,
    in_lockstep: bool = False,
    tree: bool = False,
) -> TokenScores:
    """Score the sequences' completion tokens. A batch that runs out of memory is retried in halves.

    Args:
        rounded_to: the dtype for which `TokenScores.rounding` is computed.
        in_lockstep: other ranks score the same batches, so none can be retried.
        tree: whether each batch is run as a prefix tree.
    """
    import torch

    logprobs: list[tuple[float, ...]] = [()] * len(sequences)
    entropy_sum = 0.0
    variance_sum = 0.0

    pending_batches = list(_group_into_batches(sequences, tree))
    while pending_batches:
        indices = pending_batches.pop()
        try:
            batch = collate([sequences[index] for index in indices], pad_id, packed=False)
            if tree:
                batch["tree"] = True
            scores = _score_batch(model, batch, image_encoder, rounded_to)
        except torch.OutOfMemoryError:
            if len(indices) == 1 or in_lockstep:
                raise
            pending_batches += [indices[::2], indices[1::2]]
            continue

        entropy_sum += scores.entropy_sum
        variance_sum += scores.rounding_variance_sum
        start = 0
        for index in indices:
            end = start + sequences[index].label_count
            logprobs[index] = tuple(scores.logprobs[start:end])
            start = end

    tokens = max(sum(map(len, logprobs)), 1)
    return TokenScores(tuple(logprobs), entropy=entropy_sum / tokens, rounding=(variance_sum / tokens) ** 0.5)


def _score_batch(model: Any, batch: Batch, image_encoder: ImageEncoder | None, rounded_to: str | None) -> _BatchScores:
    """Score a batch's K labels through its P predictions, a block of N predictions at a time."""
    import torch

    device = next(model.parameters()).device
    batch = {name: value.to(device) if torch.is_tensor(value) else value for name, value in batch.items()}
    predictions = plan_predictions(model, batch, image_encoder)
    count = len(predictions.targets)

    blocks = []
    with _decode_once(model) as max_block_size:
        block_size = max_block_size or count
        for start in range(0, count, block_size):
            part = slice(start, start + block_size)
            logits = compute_logits(model, predictions, part)  # (N, V)
            targets = predictions.targets[part]  # (N,)

            all_logprobs = logits.log_softmax(dim=-1)  # (N, V)
            logprobs = all_logprobs.gather(-1, targets[:, None])[:, 0]  # (N,)
            entropies = compute_entropies(all_logprobs)  # (N,)
            variances = torch.zeros_like(logprobs)
            if rounded_to is not None:
                variances = compute_rounding_variance(logits, all_logprobs, targets, rounded_to)
            blocks.append(torch.stack([logprobs, entropies, variances]))

    scores = torch.cat(blocks, dim=1)  # (3, P)
    if predictions.by_label is not None:
        scores = scores[:, predictions.by_label]  # (3, K)
    logprobs, entropies, variances = scores
    return _BatchScores(logprobs.tolist(), float(entropies.sum()), float(variances.sum()))


@contextmanager
def _decode_once(model: Any) -> Iterator[int | None]:
    """Inside the `with`, run the decoder only on the model's first call, and reuse its output for later calls.

    Yields the number of tokens to ask for per call, or None if the model has no decoder that is separate from its head.
    """
    language_model = unwrap_adapter(model)
    decoder = language_model.base_model
    if decoder is language_model:
        yield None
        return

    forward = decoder.forward
    outputs: list[Any] = []

    def forward_once(*args: Any, **kwargs: Any) -> Any:
        if not outputs:
            outputs.append(forward(*args, **kwargs))
        return outputs[0]

    with restore_attributes(decoder, "forward"):
        decoder.forward = forward_once
        yield max(1, BLOCK_LOGITS // language_model.config.get_text_config().vocab_size)


def compute_entropies(all_logprobs: Any) -> Any:
    """Return the entropy (N,) of each row of log-probabilities (N, V)."""
    # An impossible token gives 0 × -inf, which is NaN.
    return -(all_logprobs.exp() * all_logprobs).nan_to_num(0.0).sum(dim=-1)


def compute_rounding_variance(logits: Any, table: Any, targets: Any, dtype: str) -> Any:
    """Return the variance (K,) of each log-probability when two programs round the logits to `dtype` independently.

    In each program a logit is off by up to half a unit in its last place. The derivative of a log-probability is 1 − p
    for its own logit and −p for the others.

    Args:
        logits, table: the float32 logits (K, V) and their log-softmax.
        targets: the token ids (K,).
    """
    import torch

    significand_bits = {"bfloat16": 8, "float16": 11, "float32": 24}[dtype]
    last_place = torch.ldexp(torch.ones_like(logits), torch.frexp(logits).exponent - significand_bits)  # (K, V)

    slope = table.exp()  # (K, V), without its sign
    rows = torch.arange(len(targets), device=targets.device)
    slope[rows, targets] = 1 - slope[rows, targets]

    variance_of_one_program = ((slope * last_place / 2) ** 2).sum(dim=-1)
    return 2 * variance_of_one_program


def _group_into_batches(sequences: Sequence[TrainingExample], tree: bool) -> Iterator[list[int]]:
    """Group the sequences' indices into batches of at most BATCH_TOKENS: by their tokens for trees, else by length."""
    rows = [join_tokens(sequence) for sequence in sequences]
    if tree:
        order = sorted(range(len(rows)), key=lambda index: rows[index])
    else:
        order = sorted(range(len(rows)), key=lambda index: len(rows[index]))

    batch: list[int] = []
    batch_tokens = 0  # the batch's tokens once this row is in it
    for index in order:
        row = rows[index]
        if tree:
            shared = count_common_tokens(rows[batch[-1]], row) if batch else 0
            batch_tokens += len(row) - shared
        else:
            batch_tokens = (len(batch) + 1) * len(row)  # the others are padded to this one, the longest so far

        if batch and batch_tokens > BATCH_TOKENS:
            yield batch
            batch = []
            batch_tokens = len(row)
        batch.append(index)
    if batch:
        yield batch
