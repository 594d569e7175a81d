"""Partial rollouts: long answers pause at the end of an update, and go on in a later one."""

from __future__ import annotations

from collections import defaultdict

from haloforge.core.files import RowFile, sync_paths
from haloforge.core.records import Sample
from haloforge.run.folders.run import make_sample_row, parse_sample_row


class PausedAnswers:
    """The answers that used up the token budget of update `since` or a later one, also kept in cycle_N_paused.jsonl.

    No update waits for its longest answers while the engine stands nearly empty. They pause, and go on beside a later
    update's samples, under its weights. Only counts of tokens decide that, so a resumed run pauses the same answers.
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
        """Force the answers to the disk, and forget those of the updates before this one, which have gone on."""
        sync_paths(self._file.path)
        self._by_update.pop(before - 1, None)

    def close(self) -> None:
        self._file.close()
