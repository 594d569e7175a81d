"""The candidates of a sweep: every combination of the values to try."""

from __future__ import annotations

import math
import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from itertools import product
from typing import Any

from haloforge import config as schema
from haloforge.config import RaftConfig
from haloforge.config.other_names import translate_keys
from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text
from haloforge.core.strict_yaml import parse_yaml

MAX_CANDIDATES = 64
START_KEYS = ("model.name", "sft_checkpoint", "method")
"""Candidates that agree on these keys begin with the same weights."""
TRAINING_BLOCKS = ("lora", "qlora", "sparse", "training", "replay", "raft")
SAMPLING_KEYS = tuple(f"generation.{name}" for name in ("temperature", "temperature_start", "temperature_end", "top_p"))
"""Validation and test answers do not use these."""
FIXED_KEYS = ("raft.control_of", "raft.teacher_answers", "raft.partial_credit")
"""The keys of TRAINING_BLOCKS that change the tasks or the reward."""

_EXAMPLE = "--try training.learning_rate=5e-5,2e-4"


@dataclass(frozen=True)
class Candidate:
    name: str
    """The name of its run folder."""
    settings: Mapping[str, Any]
    """Its value for each key that is tried."""

    def has_same_start(self, other: Candidate) -> bool:
        return all(self.settings.get(key) == other.settings.get(key) for key in START_KEYS)


def parse_values(texts: Sequence[str], models: Sequence[str] = ()) -> dict[str, list[Any]]:
    """Return the values to try by key, from each `--try key=a,b` and from several `--model`. Raises BadInput."""
    values_by_key: dict[str, list[Any]] = {"model.name": list(models)} if models else {}
    for text in texts:
        key, equals, values = (part.strip() for part in text.partition("="))
        if not (key and equals):
            raise BadInput(f"--try needs key=value,value, for example {_EXAMPLE}; got {quote_text(text)}")
        if key in values_by_key:
            raise BadInput(f"the values of {key} are given twice; list them once, as in {_EXAMPLE}")

        parsed = parse_yaml(f"[{values}]", f"--try {text}: the values")
        is_one_list = len(parsed) == 1 and isinstance(parsed[0], list)  # as --set takes a list: key=[a, b]
        values_by_key[key] = parsed[0] if is_one_list else parsed
    return values_by_key


def list_candidates(values_by_key: Mapping[str, Sequence[Any]], shared: Mapping[str, Any]) -> list[Candidate]:
    """Return a candidate for each combination.

    Args:
        shared: the typed settings of all candidates.

    Raises:
        BadInput: there are too few or too many, or a setting must be the same for all.
    """
    if not values_by_key:
        raise BadInput(f"say what to try: several --model, or values of a setting, as in {_EXAMPLE}")
    for key, values in values_by_key.items():
        if len(values) < 2:
            raise BadInput(f"--try {key} needs two values or more, as in {_EXAMPLE}; for one value, use --set")
    count = math.prod(map(len, values_by_key.values()))
    if count > MAX_CANDIDATES:
        raise BadInput(f"these values make {count} combinations; a sweep takes {MAX_CANDIDATES} at most")

    shared_keys = _translate(shared).keys()
    candidates: list[Candidate] = []
    for number, values in enumerate(product(*values_by_key.values()), 1):
        settings = _translate(dict(zip(values_by_key, values, strict=True)))
        for key in settings:
            _require_triable(key, shared_keys)
        if any(settings == earlier.settings for earlier in candidates):
            raise BadInput(f"{format_settings(settings)} would be tried twice; give each value once")
        candidates.append(Candidate(_name_folder(number, values), settings))
    return candidates


def format_settings(settings: Mapping[str, Any]) -> str:
    return " ".join(f"{key}={value}" for key, value in settings.items())


def _translate(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings under their full names, which short forms and halo-forge's names would hide."""
    return translate_keys(schema.list_keys(RaftConfig), "command line", schema.flatten(settings))


def _require_triable(key: str, shared_keys: Collection[str]) -> None:
    if key in shared_keys:
        raise BadInput(f"{key} is tried, and also set for all candidates; leave one of them out")

    is_unknown = key.partition(".")[0] not in RaftConfig.model_fields  # resolving the settings suggests a known key
    is_training = key.partition(".")[0] in TRAINING_BLOCKS and key not in FIXED_KEYS
    if not (is_unknown or is_training or key in (*START_KEYS, *SAMPLING_KEYS)):
        raise BadInput(
            f"{key} cannot be tried: candidates can be compared only on the same tasks, with the same reward and "
            "evaluation. Set it for all of them with --set. A sweep tries the model, the method, the temperature, "
            f"top_p, and the settings under {', '.join(TRAINING_BLOCKS)}"
        )


def _name_folder(number: int, values: Sequence[Any]) -> str:
    """Return a name such as 2-granite-4.0-350m-2e-4. The number alone makes it unique."""
    words = "-".join(str(value).rstrip("/").rpartition("/")[2] for value in values)
    return f"{number}-{re.sub(r'[^A-Za-z0-9._]+', '-', words)[:60].strip('-')}"
