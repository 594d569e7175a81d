"""The engine's float32 linear layer on a CPU with weights packed as float16, against vLLM's own kernel."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial
from typing import Any

import torch

from benchmarks.machine import machine
from haloforge.engine.vllm_internals.cpu_linear import RowSharing, choose_kernel

WIDTH, LAYERS, ROUNDS = 1024, 24, 5
"""The layers together are larger than a processor's cache, as those of a model are."""


def make_layers(choose: Callable[[Any, bool], None]) -> list[Any]:
    layers = [torch.nn.Linear(WIDTH, 4 * WIDTH).bfloat16().float().requires_grad_(False) for _ in range(LAYERS)]
    for layer in layers:
        choose(layer, True)
    return layers


def time_layers(layers: list[Any], rows: int) -> float:
    x, began = torch.randn(rows, WIDTH), time.process_time()
    for layer in layers:
        layer.cpu_linear(x, layer.weight, None)
    return time.process_time() - began


def main() -> None:
    from vllm.model_executor.layers.utils import dispatch_cpu_unquantized_gemm as stock

    print(machine())
    sides = make_layers(stock), make_layers(partial(choose_kernel, stock, RowSharing()))
    for rows in (1, 8, 64, 512):
        theirs, ours = map(min, *([time_layers(side, rows) for side in sides] for _ in range(ROUNDS)))
        print(f"{rows} rows: {theirs / ours:.2f} times as quick as vLLM's kernel")


if __name__ == "__main__":
    main()
