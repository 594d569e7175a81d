"""Sequences that move to a temporary file when they are long, so that checking a large data set takes little memory.

A short one is a plain list. A long one unpickles an item each time that it is read, and cannot leave its process.
"""

from __future__ import annotations

import os
import pickle
import tempfile
import weakref
from array import array
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, islice
from pathlib import Path
from typing import Any

from haloforge.core.files import stop_on_write_error
from haloforge.core.progress import log_progress

MAX_HELD = 50_000
"""Up to this many items stay in memory. As rows for SFT, they take about 130 MB."""


def collect[Item](items: Iterable[Item]) -> Sequence[Item]:
    """Like `list(items)`. Raises RunStopped if the temporary file cannot be written."""
    remaining = iter(items)
    first = list(islice(remaining, MAX_HELD + 1))
    if len(first) <= MAX_HELD:
        return first

    file = _ItemFile(chain(first, remaining))
    return _Selection(file, range(len(file)))


def select[Item](items: Sequence[Item], positions: Sequence[int]) -> Sequence[Item]:
    """Like `[items[position] for position in positions]`."""
    if isinstance(items, _Selection) and len(positions) > MAX_HELD:
        return _Selection(items, array("Q", positions))
    return [items[position] for position in positions]


class _ItemFile:
    """Pickled items in a file without a name, which is gone with this object."""

    def __init__(self, items: Iterable[object]) -> None:
        self._offsets = array("Q", [0])
        folder = Path(tempfile.gettempdir())
        with stop_on_write_error(folder):
            self._file = tempfile.TemporaryFile()  # noqa: SIM115
        weakref.finalize(self, self._file.close)

        for item in items:  # outside the `with`, as an error in reading them is none of this file's
            pickled = pickle.dumps(item)
            self._offsets.append(self._offsets[-1] + len(pickled))
            with stop_on_write_error(folder):
                self._file.write(pickled)
                self._file.flush()

    def __len__(self) -> int:
        return len(self._offsets) - 1

    def __getitem__(self, position: int) -> Any:
        start, end = self._offsets[position], self._offsets[position + 1]
        return pickle.loads(os.pread(self._file.fileno(), end - start, start))


class _Selection[Item](Sequence[Item]):
    def __init__(self, source: _ItemFile | _Selection[Item], positions: Sequence[int]) -> None:
        self._source = source
        self._positions = positions

    def __len__(self) -> int:
        return len(self._positions)

    def __getitem__(self, index: Any) -> Any:
        if isinstance(index, slice):
            return select(self, range(len(self))[index])
        return self._source[self._positions[index]]

    def __iter__(self) -> Iterator[Item]:
        return (self._source[position] for position in log_progress(self._positions, "went through"))
