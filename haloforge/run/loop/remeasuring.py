"""Sets aside the held-out figures of a run whose measurements depend on something that has changed.

A baseline and a checkpoint can be compared only if they were measured alike. So the run scores its held-out answers
again, or generates them again if a tool or a prompt has changed (`score_again` in raft.py). What it has trained on
remains as a record, with the scores that it was trained by.
"""

from __future__ import annotations

import logging
import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from haloforge.core.files import format_json_line, write_text
from haloforge.judge.api.provenance import Changes, Provenance, record_data_files
from haloforge.run.folders.layouts import EARLIER_REWARDS_FOLDER
from haloforge.run.folders.run import (
    BASELINE_FILES,
    EVALUATION_FILES,
    FORECAST_FILES,
    GENERAL_FILES,
    TRAINING_FILES,
    VALIDATION_FILES,
    RunFolder,
)
from haloforge.run.folders.statistics import (
    Checkpoint,
    get_checkpoint,
    get_provenance,
    get_whole_figures,
)
from haloforge.run.loop.resuming import count_trained_cycles
from haloforge.run.loop.training_tasks import parse_prompt_id

log = logging.getLogger("haloforge")


def describe_remeasuring(changes: Changes) -> str:
    action = "the stored held-out answers are scored again"
    if changes.outdates_answers:
        action = "the starting model and the kept checkpoints are measured again"
    return f"{changes.describe()} since the last command, so {action}"


@contextmanager
def keep_provenance(folder: RunFolder, current: Provenance, changes: Changes) -> Iterator[None]:
    """Set aside what the changes outdate, save the statistics, and keep the record of the block's measurements.

    The record is saved last, so the next command repeats a removal that was interrupted.
    """
    if changes:
        log.warning("%s", describe_remeasuring(changes))
        _set_aside_outdated(folder, changes)
    else:
        current = replace(current, data_files=get_provenance(folder.statistics).data_files)
    folder.statistics["run"]["provenance"] = current.to_json()
    folder.save()

    def save_data_files() -> None:
        # The statistics in memory may be in the middle of a change, so nothing else of them is saved.
        on_disk = RunFolder.read(folder.path)
        for statistics in (folder.statistics, on_disk.statistics):
            statistics["run"]["provenance"] = current.to_json()
        on_disk.save()

    with record_data_files(current.data_files, save_data_files):
        yield


def _set_aside_outdated(folder: RunFolder, changes: Changes) -> None:
    run = folder.statistics["run"]
    _forget_figures(folder)
    run.pop("broken_by", None)  # the update that stopped the run gets other scores now
    if changes.outdates_answers:
        run["to_score_again"] = []  # the loop itself tests the starting model and the selected one

    open_cycle = count_trained_cycles(folder) + 1
    earlier_changes = folder.statistics["run"]["reward_changes"]
    into = folder.path / EARLIER_REWARDS_FOLDER / str(len(earlier_changes) + 1)
    into.mkdir(parents=True, exist_ok=True)

    held_out_files = (VALIDATION_FILES, EVALUATION_FILES, FORECAST_FILES, GENERAL_FILES, *BASELINE_FILES.values())
    _move_files(folder, [kind.verdicts for kind in held_out_files], into)
    _remove_unused_rows(folder, open_cycle, TRAINING_FILES.verdicts, into)
    if changes.outdates_answers:
        _move_files(folder, [kind.samples for kind in held_out_files], into)
        _remove_unused_rows(folder, open_cycle, TRAINING_FILES.samples, into)

    next_update = len(folder.read_updates([open_cycle])) + 1
    run["reward_changes"] = [*earlier_changes, {"cycle": open_cycle, "update": next_update, "what": changes.subject}]


def _forget_figures(folder: RunFolder) -> None:
    """Remove all held-out figures from the statistics, and note which models had been tested."""
    statistics = folder.statistics
    tested = [Checkpoint(entry["cycle"]) for entry in statistics["cycles"] if get_whole_figures(entry)]
    tested += [get_checkpoint(entry) for entry in statistics["checkpoints"] if get_whole_figures(entry)]
    statistics["run"]["to_score_again"] = [*statistics["run"].get("to_score_again", []), *tested]
    statistics["run"]["is_open"] = True
    if "baselines" in statistics["run"]:
        statistics["run"]["baselines"]["scores"] = {}

    entries: list[Any] = [*statistics["cycles"], *statistics["checkpoints"]]
    for entry in entries:
        for key in ("eval", "eval_unfinished", "validation", "unscored", "gain", "error", "intervals", "clear_loss"):
            entry.pop(key, None)
        for key in ("general", "scaled", "instead_of"):
            entry.pop(key, None)
    folder.save()


def _move_files(folder: RunFolder, names: Sequence[str], into: Path) -> None:
    for name in names:
        for file in list(folder.path.glob(f"cycle_*_{name}*.jsonl")):
            file.replace(into / file.name)


def _remove_unused_rows(folder: RunFolder, open_cycle: int, name: str, into: Path) -> None:
    """Remove the open cycle's rows that no update has used yet. A copy of the whole file is kept."""
    rows = folder.rows(open_cycle, name)
    if not rows.path.exists():
        return

    copy = into / rows.path.name
    if not copy.exists():  # an interrupted command may have shortened the file already
        shutil.copyfile(rows.path, copy)
    used_prompts = {id_ for update in folder.read_updates([open_cycle]) for id_ in update["prompts"]}
    used_rows = (row for row in rows.read() if parse_prompt_id(row["id"]) in used_prompts)
    write_text(rows.path, "".join(map(format_json_line, used_rows)))
