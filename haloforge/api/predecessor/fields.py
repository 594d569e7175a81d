"""Ties the fields of halo-forge's config classes to haloforge's settings."""

from __future__ import annotations

from dataclasses import field, fields
from typing import Any


def setting(key: str, default: Any = None) -> Any:
    """Declare a dataclass field that stands for this key of haloforge's config."""
    return field(default=default, metadata={"key": key})


def collect_settings(config: Any) -> dict[str, Any]:
    """Return the fields that are not None, by their keys in haloforge's config."""
    values = {config_field.metadata["key"]: getattr(config, config_field.name) for config_field in fields(config)}
    return {key: value for key, value in values.items() if value is not None}
