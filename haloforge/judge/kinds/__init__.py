"""The table of the kinds of task. Other code looks a task's kind up here, and never asks for one by name.

Each sub-folder has a `kind.py`, whose `KINDS` are records as in record.py. Folders are discovered, so adding a kind
changes no file outside its own (docs/guides/extending.md). Sandboxes import this module on the way to their code, so
it loads the kinds only when it is asked.
"""

from __future__ import annotations

import importlib
import pkgutil
from collections.abc import Iterable, Mapping
from functools import cache
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from haloforge.core.records import Form, Task
    from haloforge.judge.kinds.record import Kind


@cache
def list_kinds() -> Mapping[str, Kind]:
    """Return the kinds by their name, which is a task's `tests_kind`."""
    folders = [module.name for module in pkgutil.iter_modules(__path__, f"{__name__}.") if module.ispkg]
    return {kind.name: kind for folder in folders for kind in importlib.import_module(f"{folder}.kind").KINDS}


def list_kind_names() -> list[str]:
    """Return the kinds that a user's row may name."""
    return sorted(name for name, kind in list_kinds().items() if not kind.is_scored)


def get_kind(task: Task) -> Kind:
    """Return the task's kind. A name that a program has made up for its own verifier gets the defaults."""
    if task.tests_kind in list_kinds():
        return list_kinds()[task.tests_kind]

    from haloforge.judge.kinds.record import Kind

    return Kind()


def group_by_kind(tasks: Iterable[Task]) -> dict[Kind, list[Task]]:
    groups: dict[Kind, list[Task]] = {}
    for task in tasks:
        groups.setdefault(get_kind(task), []).append(task)
    return groups


def get_form(task: Task) -> Form:
    """Return how the task is presented to a model."""
    return get_kind(task).form(task)


def get_subject(task: Task) -> str:
    """Return the content that identifies the task: its own question, or the digests of its images."""
    return "\n".join(image.digest for image in task.images) or get_kind(task).find_question(task)


def get_family(task: Task) -> str:
    """Return a key shared by tasks that reveal each other's answers, and so count as one; "" if there are none."""
    location = get_kind(task).locate(task)
    return "/".join((str(task.metadata.get("source")), *location)) if location else ""
