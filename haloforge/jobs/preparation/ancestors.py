"""Reads the task history of a job's starting model. Earlier releases stored none, so theirs is reconstructed."""

from __future__ import annotations

import logging
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from haloforge.config import SftConfig
from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.files import RowFile
from haloforge.core.records import Case, Task, Turn
from haloforge.data.history import HISTORY_FILE, Role, TaskHistory, convert_row
from haloforge.jobs.preparation.sft_split import count_digested_rows
from haloforge.jobs.preparation.tasks import read_tasks
from haloforge.judge.importers.conversations import read_sft_rows
from haloforge.model.checkpoint import StartPoint
from haloforge.run.folders import layouts
from haloforge.run.folders.run import TRAINING_FILES, VALIDATION_SET, RunFolder
from haloforge.run.folders.sft import SftFolder
from haloforge.run.folders.statistics import Checkpoint, get_split
from haloforge.run.folders.task_excerpts import EXCERPTS_FILE
from haloforge.trainer.sft import split_rows

log = logging.getLogger("haloforge")

_LANGUAGE_HINT = re.compile(r"\n\nWrite the answer in \S+\.\Z")
_SPEAKER = re.compile(r"(?:\A|\n\n)(system|user|assistant|tool): ")

TasksByRole = Mapping[Role, Sequence[Task]]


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
        elif layout in (layouts.RAFT, layouts.SFT):
            _add_earlier_release(history, output, layout, visited)


def _add_earlier_release(history: TaskHistory, output: Path, layout: layouts.Layout, visited: set[Path]) -> None:
    settings = RunFolder(output).read_config() or {}
    start_name = settings.get("sft_checkpoint") or settings.get("model", {}).get("name")
    with suppress(BadInput):  # a model of the hub, or one that is gone
        start = paths.find_input(_locate(str(start_name), output), "model")
        _add_model(history, start / "final_model" if (start / "final_model").is_dir() else start, visited)

    try:
        history.add_tasks(_recover_run(output) if layout is layouts.RAFT else _recover_sft(output))
    except BadInput as e:
        log.warning(
            "an earlier release wrote %s, and the tasks that it trained on are unknown, so this job may hold some of "
            "them out: %s",
            output,
            e,
        )


def _locate(name: str, output: Path) -> str:
    """Find a relative input of an earlier command, which usually ran in a folder above its output."""
    return next((str(folder / name) for folder in output.parents if (folder / name).exists()), name)


def _recover_run(output: Path) -> TasksByRole:
    run = RunFolder.read(output)
    split = get_split(run.statistics)
    validation_ids = set(split["validation"])

    tasks_by_role: dict[Role, list[Task]] = defaultdict(list)
    for task, set_name in list(_read_excerpts(run)) or list(_read_answered(run)) or _read_file(run):
        is_validation_set = set_name is not None and set_name in (VALIDATION_SET, split["validation_set"])
        if is_validation_set or (set_name is None and task.id in validation_ids):
            tasks_by_role["validation"].append(task)
        else:
            tasks_by_role["test" if set_name else "training"].append(task)
    return tasks_by_role


def _read_excerpts(run: RunFolder) -> Iterator[tuple[Task, str | None]]:
    """Yield each task with the name of its held-out set."""
    for row in RowFile(run.path / EXCERPTS_FILE).read():
        parts = dict(row["parts"])
        _, *pieces = _SPEAKER.split(parts.get("Before the prompt", ""))
        task = Task(
            row["id"],
            _LANGUAGE_HINT.sub("", row["prompt"]),
            cases=tuple(Case(*case) for case in row["cases"]),
            tests=parts.get("Tests", ""),
            before=tuple(Turn(role, text) for role, text in zip(pieces[::2], pieces[1::2], strict=True)),
        )
        yield task, row["held_out"]


def _read_answered(run: RunFolder) -> Iterator[tuple[Task, str | None]]:
    """Like `_read_excerpts`, for the first releases, which stored a task only beside its answers."""

    def read(samples: RowFile) -> list[Task]:
        prompts = {row["prompt_id"]: row["prompt"] for row in samples.read()}
        return [Task(id_, _LANGUAGE_HINT.sub("", text)) for id_, text in prompts.items()]

    held_out_samples, _ = run.evaluation_rows(Checkpoint(0))
    for task in read(held_out_samples):
        yield task, VALIDATION_SET  # those releases selected by their held-out tasks
    for entry in run.statistics["cycles"]:
        for task in read(run.rows(entry["cycle"], TRAINING_FILES.samples)):
            yield task, None


def _read_file(run: RunFolder) -> list[tuple[Task, str | None]]:
    """Like `_read_excerpts`, for a folder that was cleaned up. Tasks added to the file since count as trained."""
    settings = run.read_config() or {}
    name = _locate(str(settings.get("prompts")), run.path)
    test_ids = set(get_split(run.statistics)["test"])
    tasks = read_tasks(name, untested=True, keep_unread=True)
    return [(task, "test" if id_ in test_ids else None) for id_, task in tasks.items()]


def _recover_sft(output: Path) -> TasksByRole:
    """Read the training's file again. If rows were only appended, its digest tells which ones it had."""
    folder = SftFolder(output)
    folder.load()
    settings = folder.read_config() or {}
    config = SftConfig.model_validate({key: settings[key] for key in ("data", "generation", "seed") if key in settings})

    file = paths.find_input(_locate(str(config.data.train_file), output), "training data")
    rows = [row.convert(config.generation.project_form) for row in read_sft_rows(file, config.data.train_on)]
    count = count_digested_rows(rows, folder.statistics["run"].get("identity", {}).get("data_digest"))
    if count is None:
        log.warning(
            "an earlier release wrote %s, and did not store which rows it held out: all that %s has now count as "
            "trained on",
            output,
            file,
        )
        return {"training": [convert_row(row) for row in rows]}

    training, validation = split_rows(rows[:count], config.data.validation_split, config.seed)
    return {"training": list(map(convert_row, training)), "validation": list(map(convert_row, validation))}
