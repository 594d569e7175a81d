"""Reads the statistics of runs up to version 0.4.0, which stored neither a split nor a list of checkpoints.

Both follow from what such a folder has. Only a run that goes on writes them down.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Protocol, cast

from haloforge.core.files import RowFile
from haloforge.run.folders.statistics import (
    Checkpoint,
    CheckpointEntry,
    Split,
    Statistics,
    UpdateEntry,
    count_samples,
    get_best,
    get_checkpoint,
    make_split,
)
from haloforge.run.folders.task_excerpts import EXCERPTS_FILE


class Folder(Protocol):
    """What this needs of a `RunFolder`."""

    path: Path
    statistics: Statistics

    def locate(self, checkpoint: Checkpoint) -> Path: ...
    def evaluation_rows(self, checkpoint: Checkpoint) -> list[RowFile]: ...
    def validation_rows(self, checkpoint: Checkpoint) -> list[RowFile]: ...
    def read_updates(self, cycles: Iterable[int]) -> list[UpdateEntry]: ...
    def save(self) -> None: ...


def upgrade_statistics(folder: Folder) -> None:
    """Add the missing keys in memory."""
    statistics = folder.statistics
    has_validation_rows = bool(statistics["run"].get("validation"))
    statistics["checkpoints"] = []
    statistics["rollbacks"] = []

    split = _recover_split(folder)
    statistics["run"]["split"] = split
    for cycle in statistics["cycles"]:
        for entry in _recover_checkpoints(folder, cast(dict[str, Any], cycle)):
            figures = entry.get("eval") or ({} if entry["update"] else cycle.get("eval", {}))
            rate = figures.get(split["validation_set"] or "", {}).get("greedy")
            if rate is not None:
                entry["validation"] = rate

            checkpoint = get_checkpoint(entry)
            was_validated = folder.validation_rows(checkpoint)[1].path.exists() if has_validation_rows else figures
            if was_validated or (checkpoint == get_best(folder.statistics) and statistics["best_cycle"] is not None):
                statistics["checkpoints"].append(entry)

    # A start point whose measurement the deadline has ended is validated when the run goes on.
    if not any(cycle.get("complete") for cycle in statistics["cycles"]):
        statistics["checkpoints"] = []


def rename_cycle_files(folder: Folder) -> None:
    """Give the test rows of a checkpoint within a cycle their own names, before the cycle's end needs theirs."""
    for entry in folder.statistics["checkpoints"]:
        checkpoint = get_checkpoint(entry)
        if entry.pop("has_cycle_files", False):
            former_files = folder.evaluation_rows(Checkpoint(checkpoint.cycle))
            for former, file in zip(former_files, folder.evaluation_rows(checkpoint), strict=True):
                if former.path.exists():
                    former.path.replace(file.path)
            folder.save()


def _recover_split(folder: Folder) -> Split:
    """Without validation tasks, the run's first held-out set selected, and goes on doing so."""
    run = folder.statistics["run"]
    sets = _list_held_out(folder)
    validation = run.pop("validation", [])

    split = make_split()
    split["test"] = sets.get("heldout", [])
    if not validation:
        split["validation_set"] = next(iter(sets), None)
    elif run.pop("validation_is_held_out", False):
        split["validation_set"] = "validation"
    else:
        split["validation"] = validation
    return split


def _list_held_out(folder: Folder) -> dict[str, list[str]]:
    """Return the ids of the held-out tasks by set. The first releases wrote no excerpts, so there the answers tell."""
    sets: dict[str, list[str]] = {}
    for row in RowFile(folder.path / EXCERPTS_FILE).read():
        if not row["held_out"]:
            break  # the training tasks come last
        sets.setdefault(row["held_out"], []).append(row["id"])
    if sets:
        return sets

    names = next((list(entry["eval"]) for entry in folder.statistics["cycles"] if "eval" in entry), [])
    answered = {row["prompt_id"] for row in folder.evaluation_rows(Checkpoint(0))[0].read()}
    return dict.fromkeys(names, sorted(answered))


def _recover_checkpoints(folder: Folder, cycle: dict[str, Any]) -> Iterator[CheckpointEntry]:
    """Yield the measured models of one cycle whose weights are still there."""
    number = cycle["cycle"]
    within: dict[int, dict[str, Any]] = {int(at): {"eval": sets} for at, sets in cycle.get("earlier_evals", {}).items()}
    if latest := cycle.pop("eval_update", None):
        within[latest] = {"has_cycle_files": True}
        for key in cycle.keys() & {"eval", "eval_unfinished", "validation"}:
            within[latest][key] = cycle.pop(key)

    found: list[dict[str, Any]] = []
    for update, figures in sorted(within.items()):
        if folder.locate(Checkpoint(number, update)).exists():
            samples = count_samples(folder.statistics, number, folder.read_updates([number])[:update])
            found.append({"update": update, "samples": samples, **figures})
    if not number or cycle.get("trained"):
        rate = {"validation": cycle["validation"]} if "validation" in cycle else {}
        found.append({"update": None, "samples": count_samples(folder.statistics, number), "position": number, **rate})

    for entry in found:
        if cycle.get("references") == "dropped" and Checkpoint(number, entry["update"]) != get_best(folder.statistics):
            entry |= {"is_abandoned": True, "is_removed": True}
        yield cast(CheckpointEntry, {"cycle": number, **entry})
