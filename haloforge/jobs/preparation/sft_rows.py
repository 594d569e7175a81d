"""Gives an SFT its rows: it imports them once, and a training that resumes takes those that its folder has stored."""

from __future__ import annotations

import hashlib
import json
import logging
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import Any

from pydantic import TypeAdapter

from haloforge.config import SftConfig
from haloforge.config.blocks import Sources, format_sources, list_sources
from haloforge.core.spilling import collect
from haloforge.judge.api.importers import FieldReport, find_source, find_validation_split, read_sft_rows
from haloforge.judge.api.tasks import SftRow
from haloforge.migrations.sft import recognise_rows
from haloforge.run.folders.task_store import Row, Source, digest_source

log = logging.getLogger("haloforge")

_ROW = TypeAdapter(SftRow)


@dataclass(frozen=True)
class JobRows:
    """The rows of one SFT, as the model gets them: its own, the replayed ones, and those of `validation_file`."""

    rows: Sequence[SftRow]
    digest: str
    """What stands for them in the training's identity."""


def use_validation_splits(config: SftConfig) -> SftConfig:
    """Name the training data's own splits `validation` in the settings, unless these say what to validate with."""
    if config.data.model_fields_set & {"validation_file", "validation_split"}:
        return config

    names = [split for name in list_sources(config.data.train_file) for split in find_validation_split(name)]
    if not names:
        return config
    log.info("validating with the split validation: %s", format_sources(names))
    return config.with_values({"data.validation_file": names})


def import_rows(
    config: SftConfig, hidden: Collection[str], report: FieldReport
) -> tuple[Sequence[SftRow], Sequence[SftRow]]:
    """Read the user's rows to train on, and those to validate with. The arguments are those of `read_sft_rows`."""
    data = config.data

    def read(sources: Sources | None, what: str, evaluation_data: bool) -> Sequence[SftRow]:
        files = (find_source(name, what) for name in list_sources(sources))
        parts = [
            read_sft_rows(file, data.train_on, evaluation_data, columns=data.columns, hidden=hidden, report=report)
            for file in files
        ]
        return parts[0] if len(parts) == 1 else collect(chain.from_iterable(parts))

    training = read(data.train_file, "training data", config.train_on_evaluation_data)
    return training, read(data.validation_file, "validation data", evaluation_data=True)


def digest_sources(config: SftConfig) -> dict[str, Source]:
    """Hash all that the rows come from, by the setting and the place in it that name each source."""
    names_by_key = {
        "data.train_file": config.data.train_file,
        "data.validation_file": config.data.validation_file,
        "replay.file": config.replay.file if config.replay.share else None,
    }
    return {
        f"{key}.{position}": digest_source(name)
        for key, names in names_by_key.items()
        for position, name in enumerate(list_sources(names))
    }


def identify_rows(dumped: Sequence[Row], run: dict[str, Any]) -> JobRows:
    """Return rows in their stored form as a job's. `run` is that of the folder's statistics."""
    if as_trained := recognise_rows(run, dumped):
        return JobRows(parse_rows(as_trained), run["identity"]["data_digest"])

    digest = hashlib.sha256()
    for row in dumped:
        digest.update(json.dumps(row).encode())
    return JobRows(parse_rows(dumped), digest.hexdigest()[:32])


def dump_rows(rows: Iterable[SftRow]) -> Sequence[Row]:
    """Return the rows as they are stored. Defaults are left out, so that a new field changes no stored row."""
    return collect(_ROW.dump_python(row, exclude_defaults=True) for row in rows)


def parse_rows(stored: Iterable[Row]) -> Sequence[SftRow]:
    return collect(map(_ROW.validate_python, stored))
