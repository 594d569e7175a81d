"""Cross-entropy and the KL divergence from the base model, on answers' tokens and over the whole vocabulary.

Several trainers share a GPU, so the tokens of a pass and the logits of a chunk are both bounded.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

import torch
from torch.nn import functional

from benchmarks.learning.forgetting.arms import Loss

PASS_TOKENS = 2560
LINE_TOKENS = 512
"""Rows are packed into lines of about this length, which needs little padding and little attention."""
CHUNK_TOKENS = 384


class Row(NamedTuple):
    prompt: list[int]
    answer: list[int]

    @property
    def length(self) -> int:
        return len(self.prompt) + len(self.answer)


def add_gradients(model: Any, base: Any, taught: Sequence[Row], held: Sequence[Row], loss: Loss, weight: float) -> None:
    """Add the gradient of the mean cross-entropy on `taught`, plus `weight` times the mean divergence on `held`."""
    taught_tokens = count_answer_tokens(taught)
    held_tokens = count_answer_tokens(held)

    rows_before = 0
    for rows in split_into_passes([*taught, *held]):
        taught_count = max(0, len(taught) - rows_before)
        taught_rows = rows[:taught_count]
        held_rows = rows[taught_count:]
        rows_before += len(rows)

        # The graph is cut before the output head, so that each chunk's logits are freed before the next are made.
        states = compute_states(model, rows)
        cut = states.detach().requires_grad_()
        boundary = count_answer_tokens(taught_rows)
        targets = list_answer_tokens(taught_rows, cut.device)
        for start in range(0, boundary, CHUNK_TOKENS):
            chunk = slice(start, min(start + CHUNK_TOKENS, boundary))
            entropy = functional.nll_loss(compute_logprobs(base, cut[chunk]), targets[chunk], reduction="sum")
            (entropy / taught_tokens).backward()
        if held_rows:
            for divergence in sum_divergences(base, held_rows, cut[boundary:], loss):
                (weight * divergence / held_tokens).backward()
        states.backward(cut.grad)


def measure_drift(model: Any, base: Any, samples: Sequence[Row]) -> float:
    """Return the forward KL divergence on the base's samples, in nats per token."""
    divergences: list[torch.Tensor] = []
    with torch.no_grad():
        for rows in split_into_passes(samples):
            divergences += sum_divergences(base, rows, compute_states(model, rows), "forward KL")
    return float(torch.stack(divergences).sum()) / count_answer_tokens(samples)


def measure_agreement(model: Any, base: Any, answers: Sequence[Row]) -> float:
    """Return the share of the answers' tokens that are the model's likeliest."""
    agreeing = 0
    with torch.no_grad():
        for rows in split_into_passes(answers):
            chunks = compute_states(model, rows).split(CHUNK_TOKENS)
            likeliest = torch.cat([compute_logprobs(base, chunk).argmax(-1) for chunk in chunks])
            agreeing += int((likeliest == list_answer_tokens(rows, likeliest.device)).sum())
    return agreeing / count_answer_tokens(answers)


def sum_divergences(base: Any, rows: Sequence[Row], states: torch.Tensor, loss: Loss) -> Iterator[torch.Tensor]:
    """Yield the divergence of each chunk of the rows' answers, given the trained model's states for them."""
    base_states = compute_states(base, rows)
    for start in range(0, len(states), CHUNK_TOKENS):
        chunk = slice(start, start + CHUNK_TOKENS)
        own = compute_logprobs(base, states[chunk])
        original = compute_logprobs(base, base_states[chunk])
        if loss == "forward KL":
            yield (original.exp() * (original - own)).sum()
        else:
            yield (own.exp() * (own - original)).sum()


def compute_logprobs(base: Any, states: torch.Tensor) -> torch.Tensor:
    """Return float32 (tokens, vocabulary). No adapter changes the output head, so the base's serves all models."""
    scaling = getattr(base.config, "logits_scaling", 1)  # Granite divides its logits
    return base.lm_head(states / scaling).log_softmax(-1, dtype=torch.float32)


def compute_states(model: Any, rows: Sequence[Row]) -> torch.Tensor:
    """Return the last hidden states (tokens, width) that predict the answers' tokens, in the order of the rows."""
    lines = pack_into_lines(rows)
    width = max(sum(rows[index].length for index in line) for line in lines)
    # Each cell has a token, its position in its row, and the number of that row. Padding is row 0.
    cells = torch.zeros(3, len(lines), width, dtype=torch.long)
    places = {}
    for line_number, line in enumerate(lines):
        start = 0
        for index in line:
            row = rows[index]
            end = start + row.length
            cells[0, line_number, start:end] = torch.tensor(row.prompt + row.answer)
            cells[1, line_number, start:end] = torch.arange(row.length)
            cells[2, line_number, start:end] = index + 1
            places[index] = line_number * width + torch.arange(start + len(row.prompt) - 1, end - 1)
            start = end

    device = model.device
    token_ids, positions, owners = cells.to(device)
    predicting = torch.cat([places[index] for index in range(len(rows))]).to(device)
    mask = (owners[:, None, :, None] == owners[:, None, None, :]).tril()
    with torch.autocast(device.type, torch.bfloat16, enabled=model.dtype == torch.bfloat16):
        output = model.get_decoder()(input_ids=token_ids, position_ids=positions, attention_mask=mask, use_cache=False)
    return output.last_hidden_state.flatten(0, 1).index_select(0, predicting).to(model.dtype)


def split_into_passes(rows: Sequence[Row]) -> list[list[Row]]:
    passes: list[list[Row]] = []
    room = 0
    for row in rows:
        if row.length > room:
            passes.append([])
            room = PASS_TOKENS
        passes[-1].append(row)
        room -= row.length
    return passes


def pack_into_lines(rows: Sequence[Row]) -> list[list[int]]:
    """Return the indices of the rows in each line. The longest rows go first, each into the emptiest line."""
    lengths = [row.length for row in rows]
    count = max(1, sum(lengths) // max(LINE_TOKENS, *lengths))
    lines: list[list[int]] = [[] for _ in range(count)]
    for index in sorted(range(len(rows)), key=lengths.__getitem__, reverse=True):
        emptiest = min(lines, key=lambda line: sum(lengths[other] for other in line))
        emptiest.append(index)
    return lines


def count_answer_tokens(rows: Sequence[Row]) -> int:
    return sum(len(row.answer) for row in rows)


def list_answer_tokens(rows: Sequence[Row], device: torch.device) -> torch.Tensor:
    tokens = [token for row in rows for token in row.answer]
    return torch.tensor(tokens, dtype=torch.long).to(device, non_blocking=True)
