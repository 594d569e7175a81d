"""Turns a batch into the model's inputs and the list of tokens to predict, and computes the logits of just those."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from haloforge.trainer.batches import IGNORED_LABEL, Batch, list_lengths
from haloforge.trainer.loading import unwrap_adapter
from haloforge.trainer.prefix_tree import PrefixTree

if TYPE_CHECKING:
    import torch

    from haloforge.model.vision import ImageEncoder


@dataclass(frozen=True, slots=True)
class Predictions:
    """The P predictions that a batch's K labels need. In a prefix tree, equal labels at one node are one prediction."""

    inputs: dict[str, Any]
    """The model's keyword arguments."""
    places: tuple[torch.Tensor, torch.Tensor]
    """The row (P,) and the column (P,) of the model's output at which each prediction is made."""
    targets: torch.Tensor
    """The token ids (P,) to predict."""
    by_label: torch.Tensor | None = None
    """For each label (K,), in row order, the index of its prediction. None means one prediction per label."""
    temperatures: torch.Tensor | None = None
    """What the loss divides each prediction's logits by (P,). None means 1."""


def plan_predictions(model: Any, batch: Batch, image_encoder: ImageEncoder | None = None) -> Predictions:
    """Build the model's inputs for a padded, packed or tree batch, and find where its labels are predicted."""
    labels = batch["labels"][:, 1:]  # (B, T - 1): the output at each token predicts the next
    places = (labels != IGNORED_LABEL).nonzero(as_tuple=True)
    targets = labels[places]  # (K,)
    temperatures = batch["temperatures"][:, 1:][places] if "temperatures" in batch else None  # (K,)

    if batch.get("tree") and len(labels) > 1:
        # Nothing is predicted at a sample's last token, so it needs no node.
        tree = PrefixTree(batch["input_ids"], [length - 1 for length in list_lengths(batch)])
        return _merge_equal(tree.build_inputs(), tree.nodes[places], targets, temperatures)

    inputs: dict[str, Any] = {name: batch[name] for name in ("input_ids", "position_ids") if name in batch}
    if "images" in batch:
        assert image_encoder is not None, "the trainer was not told that samples have images"
        inputs |= image_encoder.tensors(unwrap_adapter(model), batch["images"], batch["input_ids"])
    return Predictions(inputs, places, targets, temperatures=temperatures)


def _merge_equal(inputs: dict[str, Any], nodes: Any, targets: Any, temperatures: Any) -> Predictions:
    """Merge the labels that have the same node, token and temperature into one prediction."""
    import torch

    # Each label's node, token and temperature are written as one number, so that `unique` finds the equal ones.
    keys = nodes * (int(targets.max()) + 1) + targets  # (K,)
    if temperatures is not None:
        distinct, ranks = torch.unique(temperatures, return_inverse=True)
        keys = keys * len(distinct) + ranks
    distinct_keys, by_label = torch.unique(keys, return_inverse=True)  # (P,), (K,)

    def merge(values: Any) -> Any:
        return values.new_empty(len(distinct_keys)).scatter_(0, by_label, values)  # (K,) to (P,)

    rows = torch.zeros_like(distinct_keys)  # a tree is a single row
    merged_temperatures = None if temperatures is None else merge(temperatures)
    return Predictions(inputs, (rows, merge(nodes)), merge(targets), by_label, merged_temperatures)


def compute_logits(model: Any, predictions: Predictions, part: slice = slice(None)) -> torch.Tensor:
    """Return the float32 logits (P, V) of the predictions, or of a slice of them.

    The positions are picked just before the output head, so the model still applies its own logit scale or cap.
    """
    rows, columns = (index[part] for index in predictions.places)

    def keep_predicting_positions(_module: Any, args: tuple[Any, ...]) -> tuple[Any, ...]:
        hidden, *others = args  # (B, T, hidden)
        return (hidden[rows, columns].unsqueeze(0), *others)  # (1, P, hidden)

    with model.get_output_embeddings().register_forward_pre_hook(keep_predicting_positions):
        output = model(**predictions.inputs, use_cache=False)
    return output.logits[0].float()
