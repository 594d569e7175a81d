"""Preset options for a test's commands. The command line refuses an option that is given twice."""

from __future__ import annotations

from collections.abc import Mapping, Sequence


def add_presets(presets: Mapping[str, object], options: Sequence[str]) -> list[str]:
    """Return the options, after the presets that they do not name."""
    named = {option.partition("=")[0] for option in options}
    return [*(f"{name}={value}" for name, value in presets.items() if name not in named), *options]
