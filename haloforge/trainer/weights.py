"""Copies, replaces, rounds and compares a model's trainable weights."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

Weights = dict[str, Any]
"""Tensors by their parameter names."""


def get_trainable(model: Any) -> Weights:
    return {name: weight for name, weight in model.named_parameters() if weight.requires_grad}


def copy_weights(model: Any) -> Weights:
    return {name: weight.detach().clone() for name, weight in get_trainable(model).items()}


def set_weights(model: Any, weights: Weights) -> None:
    for name, weight in get_trainable(model).items():
        weight.data.copy_(weights[name])


def round_weights(model: Any, dtype: str) -> None:
    """Round the trainable weights in place to values that `dtype` can represent. They keep their own dtype."""
    import torch

    for weight in get_trainable(model).values():
        weight.data.copy_(weight.data.to(getattr(torch, dtype)))


@contextmanager
def use_weights(model: Any, change: Callable[[], None]) -> Iterator[None]:
    """Apply `change` to the trainable weights for the duration of the block, and then restore them."""
    current = copy_weights(model)
    try:
        change()
        yield
    finally:
        set_weights(model, current)


def measure_change(model: Any, before: Weights) -> float:
    """Return the L2 norm of the weights' change since `before`, divided by the norm of `before`."""
    changes = (weight.detach() - before[name] for name, weight in get_trainable(model).items())
    squared_change = sum(map(_sum_squares, changes))
    squared_norm = sum(map(_sum_squares, before.values()))
    return float((squared_change / squared_norm) ** 0.5)


def _sum_squares(tensor: Any) -> float:
    return float(tensor.double().square().sum())
