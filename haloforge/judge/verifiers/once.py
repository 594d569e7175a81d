"""Remembers costly results that several threads ask for at the same time."""

from __future__ import annotations

import threading
from collections.abc import Callable, Hashable


class OncePerKey[Result]:
    """The first thread to ask for a key computes its result, and the others wait. An exception is not remembered."""

    def __init__(self) -> None:
        self._results: dict[Hashable, Result] = {}
        self._locks: dict[Hashable, threading.Lock] = {}

    def get(
        self, key: Hashable, compute: Callable[[], Result], keep: Callable[[Result], bool] = lambda _: True
    ) -> Result:
        """Return the key's result. One that `keep` rejects goes to its caller alone, and the next computes anew."""
        with self._locks.setdefault(key, threading.Lock()):
            if key in self._results:
                return self._results[key]
            result = compute()
            if keep(result):
                self._results[key] = result
            return result
