"""Pins the hub's data sets in a job's settings to their commits, so that the job resumes with the same rows."""

from __future__ import annotations

from itertools import zip_longest
from typing import Any

from haloforge import config as schema
from haloforge.config import RaftConfig, SftConfig
from haloforge.core import paths
from haloforge.judge.api.importers import pin_commit
from haloforge.run.folders.output import OutputFolder

SOURCE_KEYS = (
    "prompts",
    "evaluation.prompts",
    "generation.few_shot",
    "raft.teacher_answers",
    "replay.file",
    "data.train_file",
    "data.validation_file",
)
"""The settings of RAFT and SFT that name tasks or rows."""


def pin_data_sets[Config: (RaftConfig, SftConfig)](config: Config, is_resumed: bool) -> Config:
    """Return the settings with a commit in each hub name: the stored one if the job is resumed, or else today's."""
    stored = OutputFolder(paths.resolve_output(config.output_dir)).read_config() if is_resumed else None
    stored_values = schema.flatten(stored or {})
    values = schema.flatten(config.model_dump(mode="json"))

    pinned = {key: _pin(values[key], stored_values.get(key)) for key in SOURCE_KEYS if values.get(key)}
    return config.with_values({key: value for key, value in pinned.items() if value != values[key]})


def _pin(value: str | list[str] | dict[str, str], stored: Any) -> Any:
    """Pin a name, a list of names, or the names of several evaluation sets."""
    if value == stored:  # a path that is gone may look like the name of a data set
        return value
    if isinstance(value, str):
        return pin_commit(value, stored if isinstance(stored, str) else None)
    if isinstance(value, list):
        stored_names = stored if isinstance(stored, list) else []
        return [_pin(name, stored_name) for name, stored_name in zip_longest(value, stored_names[: len(value)])]
    stored_sets = stored if isinstance(stored, dict) else {}
    return {set_name: pin_commit(name, stored_sets.get(set_name)) for set_name, name in value.items()}
