"""The values in rows: their conversion to JSON's types, and their form in a message."""

from __future__ import annotations

import datetime
import decimal
from collections.abc import Mapping
from typing import Any

from haloforge.core.escapes import format_json, quote_text
from haloforge.core.secrecy import hide_secrets

Row = dict[str, Any]


def convert_types(value: Any) -> Any:
    """Convert a numpy, Arrow, pandas or pydantic value to JSON types. Others, such as images, are unchanged."""
    if value is None or type(value) in (str, int, float, bool, bytes):
        return value
    if isinstance(value, Mapping):
        return {key: convert_types(member) for key, member in value.items()}
    if isinstance(value, list | tuple):
        return [convert_types(member) for member in value]
    if type(value).__name__ in ("NAType", "NaTType"):
        return None
    if isinstance(value, decimal.Decimal):
        return int(value) if value.is_finite() and value == value.to_integral_value() else float(value)
    if isinstance(value, datetime.date | datetime.time):
        return value.isoformat()
    for method in ("as_py", "to_pylist", "tolist", "model_dump"):
        if hasattr(value, method):
            return convert_types(getattr(value, method)())
    if hasattr(value, "role") and hasattr(value, "content"):
        return {name: convert_types(getattr(value, name, None)) for name in ("role", "content", "tool_calls")}
    return value


def shorten(value: Any) -> str:
    """Format a value for a message: a string in quotation marks, anything else as one line of JSON, cut if long."""
    text = hide_secrets((value if isinstance(value, str) else format_json(value, default=str))[:1000])
    text = text if len(text) <= 60 else text[:57] + "..."
    return quote_text(text) if isinstance(value, str) else text
