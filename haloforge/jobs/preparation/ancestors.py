"""Reads the task history of a job's starting model."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from haloforge.config import SftConfig
from haloforge.core.records import Task
from haloforge.data.history import HISTORY_FILE, TaskHistory
from haloforge.jobs.preparation.sft_rows import dump_rows, import_rows
from haloforge.jobs.preparation.tasks import read_tasks
from haloforge.judge.api.importers import FieldReport
from haloforge.migrations.history import Importers, recover_history
from haloforge.model.checkpoint import StartPoint
from haloforge.run.folders import layouts


def read_history(start: StartPoint, resumed: Path | None = None) -> TaskHistory:
    """Return the history of the starting model, which is empty if haloforge has not trained it. Raises BadInput.

    Args:
        resumed: the output folder, if the job is resumed. Once that has its own history, the job needs no other.
    """
    if resumed and (resumed / HISTORY_FILE).exists():
        return TaskHistory()

    history = TaskHistory()
    visited: set[Path] = set()
    for model in start.folders:
        _add_model(history, model, visited)
    return history


def name_trained_start(start: StartPoint, history: TaskHistory) -> dict[str, str]:
    """Return the entry of the statistics that names the starting model, unless that is a base model."""
    return {"start": str(start.folders[-1])} if history or start.adapter_dir else {}


def _add_model(history: TaskHistory, model: Path, visited: set[Path]) -> None:
    history.update(TaskHistory.read(model))

    # Only the selected checkpoint has its own copy. And `final_model` may be a link to another run's model.
    for path in (model.absolute(), model.resolve()):
        output = path.parent.resolve()
        layout = layouts.find_owner(output)
        if layout is None or output in visited or output / path.name not in layout.list_entries(output):
            continue

        visited.add(output)
        if (output / HISTORY_FILE).exists():
            history.update(TaskHistory.read(output))
            continue

        recovered = recover_history(output, Importers(_import_tasks, _import_sft_rows))
        if recovered.start:
            _add_model(history, recovered.start, visited)
        history.add_tasks(recovered.tasks)


def _import_tasks(name: str, run: dict[str, Any]) -> Mapping[str, Task]:
    return read_tasks(name, untested=True, keep_unread=True, hidden=run["hidden_fields"])


def _import_sft_rows(settings: dict[str, Any], run: dict[str, Any]) -> list[dict[str, Any]]:
    blocks = {key: settings[key] for key in ("data", "generation") if key in settings}
    config = SftConfig.model_validate(blocks | {"train_on_evaluation_data": True})
    rows, _ = import_rows(config, run.get("hidden_fields", ()), FieldReport())
    return list(dump_rows(row.convert(config.generation.project_form) for row in rows))
