"""Finds out, by running the loaded model on a few tokens, whether several samples can share one row.

A model's class does not reveal this. Some models build their attention mask without looking at the positions, and some
have layers that carry a state along the row. A model that fails a probe trains on padded batches, which always work.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cached_property
from typing import Any

from haloforge.trainer.prefix_tree import PrefixTree
from haloforge.trainer.settings import TrainerSettings

_FIRST = (11, 12, 13, 14, 15, 16, 17)
_SECOND = (11, 12, 23, 24, 25)
_SHARED = 2
"""The two probe samples begin with this many equal tokens."""
EXACT_TOLERANCE = 1e-3
ROUNDED_TOLERANCE = 0.1
"""The relative error of hidden states that is attributed to rounding if the model computes in 16 bits or fewer."""


class RowProbes:
    """Probes a transformers model on first use. With a sharded model, all ranks must make each call together."""

    def __init__(self, model: Any, settings: TrainerSettings) -> None:
        self.model = model
        self._autocast = settings.autocast
        self._has_images = settings.images
        self._is_float32 = settings.dtype == "float32" and settings.method != "qlora"

    @cached_property
    def can_pack(self) -> bool:
        """Whether positions that restart at 0 keep the samples in a packed row from seeing each other."""
        return self._run(self._probe_packing)

    def can_use_tree(self, longest: int) -> bool:
        """Tell whether a prefix tree gives the outputs of separate samples of up to `longest` tokens."""
        if self._has_images:  # equal image tokens stand for different images
            return False
        config = self.model.config.get_text_config()
        # The tree's mask has no sliding window, and no short probe would reach the end of one.
        windows = filter(None, (getattr(config, key, None) for key in ("sliding_window", "attention_chunk_size")))
        return config._attn_implementation == "sdpa" and longest <= min(windows, default=longest) and self._takes_tree

    @cached_property
    def _takes_tree(self) -> bool:
        return self._run(self._probe_tree)

    def _probe_packing(self) -> bool:
        positions = [*range(len(_FIRST)), *range(len(_SECOND))]
        inputs = {"input_ids": self._tensor([*_FIRST, *_SECOND]), "position_ids": self._tensor(positions)}
        return self._trace(inputs, slice(len(_FIRST)))[1]

    def _probe_tree(self) -> bool:
        import torch

        padded = torch.cat([self._tensor(_FIRST), self._tensor(_SECOND + _FIRST[len(_SECOND) :])])
        tree = PrefixTree(padded, [len(_FIRST), len(_SECOND)])
        inputs = tree.build_inputs()
        hidden_in_tree, is_isolated = self._trace(inputs, slice(_SHARED, len(_FIRST)))
        if not (tree.was_used and is_isolated):
            return False

        # The second sample must get the same hidden states in the tree as on its own.
        unshared_tokens = len(_SECOND) - _SHARED
        with torch.no_grad():
            hidden_alone = self._compute_hidden({"input_ids": self._tensor(_SECOND)})[-unshared_tokens:]
            error = float((hidden_in_tree - hidden_alone).norm() / hidden_alone.norm())
            if error <= EXACT_TOLERANCE or self._is_float32:
                return error <= EXACT_TOLERANCE

            # Rounding could hide that the model ignores `position_ids`, so check that other positions change it.
            row_positions = self._tensor(range(inputs["input_ids"].shape[1]))
            hidden_shifted = self._compute_hidden(inputs | {"position_ids": row_positions})[-unshared_tokens:]
        return error <= ROUNDED_TOLERANCE and not torch.equal(hidden_shifted, hidden_in_tree)

    def _trace(self, inputs: dict[str, Any], others: slice) -> tuple[Any, bool]:
        """Return the hidden states after the tokens in `others`, and whether they are independent of those tokens.

        Their gradient with respect to those tokens' embeddings must be exactly zero, which holds in any precision.
        """
        import torch

        embedded: list[Any] = []

        def capture(_module: Any, _args: Any, output: Any) -> Any:
            embedded.append(output.detach().requires_grad_())
            return embedded[-1].clone()  # some models scale their embeddings in place

        with torch.enable_grad(), self.model.get_input_embeddings().register_forward_hook(capture):
            hidden = self._compute_hidden(inputs)[others.stop :]
            # A plain sum would be constant after a layer norm, and have no gradient.
            (hidden * torch.linspace(-1, 2, hidden.shape[-1], device=hidden.device)).sum().backward(inputs=embedded)
        gradient = embedded[0].grad[0]
        return hidden.detach(), bool(gradient[others.stop :].any() and not gradient[others].any())

    def _compute_hidden(self, inputs: dict[str, Any]) -> Any:
        """Return the float32 input (T, hidden) of the output head, which itself is run on one position only."""
        captured: list[Any] = []

        def capture(_module: Any, args: tuple[Any, ...]) -> tuple[Any, ...]:
            captured.append(args[0][0].float())
            return (args[0][0, -1:][None], *args[1:])  # other strides make torch copy the head's weights

        with self.model.get_output_embeddings().register_forward_pre_hook(capture):
            self.model(**inputs, use_cache=False)
        return captured[0]

    def _tensor(self, values: Any) -> Any:
        import torch

        return torch.tensor([list(values)], device=self.model.device)

    def _run(self, probe: Callable[[], bool]) -> bool:
        """Run a probe without dropout. A model that rejects the probe's inputs has failed it."""
        import torch

        was_training = self.model.training
        self.model.eval()
        try:
            with torch.autocast(self.model.device.type, torch.bfloat16, enabled=self._autocast):
                return probe()
        except torch.OutOfMemoryError:
            raise
        except (TypeError, ValueError, RuntimeError, IndexError, AttributeError):
            return False
        finally:
            self.model.train(was_training)
