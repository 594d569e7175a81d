"""Splits the rows of an SFT into those to train on and those to validate with."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from math import floor
from typing import TypedDict

from haloforge.config import SftConfig
from haloforge.core.errors import BadInput
from haloforge.data.history import TaskHistory, convert_row
from haloforge.data.lineage import inherit_roles
from haloforge.jobs.preparation.split import count_new_held_out
from haloforge.judge.tasks.sft_rows import SftRow
from haloforge.trainer.sft import shuffle_families, split_rows

log = logging.getLogger("haloforge")


class RowSplit(TypedDict):
    """`run.split` in sft_statistics.json: the rows that are not trained on, by their position among all rows."""

    validation: list[int]
    unused: list[int]
    """Test tasks of an earlier run. They would lose that role if they selected a checkpoint."""


def draw_plain_split(config: SftConfig, rows: Sequence[SftRow]) -> RowSplit:
    """Hold out a share of the prompts, for a model without a history."""
    _, validation = split_rows(rows, config.data.validation_split, config.seed)
    held_out = {row.family for row in validation}
    return {"validation": [position for position, row in enumerate(rows) if row.family in held_out], "unused": []}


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
