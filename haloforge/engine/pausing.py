"""Ends an answer that has used up its request's budget in a state from which another request can go on."""

from __future__ import annotations

from collections.abc import Callable, Sequence

MAX_WITHHELD_TOKENS = 8


def find_pause(token_ids: Sequence[int], stop: Sequence[str], decode: Callable[[Sequence[int]], str]) -> int:
    """Return how many tokens to keep, so that neither a character nor a stop string is divided.

    The engine looks for stop strings only in what one request generates.
    """
    beginnings = ("\ufffd", *(text[:length] for text in stop for length in range(1, len(text))))
    counts = range(len(token_ids), max(0, len(token_ids) - MAX_WITHHELD_TOKENS), -1)
    return next((count for count in counts if not decode(token_ids[:count]).endswith(beginnings)), len(token_ids))
