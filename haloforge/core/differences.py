"""Lists the differences between two sets of settings."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any


def list_differences(old: Mapping[str, Any], new: Mapping[str, Any], prefix: str = "") -> list[str]:
    """Return a line `key: old → new` for every leaf that differs."""
    lines: list[str] = []
    for key in sorted({*old, *new}):
        a = old.get(key)
        b = new.get(key)
        if isinstance(a, Mapping) and isinstance(b, Mapping):
            lines += list_differences(a, b, f"{prefix}{key}.")
        elif a != b:
            lines.append(f"{prefix}{key}: {a!r} → {b!r}")
    return lines
