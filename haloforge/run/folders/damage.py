"""Finds the files of samples and verdicts that no longer hold what the run's statistics have recorded of them.

Readers stop at the first row that is not whole, because a crash leaves such an end, and the resumed stage replaces it.
Once a stage has ended, nothing will. A figure from the rows before the damage would then pass for that of all.
A file that is absent is not damaged: it gives no figure.
"""

from __future__ import annotations

import io
import json
from collections.abc import Iterable
from typing import NamedTuple

from haloforge.migrations.format import Files
from haloforge.run.folders.run import RunFolder, VerdictsName, list_verdicts_files
from haloforge.run.folders.statistics import Checkpoint, HeldOutFigures, Statistics, get_checkpoint


class Recorded(NamedTuple):
    """What the statistics say of a stage's files."""

    answers: int
    """How many they have at least: training samples, or greedy answers to test tasks. 0 if that is not recorded."""
    may_grow: bool = False
    """A deadline has cut the stage short, so a later command may be writing the last row."""


def list_recorded(statistics: Statistics) -> dict[VerdictsName, Recorded]:
    """Return the stages whose figures the statistics have."""
    recorded = {}
    tested: dict[Checkpoint, HeldOutFigures] = {}
    for cycle in statistics["cycles"]:
        tested[Checkpoint(cycle["cycle"])] = cycle
        if cycle.get("complete") and "samples" in cycle:
            recorded[VerdictsName(Checkpoint(cycle["cycle"]), "training")] = Recorded(cycle["samples"])

    for entry in statistics["checkpoints"]:
        for version in (entry, *entry.get("scaled", ())):
            checkpoint = get_checkpoint(version)
            tested.setdefault(checkpoint, version)  # a cycle's end has its test figures in the cycle's entry
            if "validation" in version:
                recorded[VerdictsName(checkpoint, "validation")] = Recorded(0)

    for checkpoint, figures in tested.items():
        if "eval" in figures:
            tasks = sum(test_set.get("prompts", 0) for test_set in figures["eval"].values())
            recorded[VerdictsName(checkpoint, "eval")] = Recorded(tasks, may_grow="eval_unfinished" in figures)
    return recorded


def describe_damage(files: Files, verdicts_file: str, name: VerdictsName, recorded: Recorded) -> str:
    """Say how a stage's file of verdicts, or that of their samples, is damaged; "" if neither is."""
    for file in filter(files.exists, (verdicts_file, verdicts_file.replace("verified", "samples"))):
        with io.BytesIO(files.read(file)) if file in files.changes else (files.folder / file).open("rb") as lines:
            ids, broken_line = _read_ids(lines)

        answers = sum(id_.endswith("/0") for id_ in ids) if name.is_held_out else len(ids)
        if broken_line and not recorded.may_grow:
            return f"{files.folder / file} is damaged: line {broken_line:,} is no whole row"
        if answers < recorded.answers:
            noun = "tasks" if name.is_held_out else "samples"
            return f"{files.folder / file} is damaged: it has {answers:,} of the {recorded.answers:,} {noun} measured"
    return ""


def _read_ids(lines: Iterable[bytes]) -> tuple[set[str], int | None]:
    """Return the ids of the rows before the first line that is no whole row, and that line's number."""
    ids: set[str] = set()
    for number, line in enumerate(lines, 1):
        try:
            id_ = json.loads(line)["id"]
        except (ValueError, LookupError, TypeError):
            return ids, number
        if not line.endswith(b"\n"):
            return ids, number
        ids.add(str(id_))
    return ids, None


def find_damage(run: RunFolder, only: VerdictsName | None = None) -> dict[VerdictsName, str]:
    """Describe the damage of each of a run's stages that has any, or of one stage."""
    recorded = list_recorded(run.statistics)
    found = {
        name: describe_damage(run.files, file, name, recorded[name])
        for file, name in sorted(list_verdicts_files(run.files).items())
        if name in recorded and only in (None, name)
    }
    return {name: damage for name, damage in found.items() if damage}
