"""Reads the general-purpose examples that training mixes in, so that the model does not forget them (`replay`)."""

from __future__ import annotations

import logging
import random
from collections.abc import Collection, Sequence
from itertools import chain, cycle, islice

from haloforge.config import RaftConfig, SftConfig
from haloforge.core.errors import BadInput
from haloforge.core.records import Task, TrainingExample
from haloforge.core.spilling import collect
from haloforge.jobs.preparation.leaks import drop_leaked_rows
from haloforge.judge.api.importers import find_source, read_sft_rows
from haloforge.judge.api.tasks import SftRow
from haloforge.model.rendering import load_tokenizer
from haloforge.trainer.sft import make_examples

log = logging.getLogger("haloforge")

MAX_REPEATS = 4
"""In an epoch of SFT, no answer is replayed more often than this."""


def mix_in_replay(rows: Sequence[SftRow], config: SftConfig, hidden: Collection[str] = ()) -> Sequence[SftRow]:
    """Return the rows with the config's share of replayed ones. Raises BadInput if their file is unusable."""
    replayed = repeat_to_share(_read_rows(config, hidden), len(rows), config)
    return collect(chain(rows, replayed)) if replayed else rows


def repeat_to_share(answers: Sequence[SftRow], other_rows: int, config: SftConfig) -> list[SftRow]:
    """Return the rows that an epoch of SFT replays. An answer is repeated only once all others are used."""
    shuffled = list(answers)
    random.Random(config.seed).shuffle(shuffled)
    count = min(round(config.replay.ratio * other_rows), MAX_REPEATS * len(answers))
    if answers:
        log.info("replay: %d rows beside the %d of the training data", count, other_rows)
    return list(islice(cycle(shuffled), count))


def read_replay_rows(config: RaftConfig, held_out: Sequence[Task] = (), hidden: Collection[str] = ()) -> list[SftRow]:
    """Return the rows to replay that answer no held-out task. Raises BadInput if their file is unusable."""
    rows = _read_rows(config, hidden)
    return drop_leaked_rows(rows, held_out) if rows and not config.train_on_evaluation_data else rows


def make_replay_examples(
    config: RaftConfig, rows: Sequence[SftRow], model_dir: str, max_tokens: int
) -> list[TrainingExample]:
    """Return the replayed answers that are no longer than the run's own samples. Raises BadInput if there are none."""
    if not rows:
        return []

    tokenizer = load_tokenizer(model_dir, config.model.trust_remote_code, config.model.template)
    examples = list(make_examples(tokenizer, rows, config.generation.system_prompt, max_tokens))
    if not examples:
        raise BadInput(
            f"every row of replay.file {config.replay.file} is longer than the run's {max_tokens} tokens: use shorter "
            "ones, or raise generation.max_new_tokens"
        )
    random.Random(config.seed).shuffle(examples)
    log.info("replay: %d answers, for %.0f%% of each update", len(examples), 100 * config.replay.share)
    return examples


def _read_rows(config: RaftConfig | SftConfig, hidden: Collection[str]) -> list[SftRow]:
    if not (config.replay.share and config.replay.file):
        return []
    file = find_source(config.replay.file, "replay.file")
    return list(read_sft_rows(file, evaluation_data=config.train_on_evaluation_data, hidden=hidden))
