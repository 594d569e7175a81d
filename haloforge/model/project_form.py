"""Decides the prompt form for a project's tasks (chat or fill-in-the-middle), and records it beside trained weights."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import get_args

from haloforge.config import RaftConfig, SftConfig
from haloforge.core.errors import BadInput
from haloforge.core.files import write_text
from haloforge.core.records import ProjectForm, Task
from haloforge.judge.api.tasks import get_kind
from haloforge.model.checkpoint import StartPoint
from haloforge.model.metadata import read_model_record

RECORD_FILE = "project_form.json"


def decide_form[ConfigT: (RaftConfig, SftConfig)](
    config: ConfigT, start: StartPoint, has_project_tasks: bool
) -> ConfigT:
    """Return the config with `generation.project_form` resolved. If no task is from a project, `auto` may remain.

    Raises:
        BadInput: the setting asks for fill-in-the-middle, and the model has no tokens for it.
    """
    from haloforge.model.infill import find_infill_tokens
    from haloforge.model.rendering import load_tokenizer

    form = config.generation.project_form
    form = read_form(start) if form == "auto" else form
    if has_project_tasks and form in ("auto", "infill"):
        can_fill = find_infill_tokens(load_tokenizer(start.base_dir, config.model.trust_remote_code))
        if form == "infill" and not can_fill:
            raise BadInput(
                f"generation.project_form is infill, but {start.base_dir} has no fill-in-the-middle tokens: set it to "
                "chat, or leave it out"
            )
        form = "infill" if can_fill else "chat"
    return set_form(config, form)


def set_form[ConfigT: (RaftConfig, SftConfig)](config: ConfigT, form: ProjectForm) -> ConfigT:
    return config.with_values({"generation.project_form": form})


def apply_form(tasks: Mapping[str, Task], config: RaftConfig) -> dict[str, Task]:
    """Return the tasks, with those from a project set to the config's form. Call `decide_form` first."""
    form = config.generation.project_form
    return {id_: replace(task, asked_as=form) if get_kind(task).has_forms else task for id_, task in tasks.items()}


def read_form(start: StartPoint) -> ProjectForm:
    """Return the form that a model was trained in, or "auto" if its folder names none."""
    _, files = read_model_record(start.folders[-1])
    with suppress(OSError, ValueError, KeyError, TypeError):
        form: ProjectForm = json.loads(files.read(RECORD_FILE))["project_form"]
        if form in get_args(ProjectForm):
            return form
    return "auto"


def record_form(model: Path, form: ProjectForm) -> None:
    """Write the form into a trained model's folder, unless that has a record."""
    if not (model / RECORD_FILE).exists():
        write_text(model / RECORD_FILE, json.dumps({"project_form": form}) + "\n")
