"""What a RAFT run keeps in its task store: its tasks as the model gets them, rows to replay, a teacher's answers."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from pydantic import TypeAdapter, ValidationError

from haloforge.config import RaftConfig
from haloforge.config.blocks import list_sources
from haloforge.core.errors import BadInput
from haloforge.core.records import Task
from haloforge.evaluation.verifier_settings import build_verifier_arguments
from haloforge.jobs.preparation.initial_tasks import InitialTasks
from haloforge.jobs.preparation.references import TeacherAnswer
from haloforge.jobs.preparation.split import add_test_set, separate_validation
from haloforge.jobs.preparation.tasks import name_held_out_files, read_all_tasks, restore_ids
from haloforge.judge.api.tasks import SftRow, get_kind, read_row, write_row
from haloforge.judge.api.verifiers import choose_unread
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.task_store import (
    STORE_FILE,
    Row,
    Source,
    digest_source,
    read_store,
    read_store_unchecked,
    write_store,
)

HELD_OUT_PART = "held out: "


@dataclass(frozen=True)
class RunInputs:
    """All that a run has imported."""

    tasks: dict[str, Task]
    """The tasks for training, and those that the split has drawn for validation."""
    held_out: dict[str, dict[str, Task]]
    replay_rows: Sequence[SftRow]
    teacher_answers: Sequence[TeacherAnswer]


def digest_sources(config: RaftConfig) -> dict[str, Source]:
    """Hash all sources that the config names, by their settings."""
    names = {
        **{f"prompts.{number}": name for number, name in enumerate(list_sources(config.prompts))},
        **{f"evaluation.prompts.{name}": file for name, file in name_held_out_files(config).items()},
        "generation.few_shot": config.generation.few_shot,
        "replay.file": config.replay.file,
        "raft.teacher_answers": config.raft.teacher_answers,
    }
    return {key: digest_source(name) for key, name in names.items() if name}


def store_inputs(folder: Path, config: RaftConfig, sources: Mapping[str, Source], inputs: RunInputs) -> None:
    groups = {"tasks": inputs.tasks} | {HELD_OUT_PART + name: members for name, members in inputs.held_out.items()}
    parts = {part: [write_row(task) for task in members.values()] for part, members in groups.items()}
    parts["replay"] = [asdict(row) for row in inputs.replay_rows]
    parts["teacher"] = [asdict(answer) for answer in inputs.teacher_answers]

    named_files = [path for members in groups.values() for task in members.values() for path in list_named_files(task)]
    write_store(folder, sources, _describe_reading(config), parts, named_files)


def read_inputs(folder: Path, config: RaftConfig, sources: Mapping[str, Source]) -> RunInputs | None:
    """Return what the run has stored. None: it must import again. Raises BadInput as `read_store` does."""
    parts = read_store(folder, sources, _describe_reading(config))
    return None if parts is None else _parse_inputs(folder, parts)


def read_stored_tasks(folder: Path) -> RunInputs | None:
    """Return what the run has stored, without a look at its sources. None: it has no store. Raises BadInput."""
    parts = read_store_unchecked(folder)
    return None if parts is None else _parse_inputs(folder, parts)


def _parse_inputs(folder: Path, parts: dict[str, list[Row]]) -> RunInputs:
    try:
        tasks = _read_tasks(parts.pop("tasks"))
        replay_rows = TypeAdapter(list[SftRow]).validate_python(parts.pop("replay"))
        teacher_answers = TypeAdapter(list[TeacherAnswer]).validate_python(parts.pop("teacher"))
        held_out = {part.removeprefix(HELD_OUT_PART): _read_tasks(rows) for part, rows in parts.items()}
    except (BadInput, ValidationError) as e:
        raise BadInput(f"{folder / STORE_FILE} is damaged: {e}. Delete it, and the run imports its tasks again") from e
    return RunInputs(tasks, held_out, replay_rows, teacher_answers)


def read_held_out(config: RaftConfig, run: RunFolder) -> tuple[dict[str, Task], dict[str, dict[str, Task]]]:
    """Return a run's validation tasks and its held-out sets, to measure its model again. Raises BadInput."""
    record = run.statistics["run"]
    if stored := read_inputs(run.path, config, digest_sources(config)):
        tasks, held_out = stored.tasks, stored.held_out
    else:
        imported = read_all_tasks(config, record["identity"], hidden=record["hidden_fields"])
        _, tasks, named_sets = restore_ids(imported, InitialTasks(run))
        held_out = add_test_set(record["split"], tasks, named_sets)
    return separate_validation(record["split"], tasks, held_out)[1], held_out


def _read_tasks(rows: Sequence[Row]) -> dict[str, Task]:
    return {task.id: task for task in map(read_row, rows)}


def _describe_reading(config: RaftConfig) -> dict[str, Any]:
    """Return what decides how rows are read, and is not in the run's identity."""
    return {
        "keep_unread": choose_unread(config.verifier.type, build_verifier_arguments(config)),
        "columns": config.columns,
    }


def list_named_files(task: Task) -> Iterator[str]:
    yield from (image.path for image in task.images)
    yield from get_kind(task).list_files(task)
