"""Reads a prompt once for all its answers: they lie behind it in one row, and a mask keeps them from seeing each other.

Each token has the position and the context that it would have alone, so the gradients are the same but for rounding.
Not here: which samples come together in a step (haloforge.trainer.plan).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from haloforge.judge.records import TrainingExample
from haloforge.trainer.batches import IGNORED_LABEL, Batch
from haloforge.trainer.loading import explain_sample_mixing

LEAST_SAVED_SHARE = 0.5
"""Of the tokens. Less is not worth a slower attention kernel, and steps that see fewer different prompts."""


def group_if_worthwhile(base: Any, examples: Sequence[TrainingExample]) -> list[list[int]] | None:
    """The examples' indices by prompt; None where sharing prompts saves little, or this model cannot."""
    groups: dict[tuple[int, ...], list[int]] = {}
    for index, example in enumerate(examples):
        groups.setdefault(tuple(example.prompt_token_ids), []).append(index)
    lengths = [len(e.prompt_token_ids) + len(e.token_ids) for e in examples]
    saved = sum((len(prompt) - 1) * (len(members) - 1) for prompt, members in groups.items())
    if saved < LEAST_SAVED_SHARE * sum(lengths) or any(e.seen for e in examples):
        return None
    return list(groups.values()) if takes_any_mask(base, max(lengths)) else None


def takes_any_mask(base: Any, longest: int) -> bool:
    """Whether a mask of ours alone decides what a token sees. It would replace a sliding window too."""
    config = base.config.get_text_config()
    has_window = longest > (getattr(config, "sliding_window", None) or longest)
    is_usual = type(base).__module__.startswith("transformers.") and not getattr(config, "alibi", False)
    return is_usual and config._attn_implementation == "sdpa" and not has_window and not explain_sample_mixing(base)


def share_prompts(batch: Batch) -> Batch:
    """A padded batch with `prompts`, with a row for each run of samples that have the same prompt.

    The prompt's last token stands before each answer, because the answer's first token is predicted there.
    """
    import torch
    from torch.nn.utils.rnn import pad_sequence

    labelled = batch["labels"] != IGNORED_LABEL
    runs: list[list[tuple[int, int]]] = []  # the sample and the position that each place is taken from
    branches: list[list[int]] = []  # 0: the prompt
    for sample, prompt in enumerate(batch["prompts"]):
        first, last = labelled[sample].nonzero()[[0, -1], 0].tolist()
        shared = max(0, first - 1)
        if not sample or prompt != batch["prompts"][sample - 1]:
            runs.append([(sample, position) for position in range(shared)])
            branches.append([0] * shared)
        runs[-1] += [(sample, position) for position in range(shared, last + 1)]
        branches[-1] += [sample + 1] * (last + 1 - shared)
    device = labelled.device
    samples, positions = pad_sequence([torch.tensor(run) for run in runs], batch_first=True).to(device).unbind(-1)
    branch = pad_sequence([torch.tensor(row) for row in branches], batch_first=True, padding_value=-1).to(device)
    visible = (branch[:, None, :] == 0) | (branch[:, None, :] == branch[:, :, None])
    taken = {name: batch[name][samples, positions] for name in ("input_ids", "labels", "weights") if name in batch}
    taken["labels"][branch < 0] = IGNORED_LABEL
    return taken | {"position_ids": positions, "attention_mask": visible.tril()[:, None]}
