"""Notices that the user's own reward has changed between two commands, and sets the earlier scores aside.

Scores of different rewards cannot be compared. The answers stay valid, so the run scores its held-out answers again
(`score_again` in raft.py). What it has trained on remains as a record, with the scores that it was trained by.
"""

from __future__ import annotations

import logging
import shutil
from pathlib import Path
from typing import Any

from haloforge.core.files import format_json_line, write_text
from haloforge.run.folders.layouts import EARLIER_REWARDS_FOLDER
from haloforge.run.folders.run import (
    EVALUATION_FILES,
    FORECAST_FILES,
    TRAINING_FILES,
    VALIDATION_FILES,
    RunFolder,
)
from haloforge.run.folders.statistics import Checkpoint, get_checkpoint, get_whole_figures, list_reward_changes
from haloforge.run.folders.upgrading import has_outdated_figures
from haloforge.run.loop.resuming import count_trained_cycles
from haloforge.run.loop.training_tasks import parse_prompt_id
from haloforge.run.verifier_settings import has_reward_changed

log = logging.getLogger("haloforge")

CHANGE_NOTICE = "the reward has changed since the last command, so the stored held-out answers are scored again"


def store_identity(folder: RunFolder, identity: dict[str, Any]) -> None:
    """Save the run's identity. If its reward has changed, first remove the scores that new ones would be compared with.

    The identity is saved last, so the next command repeats a removal that was interrupted.
    """
    run = folder.statistics["run"]
    if has_reward_changed(run.get("identity", {}), identity.get("reward_digest")):
        log.warning(CHANGE_NOTICE)
        _forget_figures(folder)
        run.pop("broken_by", None)  # the update that stopped the run gets other scores now

        open_cycle = count_trained_cycles(folder) + 1
        changes = list_reward_changes(folder.statistics)
        _set_verdicts_aside(folder, open_cycle, folder.path / EARLIER_REWARDS_FOLDER / str(len(changes) + 1))
        run["reward_changes"] = [*changes, {"cycle": open_cycle, "update": len(folder.read_updates([open_cycle])) + 1}]
    elif has_outdated_figures(folder, identity):
        _forget_figures(folder)  # the verdicts stay

    run["identity"] = identity
    folder.save()


def _forget_figures(folder: RunFolder) -> None:
    """Remove all held-out figures from the statistics, and note which models had been tested."""
    statistics = folder.statistics
    tested = [Checkpoint(entry["cycle"]) for entry in statistics["cycles"] if get_whole_figures(entry)]
    tested += [get_checkpoint(entry) for entry in statistics["checkpoints"] if get_whole_figures(entry)]
    statistics["run"]["to_score_again"] = [*statistics["run"].get("to_score_again", []), *tested]
    statistics["run"]["is_open"] = True

    entries: list[Any] = [*statistics["cycles"], *statistics["checkpoints"]]
    for entry in entries:
        for key in ("eval", "eval_unfinished", "validation", "unscored", "gain", "error", "intervals", "clear_loss"):
            entry.pop(key, None)
    folder.save()


def _set_verdicts_aside(folder: RunFolder, open_cycle: int, into: Path) -> None:
    """Move away the verdicts on held-out answers, and on the samples that no update has used yet."""
    into.mkdir(parents=True, exist_ok=True)
    for kind in (VALIDATION_FILES, EVALUATION_FILES, FORECAST_FILES):
        for file in list(folder.path.glob(f"cycle_*_{kind.verdicts}*.jsonl")):
            file.replace(into / file.name)

    verdicts = folder.rows(open_cycle, TRAINING_FILES.verdicts)
    if verdicts.path.exists():
        shutil.copyfile(verdicts.path, into / verdicts.path.name)
        used_prompts = {id_ for update in folder.read_updates([open_cycle]) for id_ in update["prompts"]}
        used_rows = (row for row in verdicts.read() if parse_prompt_id(row["id"]) in used_prompts)
        write_text(verdicts.path, "".join(map(format_json_line, used_rows)))
