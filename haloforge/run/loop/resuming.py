"""Reads a run's progress from its folder, for resuming."""

from __future__ import annotations

import zipfile
from collections.abc import Mapping
from pathlib import Path

from haloforge.core.records import Answer, Task
from haloforge.evaluation.rows import parse_verdict_row
from haloforge.judge.api.verdicts import VerdictCache
from haloforge.model.checkpoint import is_whole
from haloforge.model.metadata import read_json_object
from haloforge.run.folders.run import EVALUATION_FILES, TRAINING_FILES, RolloutFiles, RunFolder
from haloforge.run.loop.protocols import UPDATE_REPORT_FILE
from haloforge.run.loop.training_tasks import parse_prompt_id
from haloforge.trainer.model_trainer import AVERAGE_FOLDER, OPTIMIZER_FILE


def is_cycle_trained(folder: RunFolder, cycle: int) -> bool:
    """Whether the cycle's final adapter is there. A cycle that kept no sample has a copy of the adapter before it."""
    if any(entry["cycle"] == cycle and entry.get("is_removed") for entry in folder.statistics["cycles"]):
        return True
    state = folder.training_state(cycle)
    return is_adapter_whole(folder.final(cycle)) and (not state.exists() or is_adapter_whole(state))


def is_adapter_whole(adapter: Path) -> bool:
    """Whether the weights, the report, and the optimizer state and weight average (if any) are fully written."""
    optimizer = adapter / OPTIMIZER_FILE
    has_report = bool(read_json_object(adapter / UPDATE_REPORT_FILE))
    has_weights = is_whole(adapter) and is_whole(find_average(adapter))
    return has_weights and has_report and (not optimizer.exists() or zipfile.is_zipfile(optimizer))


def find_average(adapter: Path) -> Path:
    """Return the weights of an update that are evaluated and can be selected: the weight average, if it has one."""
    return adapter / AVERAGE_FOLDER if (adapter / AVERAGE_FOLDER).exists() else adapter


def is_cycle_complete(folder: RunFolder, cycle: int) -> bool:
    """Whether the cycle is trained and evaluated."""
    return cycle in folder.complete_cycles and is_cycle_trained(folder, cycle)


def count_complete_cycles(folder: RunFolder) -> int:
    return max(folder.complete_cycles, default=0)


def count_trained_cycles(folder: RunFolder) -> int:
    count = 0
    while is_cycle_trained(folder, count + 1):
        count += 1
    return count


def remember_verdicts(
    folder: RunFolder, cache: VerdictCache, trained: Mapping[str, Task], held_out: Mapping[str, Task]
) -> None:
    """Put the run's stored verdicts into the cache, so that no answer is verified a second time."""

    def remember(cycle: int, files: RolloutFiles, tasks: Mapping[str, Task], id_prefix: str = "") -> None:
        for row in folder.rows(cycle, files.verdicts).read():
            task = tasks.get(parse_prompt_id(row["id"]).removeprefix(id_prefix))
            if task:
                cache.remember(Answer(row["completion"], task), parse_verdict_row(row))

    # Training verdicts stay as they were when the reward changes.
    first_trusted_cycle = max((change["cycle"] + 1 for change in folder.statistics["run"]["reward_changes"]), default=0)
    open_cycle = count_trained_cycles(folder) + 1
    for cycle in range(open_cycle + 1):
        if cycle >= first_trusted_cycle:
            remember(cycle, TRAINING_FILES, trained)
        remember(cycle, EVALUATION_FILES, held_out, id_prefix="eval/")
