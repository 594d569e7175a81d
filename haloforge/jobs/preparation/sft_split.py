"""Splits the rows of an SFT whose starting model has a task history, and digests the rows for its identity."""

from __future__ import annotations

import hashlib
import logging
from collections.abc import Sequence
from math import floor
from typing import TypedDict

from haloforge.config import SftConfig
from haloforge.core.errors import BadInput
from haloforge.data.history import TaskHistory, convert_row
from haloforge.data.lineage import inherit_roles
from haloforge.jobs.preparation.split import count_new_held_out
from haloforge.judge.importers.guesses.messages import format_messages
from haloforge.judge.tasks.sft_rows import SftRow
from haloforge.trainer.sft import shuffle_families

log = logging.getLogger("haloforge")

DIGEST_CHARACTERS = 16


class RowSplit(TypedDict):
    """`run.split` in sft_statistics.json: the rows that are not trained on, by their position among all rows."""

    validation: list[int]
    unused: list[int]
    """Test tasks of an earlier run. They would lose that role if they selected a checkpoint."""


def draw_row_split(config: SftConfig, rows: Sequence[SftRow], history: TaskHistory) -> RowSplit:
    """Keep the roles that the history gives the rows, and hold out a share of the new prompts."""
    share = config.data.validation_split
    families = [row.family for row in rows]
    roles = inherit_roles(history, [convert_row(row) for row in rows], families)

    free = {family for family, role in zip(families, roles, strict=True) if role is None}
    kept = {family for family, role in zip(families, roles, strict=True) if role == "validation"}
    count = count_new_held_out(floor(share * len(set(families))), share, len(kept), len(free))
    drawn = set(shuffle_families(free, config.seed)[:count])

    trains_on_all = config.train_on_evaluation_data and not share
    split: RowSplit = {"validation": [], "unused": []}
    for position, (family, role) in enumerate(zip(families, roles, strict=True)):
        if share and (role == "validation" or family in drawn):
            split["validation"].append(position)
        elif role not in (None, "training") and not trains_on_all:
            split["unused"].append(position)

    if len(split["validation"]) + len(split["unused"]) == len(rows):
        raise BadInput(
            "the starting model's runs held out every row, so none is left to train on; add rows, or set "
            "data.validation_split: 0 and train_on_evaluation_data: true"
        )
    if split["unused"]:
        log.info("%d rows are not trained on, because the starting model's runs held them out", len(split["unused"]))
    return split


def digest_rows(rows: Sequence[SftRow]) -> str:
    return hashlib.sha256(repr([_select_hashed(row) for row in rows]).encode()).hexdigest()[:DIGEST_CHARACTERS]


def count_digested_rows(rows: Sequence[SftRow], digest: str | None) -> int | None:
    """Return the n for which `digest_rows(rows[:n])` is this digest, or None. It hashes each row only once."""
    open_list = hashlib.sha256(b"[")
    for count, row in enumerate(rows, 1):
        open_list.update(repr(_select_hashed(row)).encode())
        closed_list = open_list.copy()
        closed_list.update(b"]")
        if closed_list.hexdigest()[:DIGEST_CHARACTERS] == digest:
            return count
        open_list.update(b", ")
    return None


def _select_hashed(row: SftRow) -> object:
    """Hash no more than a row has, so that the digests of earlier releases stay valid."""
    if any(turn.calls for turn in row.turns):
        return format_messages(row.turns)
    return (row.prompt, row.completion, row.before) if row.before else (row.prompt, row.completion)
