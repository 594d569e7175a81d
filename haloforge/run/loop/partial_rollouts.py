"""Partial rollouts: long answers pause at the end of an update, and resume in a later one."""

from __future__ import annotations

from collections import defaultdict

from haloforge.core.files import RowFile, sync_paths
from haloforge.core.records import Sample
from haloforge.evaluation.rows import make_sample_row, parse_sample_row


class PartialRollouts:
    """The answers that used up the token budget of update `since` or later. They are stored in cycle_N_paused.jsonl.

    Waiting for an update's longest answers would leave the engine nearly idle. So they pause, and resume with a later
    update's samples, under that update's weights. Pausing depends only on token counts, so a resumed run pauses the
    same answers.
    """

    def __init__(self, file: RowFile, since: int) -> None:
        self._file = file
        self._by_update: dict[int, list[Sample]] = defaultdict(list)
        for row in file.read():
            if row["update"] >= since:
                self._by_update[row["update"]].append(parse_sample_row(row))

    def of_update(self, update: int) -> list[Sample]:
        return self._by_update.get(update, [])

    def list_prompts(self) -> set[str]:
        return {sample.prompt_id for samples in self._by_update.values() for sample in samples}

    def add(self, update: int, sample: Sample) -> None:
        self._by_update[update].append(sample)
        self._file.append({"update": update, **make_sample_row(sample, "")})

    def release(self, before: int) -> None:
        """Flush the file to disk, and forget the answers of update `before - 1`, which have been resumed."""
        sync_paths(self._file.path)
        self._by_update.pop(before - 1, None)

    def close(self) -> None:
        self._file.close()
