"""Applies the features of a Hugging Face data set, its types of columns, to a row.

The features are the plain dicts of `Features.to_dict`, which a Parquet file has in its metadata. So reading such a
file needs no `datasets`.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import Any

from haloforge.judge.importers.guesses.field_names import names_an_answer

Features = Mapping[str, Any]


def read_features(parquet_metadata: Mapping[bytes, bytes] | None) -> Features:
    """Return the features in the metadata of a Parquet file's schema; none if another program wrote it."""
    description = json.loads((parquet_metadata or {}).get(b"huggingface", b"{}"))
    return description.get("info", {}).get("features") or {}


def name_labels(row: dict[str, Any], features: Features) -> dict[str, Any]:
    """Replace the number of an expected answer's `ClassLabel` by its name, which is what a model would write."""
    answers = {name: feature for name, feature in features.items() if names_an_answer(name)}
    return _convert(row, answers, "ClassLabel", _name_label)


def parse_json_columns(row: dict[str, Any], features: Features) -> dict[str, Any]:
    """Parse the values of the feature `Json`, which are stored as texts. Raises ValueError."""
    return _convert(row, features, "Json", lambda text, _: json.loads(text) if isinstance(text, str) else text)


def _name_label(number: Any, feature: Features) -> Any:
    if number == -1:  # the label is withheld, as in many test splits
        return None
    is_label = isinstance(number, int) and 0 <= number < len(feature["names"])
    return feature["names"][number] if is_label else number


def _convert(value: Any, feature: Any, type_name: str, convert: Callable[[Any, Features], Any]) -> Any:
    """Return the value with `convert` applied to each part of it whose feature has this type."""
    if isinstance(feature, list):  # an older spelling of a list
        feature = {"_type": "List", "feature": feature[0]}
    if value is None or not feature:
        return value

    if feature.get("_type") == type_name:
        return convert(value, feature)
    if isinstance(value, list):
        return [_convert(member, feature.get("feature"), type_name, convert) for member in value]
    if isinstance(value, dict) and "_type" not in feature:
        return {key: _convert(member, feature.get(key), type_name, convert) for key, member in value.items()}
    return value
