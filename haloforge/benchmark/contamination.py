"""Finds the tasks that a model was trained on, so that a benchmark can report them separately."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput, HaloforgeError
from haloforge.core.files import RowFile
from haloforge.core.records import Task
from haloforge.data.likeness import normalise_text
from haloforge.judge.tasks.prompts import name_function
from haloforge.judge.tasks.sources import find_source
from haloforge.model.checkpoint import StartPoint
from haloforge.run.folders.output import OutputFolder
from haloforge.run.folders.run import parse_sample_row
from haloforge.trainer.sft_rows import read_sft_rows

log = logging.getLogger("haloforge")


def read_trained_texts(start: StartPoint) -> set[str]:
    """Return the normalised prompts that the model was trained on, in its own run and in its ancestors' runs."""
    texts: set[str] = set()
    pending = [Path(folder) for folder in (start.adapter_dir, start.base_dir) if folder]
    visited: set[Path] = set()
    while pending:
        folder = pending.pop().resolve().parent  # a model's folder is inside its run's folder
        if folder in visited:
            continue
        try:
            config = OutputFolder(folder).read_config()
        except BadInput:  # a config file that some other program wrote
            continue
        if config is None:
            continue
        visited.add(folder)

        texts.update(_read_raft_prompts(folder))
        texts.update(_read_sft_prompts(folder, config))

        # Continue with the model that this run started from.
        model_name = (config.get("model") or {}).get("name")
        for name in (config.get("sft_checkpoint"), model_name):
            if name and Path(name).is_dir():
                pending.append(Path(name))
    return texts


def was_trained_on(task: Task, trained: set[str]) -> bool:
    """Whether the task's prompt is in `trained`, the result of `read_trained_texts`."""
    texts = [task.text] if task.database else [task.subject, name_function(task).subject]
    return any(normalise_text(text) in trained for text in texts)


def _read_raft_prompts(run: Path) -> Iterator[str]:
    # Read the samples rather than the task file, because a cycle may use only some of the tasks.
    for file in run.glob("cycle_*[0-9]_samples.jsonl"):
        for row in RowFile(file).read():
            seen = parse_sample_row(row).seen if "seen" in row else None
            task = Task(id="", text=row["prompt"], images=seen.images if seen else ())
            yield normalise_text(task.subject)


def _read_sft_prompts(run: Path, config: dict[str, Any]) -> set[str]:
    train_file = (config.get("data") or {}).get("train_file")
    if not train_file:
        return set()

    includes_evaluation_data = bool(config.get("train_on_evaluation_data", True))
    try:
        rows = read_sft_rows(find_source(train_file, "training data"), evaluation_data=includes_evaluation_data)
        return {normalise_text(row.prompt) for row in rows if row.prompt}
    except HaloforgeError as e:
        log.warning("cannot tell which tasks %s was trained on: %s", run, e)
        return set()
