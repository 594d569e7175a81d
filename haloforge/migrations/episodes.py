"""Up to 0.7.0, a stored episode did not say which of its calls had failed. Readers complete it in memory."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

_TEXT = r"""(?:'(?:[^'\\\n]|\\.)+|"(?:[^"\\\n]|\\.)+)"""
_FAILURE = re.compile(rf"""\{{'error': {_TEXT}(?:['"]\}}|.{{0,2}}\n\[\d+ more characters\])""")
"""How those releases worded a failure: a dict with a reason under its only key, which may have been shortened."""


def list_failed_results(episode: Mapping[str, Any]) -> list[int]:
    """Return the positions, among the results in a verdict's episode, of those that report a failure."""
    if episode.get("failed_results") is not None:
        return list(episode["failed_results"])
    results = [message["content"] for message in episode["messages"] if message["role"] == "tool"]
    return [position for position, text in enumerate(results) if _FAILURE.fullmatch(text)]
