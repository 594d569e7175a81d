"""Lists the differences between two sets of settings."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from haloforge.core.escapes import quote_text


def list_differences(old: Mapping[str, Any], new: Mapping[str, Any], prefix: str = "") -> list[str]:
    """Return a line `key: old → new` for every leaf that differs."""
    lines: list[str] = []
    for key in sorted({*old, *new}):
        before = old.get(key)
        after = new.get(key)
        if isinstance(before, Mapping) and isinstance(after, Mapping):
            lines += list_differences(before, after, f"{prefix}{key}.")
        elif before != after:
            lines.append(f"{prefix}{key}: {quote_text(before)} → {quote_text(after)}")
    return lines
