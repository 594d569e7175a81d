"""Removes the nulls with which a table pads calls and schemas.

Parquet and Arrow give all objects of a column the same keys. So each call gets the arguments of all others, and each
function their parameters. A null that was meant cannot be told from these; it needs a column of JSON.
"""

from __future__ import annotations

from typing import Any

_PADDED_KEYS = ("arguments", "parameters")


def drop_padding(value: Any, feature: Any = None, is_padded: bool = False) -> Any:
    """Return a table's row without the nulls inside the `arguments` or `parameters` of anything with a name.

    Args:
        feature: the value's type, as in features.py.
    """
    if isinstance(feature, list):  # an older spelling of a list
        feature = {"feature": feature[0]}
    feature = feature or {}
    if feature.get("_type") == "Json":
        return value
    if isinstance(value, list):
        return [drop_padding(member, feature.get("feature"), is_padded) for member in value]
    if not isinstance(value, dict):
        return value

    has_name = isinstance(value.get("name"), str)
    members = {} if "_type" in feature else feature
    return {
        key: drop_padding(member, members.get(key), is_padded or (has_name and key in _PADDED_KEYS))
        for key, member in value.items()
        if member is not None or not is_padded
    }
