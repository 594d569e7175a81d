"""Splits the rows of an SFT into those to train on and those to validate with."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from math import floor
from typing import TypedDict

from haloforge.config import SftConfig
from haloforge.config.blocks import format_sources
from haloforge.core.errors import BadInput
from haloforge.data.history import TaskHistory, convert_row
from haloforge.data.lineage import inherit_roles
from haloforge.jobs.preparation.split import count_new_held_out
from haloforge.judge.api.tasks import SftRow
from haloforge.trainer.sft import find_held_out, shuffle_families

log = logging.getLogger("haloforge")


class RowSplit(TypedDict):
    """`run.split` in sft_statistics.json: the rows that are not trained on, by their position among all rows."""

    validation: list[int]
    unused: list[int]
    """Test tasks of an earlier run, which must select no checkpoint, and validation rows that the model knows."""


def draw_plain_split(config: SftConfig, rows: Sequence[SftRow]) -> RowSplit:
    """Hold out a share of the prompts, for a model without a history."""
    return {"validation": find_held_out(rows, config.data.validation_split, config.seed), "unused": []}


def draw_named_split(config: SftConfig, rows: Sequence[SftRow], count: int, history: TaskHistory) -> RowSplit:
    """Validate with the last `count` rows, which the user has named, as far as their questions are not trained on."""
    first = len(rows) - count
    split = draw_row_split(config.with_values({"data.validation_split": 0}), rows[:first], history)

    named = rows[first:]
    unused = set(split["unused"])
    trained = {row.family for position, row in enumerate(rows[:first]) if position not in unused}
    roles = inherit_roles(history, [convert_row(row) for row in named], [row.family for row in named])
    for position, (row, role) in enumerate(zip(named, roles, strict=True), first):
        is_unseen = row.family not in trained and role in (None, "validation")
        (split["validation"] if is_unseen else split["unused"]).append(position)

    reason = "their questions are trained on, or the starting model's runs have used them"
    if not split["validation"]:
        raise BadInput(
            f"no row of {format_sources(config.data.validation_file)} can validate, because {reason}; name others with "
            "--validation-data, or set data.validation_split"
        )
    if left_out := count - len(split["validation"]):
        log.warning("%d of %d validation rows are left out, because %s", left_out, count, reason)
    return split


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
