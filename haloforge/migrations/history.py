"""Recovers the task history of an output folder. Releases up to 0.5 wrote none.

This is no step, because it may have to import the user's files again: the caller lends it the importers.
"""

from __future__ import annotations

import hashlib
import logging
import re
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from math import floor
from pathlib import Path
from typing import Literal

from haloforge import migrations
from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.records import Case, Task, Turn
from haloforge.migrations.format import Files, Record
from haloforge.migrations.runs.tasks import ALL_SETS
from haloforge.migrations.sft import count_digested_rows, read_config

log = logging.getLogger("haloforge")

_RECORDS = {"raft_statistics.json": migrations.RUN, "sft_statistics.json": migrations.SFT}
_LANGUAGE_HINT = re.compile(r"\n\nWrite the answer in \S+\.\Z")
_SPEAKER = re.compile(r"(?:\A|\n\n)(system|user|assistant|tool): ")

TasksByRole = dict[Literal["test", "validation", "training"], list[Task]]


@dataclass(frozen=True)
class Importers:
    tasks: Callable[[str, Record], Mapping[str, Task]]
    """Returns the tasks of a file, by id, as the run with this record `run` read them."""
    sft_rows: Callable[[Record, Record], Sequence[Record]]
    """Returns the rows for an SFT's settings and its record `run`, in the form in which an SFT stores them."""


@dataclass
class Recovered:
    start: Path | None = None
    """The model that the training began with, unless it is on the hub or gone."""
    tasks: TasksByRole = field(default_factory=dict)


def recover_history(output: Path, importers: Importers) -> Recovered:
    """Return what can be found out about the training in an output folder, and warn of what cannot."""
    recovered = Recovered()
    name = next((name for name in _RECORDS if (output / name).exists()), None)
    if name is None:
        return recovered

    statistics, files = _RECORDS[name].read(output / name)
    config = read_config(files)
    with suppress(BadInput):
        start_name = config.get("sft_checkpoint") or config.get("model", {}).get("name")
        start = paths.find_input(_locate(str(start_name), output), "model")
        recovered.start = start / "final_model" if (start / "final_model").is_dir() else start

    recover = _recover_run if _RECORDS[name] is migrations.RUN else _recover_sft
    try:
        recovered.tasks = recover(statistics["run"], config, files, importers)
    except BadInput as e:
        log.warning(
            "an earlier release wrote %s, and the tasks that it trained on are unknown, so this job may hold some of "
            "them out: %s",
            output,
            e,
        )
    return recovered


def is_start_recorded(output: Path) -> bool:
    """Whether the statistics name a starting model that was trained. That came in the same release as the history."""
    return (output / "task_history.json").exists()


def _locate(name: str, output: Path) -> str:
    """Find a relative input of an earlier command, which usually ran in a folder above its output."""
    return next((str(folder / name) for folder in output.parents if (folder / name).exists()), name)


def _recover_run(run: Record, config: Record, files: Files, importers: Importers) -> TasksByRole:
    split = run["split"]
    tasks = [(_read_excerpt(row), row["held_out"]) for row in files.read_rows("task_excerpts.jsonl")]
    if not tasks:  # the folder was cleaned up; tasks that were added to the file since count as trained on
        test_ids = set(split["test"])
        in_file = importers.tasks(_locate(str(config.get("prompts")), files.folder), run)
        tasks = [(task, "test" if id_ in test_ids else None) for id_, task in in_file.items()]

    validation_ids = set(split["validation"])
    tasks_by_role: TasksByRole = defaultdict(list)
    for task, set_name in tasks:
        is_validation_set = set_name is not None and set_name in ("validation", ALL_SETS, split["validation_set"])
        if is_validation_set or (set_name is None and task.id in validation_ids):
            tasks_by_role["validation"].append(task)
        else:
            tasks_by_role["test" if set_name else "training"].append(task)
    return tasks_by_role


def _read_excerpt(row: Record) -> Task:
    parts = dict(row["parts"])
    _, *pieces = _SPEAKER.split(parts.get("Before the prompt", ""))
    return Task(
        row["id"],
        _LANGUAGE_HINT.sub("", row["prompt"]),
        cases=tuple(Case(*case) for case in row["cases"]),
        tests=parts.get("Tests", ""),
        before=tuple(Turn(role, text) for role, text in zip(pieces[::2], pieces[1::2], strict=True)),
    )


def _recover_sft(run: Record, config: Record, files: Files, importers: Importers) -> TasksByRole:
    """Read the training's file again. If rows were only appended, its digest tells which ones it had."""
    data = config.get("data", {})
    file = _locate(str(data.get("train_file")), files.folder)
    rows = importers.sft_rows(config | {"data": data | {"train_file": file}}, run)

    count = count_digested_rows(rows, run.get("identity", {}).get("data_digest"))
    if count is None:
        log.warning(
            "an earlier release wrote %s, and did not store which rows it held out: all that %s has now count as "
            "trained on",
            files.folder,
            file,
        )
        return {"training": list(map(_convert_row, rows))}

    # The split followed from the rows and the seed.
    rows = rows[:count]
    seed = config["seed"]
    families = {_name_family(row) for row in rows}
    shuffled = sorted(families, key=lambda family: hashlib.sha256(f"{seed}\0{family}".encode()).digest())
    held_out = set(shuffled[: floor(data["validation_split"] * len(families))])
    return {
        "training": [_convert_row(row) for row in rows if _name_family(row) not in held_out],
        "validation": [_convert_row(row) for row in rows if _name_family(row) in held_out],
    }


def _name_family(row: Record) -> str:
    question = next((turn["text"] for turn in row.get("before", ()) if turn["role"] == "user"), row["prompt"])
    return str(row["completion"] if question is None else question)


def _convert_row(row: Record) -> Task:
    if row["prompt"] is None:
        return Task("", row["completion"])
    before = tuple(Turn(turn["role"], turn["text"]) for turn in row.get("before", ()))
    return Task("", row["prompt"], before=before, reference=row["completion"])
