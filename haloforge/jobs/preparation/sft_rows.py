"""Gives an SFT its rows: it imports them once, and a training that resumes takes those that its folder has stored."""

from __future__ import annotations

import hashlib
import json
import logging
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from pydantic import TypeAdapter

from haloforge.config import SftConfig
from haloforge.config.blocks import Sources, format_sources, list_sources
from haloforge.core.errors import BadInput
from haloforge.core.files import format_json_line
from haloforge.judge.importers import FieldReport, digest_source, find_source, find_validation_split, read_sft_rows
from haloforge.judge.tasks.sft_rows import SftRow
from haloforge.migrations.sft import recognise_rows
from haloforge.run.folders.sft import SftFolder

log = logging.getLogger("haloforge")

_ROW = TypeAdapter(SftRow)


@dataclass(frozen=True)
class JobRows:
    """The rows of one SFT, as the model gets them: its own, the replayed ones, and those of `validation_file`."""

    rows: Sequence[SftRow]
    source: str
    """A digest of the bytes that they were imported from."""
    identity: str
    """What stands for them in the training's identity."""

    def format_lines(self) -> Iterator[str]:
        return map(format_json_line, dump_rows(self.rows))


def use_validation_splits(config: SftConfig) -> SftConfig:
    """Name the training data's own splits `validation` in the settings, unless these say what to validate with."""
    if config.data.model_fields_set & {"validation_file", "validation_split"}:
        return config

    names = [split for name in list_sources(config.data.train_file) for split in find_validation_split(name)]
    if not names:
        return config
    log.info("validating with the split validation: %s", format_sources(names))
    return config.with_values({"data.validation_file": names})


def import_rows(config: SftConfig, hidden: Collection[str], report: FieldReport) -> tuple[list[SftRow], list[SftRow]]:
    """Read the user's rows to train on, and those to validate with. The arguments are those of `read_sft_rows`."""
    data = config.data

    def read(sources: Sources | None, what: str, evaluation_data: bool) -> list[SftRow]:
        rows = []
        for name in list_sources(sources):
            file = find_source(name, what)
            rows += read_sft_rows(
                file, data.train_on, evaluation_data, columns=data.columns, hidden=hidden, report=report
            )
        return rows

    training = read(data.train_file, "training data", config.train_on_evaluation_data)
    return training, read(data.validation_file, "validation data", evaluation_data=True)


def read_stored_rows(config: SftConfig, folder: SftFolder) -> JobRows | None:
    """Return the rows that the folder has, if their source has the same bytes or is gone."""
    run = folder.statistics["run"]
    if "rows" not in run:
        return None

    try:
        if _digest_sources(config) != run["rows"]["source"]:
            return None
    except BadInput as missing:
        if _list_sources(config) != _list_sources(SftConfig.model_validate(folder.read_config())):
            raise  # another name, perhaps mistyped
        log.info("the training goes on with the rows that it has stored: %s", missing)

    lines = folder.read_row_lines()
    if lines is None:
        return None
    return JobRows(parse_rows(map(json.loads, lines)), run["rows"]["source"], run["identity"]["data_digest"])


def identify_rows(rows: Sequence[SftRow], config: SftConfig, run: dict[str, Any]) -> JobRows:
    """Return rows that were just imported. If they are those of the stored training, they get its identity."""
    source = _digest_sources(config)
    dumped = dump_rows(rows)
    if as_trained := recognise_rows(run, dumped):
        return JobRows(parse_rows(as_trained), source, run["identity"]["data_digest"])

    digest = hashlib.sha256()
    for row in dumped:
        digest.update(format_json_line(row).encode())
    are_stored = "rows" in run and digest.hexdigest() == run["rows"]["digest"]
    return JobRows(rows, source, run["identity"]["data_digest"] if are_stored else digest.hexdigest()[:32])


def dump_rows(rows: Iterable[SftRow]) -> list[dict[str, Any]]:
    """Return the rows as they are stored. Defaults are left out, so that a new field changes no stored row."""
    return [_ROW.dump_python(row, exclude_defaults=True) for row in rows]


def parse_rows(stored: Iterable[dict[str, Any]]) -> list[SftRow]:
    return [_ROW.validate_python(row) for row in stored]


def _list_sources(config: SftConfig) -> list[tuple[str, str]]:
    """Return the names of all that the rows come from, each with what messages call it."""
    sources = {
        "training data": config.data.train_file,
        "replay.file": config.replay.file if config.replay.share else None,
        "validation data": config.data.validation_file,
    }
    return [(what, name) for what, names in sources.items() for name in list_sources(names)]


def _digest_sources(config: SftConfig) -> str:
    """Raises BadInput if one is not found."""
    return " ".join(digest_source(find_source(name, what)) for what, name in _list_sources(config))
