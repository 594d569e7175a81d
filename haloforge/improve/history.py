"""Carries the task history from one `haloforge improve` to the next, which splits and tests outside of its run."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from itertools import count
from pathlib import Path

from haloforge.core.launch import format_command
from haloforge.core.records import Task
from haloforge.data.files import SPLIT_COMMAND, parse_for_grouping, read_all_rows, write_selections
from haloforge.data.grouping import group_tasks, write_question
from haloforge.data.history import Role, TaskHistory, copy_history
from haloforge.data.lineage import inherit_roles
from haloforge.improve.folder import ImproveFolder, count_rows
from haloforge.judge.importers.sources.files import Row, read_rows
from haloforge.judge.importers.sources.sources import find_base_folder, list_source_files
from haloforge.run.folders.run import RunFolder

log = logging.getLogger("haloforge")


def follow_history(folder: ImproveFolder, history: TaskHistory) -> None:
    """Move the split's rows to the files of the roles that they have in the starting model's history."""
    files: dict[Role, Path] = {"training": folder.train, "validation": folder.validation, "test": folder.held_out}
    placed = [(role, row) for role, file in files.items() for row in _read(file)]
    tasks = [parse_for_grouping(row, folder.path) for _, row in placed]
    inherited_roles = inherit_roles(history, tasks, group_tasks(tasks))

    selections: dict[Path, list[Row]] = {file: [] for file in files.values()}
    for (drawn_role, row), inherited in zip(placed, inherited_roles, strict=True):
        if inherited != "unused":
            selections[files[inherited or drawn_role]].append(row)
    write_selections(selections, SPLIT_COMMAND, [folder.settings])
    sizes = ", ".join(f"{file.name} {len(rows)}" for file, rows in selections.items())
    log.info("the tasks that the starting model knows keep their roles: %s", sizes)


def record_test_tasks(folder: ImproveFolder) -> None:
    """Add the held-out tasks to the history of the run, which has never seen them."""
    history = TaskHistory.read(folder.run)
    if not history:
        return

    history.add_tasks({"test": _read_tasks(folder.held_out)})
    history.write(folder.run)
    run = RunFolder.read(folder.run)
    if run.best.cycle and run.locate(run.best).is_dir():
        copy_history(folder.run, run.locate(run.best))


def warn_of_new_tasks(source: Path, folder: ImproveFolder, arguments: Sequence[str]) -> None:
    """Give the command that goes on from the folder's model, if its source has gained tasks since the split.

    Args:
        arguments: those of the user's command.
    """
    model = folder.run / "final_model"
    changed_at = max(file.stat().st_mtime for file in list_source_files(source))
    if not model.is_dir() or changed_at <= folder.train.stat().st_mtime:
        return

    parts = (folder.train, folder.validation, folder.held_out)
    known = {write_question(task) for file in parts for task in _read_tasks(file)}
    base_folder = find_base_folder(source)
    tasks = (parse_for_grouping(row, base_folder) for row in read_all_rows(source))
    new_tasks = [task for task in tasks if write_question(task) not in known]
    if not new_tasks:
        return

    outputs = (folder.path.parent / f"{folder.path.name}-{number}" for number in count(2))
    output = next(path for path in outputs if not path.exists())
    # Of an option that is given twice, the last one counts.
    command = format_command("haloforge", *arguments, "--model", model, "--output", output)
    log.warning(
        "%d tasks of %s are not in this folder's split. To go on from the trained model with them:\n  %s",
        len(new_tasks),
        source,
        command,
    )


def _read(file: Path) -> list[Row]:
    return [row for _, row in read_rows(file, "tasks")] if count_rows(file) else []


def _read_tasks(file: Path) -> list[Task]:
    return [parse_for_grouping(row, file.parent) for row in _read(file)]
