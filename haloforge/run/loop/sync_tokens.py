"""Chooses the tokens that engine and trainer both score in a sync check.

The check only compares two implementations on the same tokens, so the tokens need not make sense. Prompts would be most
of the cost, so only their last tokens are kept.
"""

from __future__ import annotations

import asyncio
import heapq
import math
from collections.abc import Mapping
from dataclasses import replace

from haloforge.core.records import Form, SampleRequest, Task, TrainingExample
from haloforge.engine.seeds import derive_seed
from haloforge.engine.sync_check import RELIABLE_TOKENS, DecodedToken
from haloforge.evaluation.rows import parse_sample_row
from haloforge.run.folders.run import EVALUATION_FILES, TRAINING_FILES, RunFolder
from haloforge.run.loop.protocols import Generator
from haloforge.run.loop.training_tasks import make_training_example

CONTEXT_TOKENS = 8
ANSWER_TOKENS = 24
"""A sample is truncated to the last CONTEXT_TOKENS of its prompt and the first ANSWER_TOKENS of its answer."""
MIN_TOKENS = 40
MAX_TOKENS = 2000
"""The range of sampled tokens that both sides score after a cycle."""
SAMPLES_PER_CHECKED_SAMPLE = 500
"""Within that range, one in this many of a cycle's samples is scored."""
RANDOM_ADAPTER_TOKENS = 24
"""An adapter of random weights changes every score, so a few tokens show whether it is served."""
START_PROMPTS = 4
START_CHARACTERS = 200
"""An adapter that a run starts from is checked on the ends of this many prompts."""
START_IMAGE_PROMPTS = 2
START_IMAGE_TOKENS = 8
"""With images, which can take seconds each on a CPU, short answers to fewer prompts are scored."""
DECODED_SAMPLES = 4
DECODED_TOKENS = 17
"""The length of each sample. Without their first tokens, the samples give the sign test 64 tokens."""
DECODING_TEMPERATURE = 2.0
"""Decoding is checked on unlikely tokens, because an adapter hardly moves the score of a certain one."""


def select_sampled_tokens(folder: RunFolder, cycle: int, samples: int) -> list[TrainingExample]:
    """Choose samples to score from a cycle with `samples` samples: kept ones first, spread over the prompts."""
    run = folder.statistics["run"]
    # A stored noise level is valid only for the kind of sequence that it was measured on.
    scores_whole_samples = run.get("noise_context", CONTEXT_TOKENS) is None
    min_tokens = RELIABLE_TOKENS if scores_whole_samples else MIN_TOKENS
    min_samples = samples / SAMPLES_PER_CHECKED_SAMPLE

    files = TRAINING_FILES if cycle else EVALUATION_FILES
    kept = {row["id"] for row in folder.rows(cycle, "kept").read()}
    rows = heapq.nsmallest(
        min_tokens + math.ceil(min_samples),  # enough even if each has a single token
        folder.rows(cycle, files.samples).read(),
        key=lambda row: (row["id"] not in kept, row["index"], derive_seed(0, row["prompt_id"]), row["id"]),
    )

    chosen: list[TrainingExample] = []
    tokens = 0
    for row in rows:
        if tokens >= min_tokens and len(chosen) >= min_samples:
            break

        example = make_training_example(parse_sample_row(row))
        if not (scores_whole_samples or example.seen):  # an image needs all of its prompt
            context = example.prompt_token_ids[-CONTEXT_TOKENS:]
            answer = example.token_ids[:ANSWER_TOKENS]
            example = TrainingExample(example.id, context, answer)

        if 0 < len(example.token_ids) <= MAX_TOKENS - tokens:
            chosen.append(example)
            tokens += len(example.token_ids)
    return chosen


async def make_start_tokens(generator: Generator, tasks: Mapping[str, Task], is_random: bool) -> list[TrainingExample]:
    """Take the ends of the shortest prompts as the engine renders them, to check an adapter before any sampling."""
    shortest = sorted(tasks.values(), key=lambda task: len(task.text))[:START_PROMPTS]
    if any(task.images for task in shortest):
        return [await _render(generator, task, RELIABLE_TOKENS) for task in shortest[:START_IMAGE_PROMPTS]]
    if is_random:
        return [await _render(generator, shortest[0], RANDOM_ADAPTER_TOKENS)]
    return [await _render(generator, task, RELIABLE_TOKENS // START_PROMPTS) for task in shortest]


async def decode_and_score(engine: Generator, tempered_logprobs: bool) -> list[DecodedToken]:
    """Sample a few tokens under the served adapter, and score them with and without it.

    An engine with `tempered_logprobs` samples at temperature 1, because only there do they equal its scores.
    """
    requests = [
        SampleRequest(
            id=f"check/{number}",
            task=Task("decoding", "Write."),
            cycle=0,
            index=number,
            seed=number,
            temperature=1.0 if tempered_logprobs else DECODING_TEMPERATURE,
            max_new_tokens=DECODED_TOKENS,
            form=Form(continues=True),  # a chat template and a system prompt would be most of the cost
            wants_logprobs=True,
        )
        for number in range(DECODED_SAMPLES)
    ]
    samples = await asyncio.gather(*map(engine.sample, requests))

    sequences = [TrainingExample(sample.id, sample.prompt_token_ids, sample.token_ids) for sample in samples]
    with_adapter = await engine.score(sequences)
    with_base = await engine.score(sequences, "none")

    tokens = []
    for sample, adapter_scores, base_scores in zip(samples, with_adapter, with_base, strict=True):
        for position, decoded in enumerate(sample.logprobs or ()):
            # The first token comes from the prefill, and an end token that was appended has no log-probability.
            if position > 0 and decoded is not None:
                tokens.append(DecodedToken(decoded, adapter_scores[position], base_scores[position]))
    return tokens


async def _render(generator: Generator, task: Task, max_tokens: int) -> TrainingExample:
    """Have the engine tokenize a prompt, and return a sequence to score: at most `max_tokens` for a text prompt."""
    if not task.images:
        task = replace(task, text=task.text[-START_CHARACTERS:], before=())
    length = START_IMAGE_TOKENS if task.images else 1
    request = SampleRequest(f"check/{task.id}", task, cycle=0, index=0, seed=0, temperature=0.0, max_new_tokens=length)
    sample = await generator.sample(request)

    if sample.seen:  # a model never generates image placeholders, so only its answer is scored
        return make_training_example(sample)

    # The first token has no context, so it gets no score.
    tokens = (sample.prompt_token_ids + sample.token_ids)[-max_tokens - 1 :]
    return TrainingExample(sample.id, tokens[:1], tokens[1:])
