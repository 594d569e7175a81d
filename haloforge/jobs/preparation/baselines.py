"""Prepares the prompts that a run on a library or a language sets beside its trained model (run/loop/baselines.py)."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from haloforge.config import RaftConfig
from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.records import Task
from haloforge.data.docs import Section, read_docs
from haloforge.data.retrieval import (
    add_nearest_docs,
    add_nearest_examples,
    drop_near_duplicates,
    select_examples,
    write_answer,
    write_reference,
)
from haloforge.data.solutions import find_twins
from haloforge.jobs.preparation.prepared_run import PreparedRun
from haloforge.judge.api.tasks import get_form
from haloforge.model.metadata import read_context_length
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import BaselineName
from haloforge.run.folders.task_store import Source
from haloforge.run.loop.baselines import Baselines, read_stored_sections

log = logging.getLogger("haloforge")


def prepare_baselines(
    config: RaftConfig, prepared: PreparedRun, sources: Mapping[str, Source], resumed: RunFolder | None
) -> Baselines | None:
    """Return None if the run is on no library, has no test tasks, or is a control. Raises BadInput."""
    test_tasks = {id_: task for members in prepared.test_sets.values() for id_, task in members.items()}
    if resumed:
        is_on_library = "baselines" in resumed.statistics["run"]
    else:
        is_on_library = any(_asks_for_library(task, config) for task in prepared.every_task)
    if not (is_on_library or config.evaluation.docs) or not test_tasks or prepared.control_of:
        return None

    sections = _find_sections(config, prepared.every_task, sources, resumed)
    lengths = _PromptLengths(config, prepared.start.base_dir)
    solved = _list_solved(prepared)
    examples = drop_near_duplicates(select_examples(solved, test_tasks.values()), test_tasks.values())

    prompts: dict[BaselineName, dict[str, Task]] = {}
    if examples:
        own_references = {id_ for id_, task in prepared.training.items() if task.reference}
        prompts["examples"] = add_nearest_examples(
            test_tasks,
            examples,
            lambda example: write_reference(example) if example.id in own_references else write_answer(example),
            lengths.fits,
        )
    if sections:
        prompts["docs"] = add_nearest_docs(test_tasks, sections, config.generation.system_prompt, lengths.fits)

    longest = max((lengths.count(task) for asked in prompts.values() for task in asked.values()), default=0)
    return Baselines(prompts, find_twins(test_tasks, solved), sections, longest)


def read_named_docs(names: Iterable[str]) -> list[Section]:
    """Read the docs that an option or a setting names. Raises BadInput."""
    return read_docs([paths.find_input(name, "docs") for name in names])


def _asks_for_library(task: Task, config: RaftConfig) -> bool:
    is_in_own_language = (task.language or "").strip().lower() in config.languages
    return is_in_own_language or bool(task.metadata.get("library") or config.verifier.python)


def _list_solved(prepared: PreparedRun) -> list[Task]:
    """List the training tasks with their references, or else with a teacher's answers."""
    answers = prepared.references.texts if prepared.references else {}
    tasks = (replace(task, reference=task.reference or answers.get(id_)) for id_, task in prepared.training.items())
    return [task for task in tasks if task.reference]


def _find_sections(
    config: RaftConfig, tasks: Sequence[Task], sources: Mapping[str, Source], resumed: RunFolder | None
) -> list[Section]:
    """Return the docs that the user names, or else those that the run has stored, or else those that its rows name."""
    stored = read_stored_sections(resumed) if resumed else []
    if named := config.evaluation.docs:
        try:
            return read_named_docs([named] if isinstance(named, str) else named)
        except BadInput as e:
            if not stored:
                raise
            log.warning("the docs that the run has stored are used: %s", e)
    if stored:
        return stored

    # Rows may have been copied without their docs, which is no reason to refuse the run.
    folders = [Path(source.folder) for source in sources.values() if source.folder]
    found = []
    for name in dict.fromkeys(name for task in tasks for name in _list_docs(task)):
        path = next((folder / name for folder in folders if (folder / name).exists()), None)
        if path:
            found.append(path)
        else:
            log.warning("the rows name the docs %s, which are not beside the tasks; name them with --docs", name)
    try:
        return read_docs(found) if found else []
    except BadInput as e:
        log.warning("the docs that the rows name are not used: %s", e)
        return []


def _list_docs(task: Task) -> list[str]:
    """A row's other fields are its task's metadata, so its own `metadata` is one of them."""
    nested = task.metadata.get("metadata")
    named = task.metadata.get("docs") or (nested.get("docs") if isinstance(nested, dict) else None)
    names = named if isinstance(named, list) else [named]
    return [name for name in names if name and isinstance(name, str) and len(name) < 256 and "\n" not in name]


class _PromptLengths:
    """Counts the tokens of prompts, and knows how many the context leaves for one."""

    def __init__(self, config: RaftConfig, base_dir: str) -> None:
        from haloforge.model.rendering import load_tokenizer

        self._tokenizer = load_tokenizer(base_dir, config.model.trust_remote_code, config.model.template)
        self._generation = config.generation
        self._context = config.generation.max_model_len or read_context_length(base_dir)

    def count(self, task: Task) -> int:
        from haloforge.model.rendering import render_task

        return len(render_task(self._tokenizer, task, self._generation.system_prompt, get_form(task)))

    def fits(self, task: Task) -> bool:
        return not self._context or self.count(task) + self._generation.max_new_tokens < self._context
