"""Imports the user's tasks for a benchmark, once: one that is continued reads them from its samples folder."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Any

from haloforge.benchmark.forms import add_examples, add_own_answers
from haloforge.benchmark.own_answers import has_run_statistics
from haloforge.benchmark.samples_folder import SamplesFolder
from haloforge.config import RaftConfig
from haloforge.config.blocks import list_sources
from haloforge.core.errors import BadInput
from haloforge.core.records import Task
from haloforge.data.grouping import take_with_groups
from haloforge.data.questions import ShownDatabase, read_questions
from haloforge.data.retrieval import add_nearest_docs
from haloforge.evaluation.verifier_settings import build_verifier_arguments, list_verifier_languages
from haloforge.jobs.preparation.baselines import read_named_docs
from haloforge.jobs.preparation.run_store import list_named_files
from haloforge.jobs.preparation.tasks import find_task_file, make_bad_rows, read_tasks, read_tasks_for
from haloforge.judge.api.importers import is_hub_name, name_source
from haloforge.judge.api.provenance import digest_values
from haloforge.judge.api.tasks import BadRows, finish_prompt, name_function, read_row, write_row
from haloforge.judge.api.verifiers import choose_unread
from haloforge.run.folders.task_store import Row, digest_source, read_store, write_store

EXAMPLES = "few-shot examples"


@dataclass(frozen=True)
class BenchmarkTasks:
    tasks: dict[str, Task]
    groups: Mapping[str, str]
    """What `name_groups` has found for the tasks, before any few-shot examples made them look alike."""
    left_out: Mapping[str, str] = field(default_factory=dict)
    """Row that could not be read → the reason."""
    store: Callable[[Path], None] | None = None
    """Writes them into a samples folder. None if they need not be stored."""


ReadTasks = Callable[[SamplesFolder | None], BenchmarkTasks]
"""Gets the samples folder, if the benchmark is continued."""


@dataclass(frozen=True)
class TaskReader:
    """Reads the tasks that `config.prompts` names. The other fields are options of `benchmark run`."""

    config: RaftConfig
    limit: int | None = None
    few_shot: str | None = None
    group_with: str | None = None
    database: ShownDatabase | None = None
    docs: Sequence[str] = ()

    @property
    def name(self) -> str:
        return "-".join(map(name_source, list_sources(self.config.prompts)))

    def read(self, continued: SamplesFolder | None) -> BenchmarkTasks:
        """Return the tasks as the model gets them. Raises BadInput.

        Args:
            continued: the folder of earlier samples, if any. Its form of prompts holds even if the source has changed.
        """
        run = self._find_few_shot_run()
        names = [*list_sources(self.config.prompts), self.group_with, None if run else self.few_shot]
        sources = {str(number): digest_source(name) for number, name in enumerate(names) if name}
        reading = self._describe_reading([source.name for source in sources.values()])

        sections = read_named_docs(self.docs) if self.docs else []

        hidden = continued.read_hidden_fields() if continued else ()
        parts = read_store(continued.path, sources, reading) if continued else None
        is_new = parts is None
        if parts is None:
            parts = self._import(hidden, with_examples=not run)

        tasks = {task.id: task for task in map(read_row, parts["tasks"])}
        examples = list(map(read_row, parts["examples"]))
        named_files = [file for task in (*tasks.values(), *examples) for file in list_named_files(task)]
        store = partial(write_store, sources=sources, reading=reading, parts=parts, named_files=named_files)

        if run:
            tasks = add_own_answers(tasks, run, hidden)
        elif self.few_shot:
            tasks = add_examples(tasks, examples, hidden)
        if sections:
            tasks = add_nearest_docs(tasks, sections, self.config.generation.system_prompt)

        (found,) = parts["found"]
        return BenchmarkTasks(tasks, found["groups"], found["left_out"], store if is_new else None)

    def _import(self, hidden: Collection[str], with_examples: bool) -> dict[str, list[Row]]:
        config = self.config
        if config.generation.tell_language != "auto":
            hidden = {*hidden} - {"language"} if config.generation.tell_language else {*hidden, "language"}

        bad = make_bad_rows(config)
        all_tasks = self._read(list_sources(config.prompts), hidden, bad, self.limit)
        others = self._read([self.group_with], hidden, make_bad_rows(config)) if self.group_with else []
        tasks, groups = take_with_groups(all_tasks, self.limit, others)

        examples: Iterable[Task] = []
        if self.few_shot and with_examples and self.database:
            examples = self._read([self.few_shot], hidden)
        elif self.few_shot and with_examples:
            examples = read_tasks(
                self.few_shot, EXAMPLES, untested=True, hidden=hidden, columns=config.columns
            ).values()

        languages = list_verifier_languages(config)

        def write(task: Task) -> Row:
            # Asking adds the function's name anyway. Without it, the tasks' digest changes only if a prompt does.
            finished = finish_prompt(task, languages, config.generation.system_prompt, hidden)
            return write_row(task if finished == name_function(task) else finished)

        return {
            "tasks": list(map(write, tasks.values())),
            "examples": list(map(write, examples)),
            "found": [{"groups": groups, "left_out": bad.reasons}],
        }

    def _read(
        self, names: list[str], hidden: Collection[str], bad: BadRows | None = None, limit: int | None = None
    ) -> Iterable[Task]:
        config = self.config
        if not self.database:
            return read_tasks_for(config, names, bad=bad, limit=limit, hidden=hidden).values()

        files = [find_task_file(name, "questions") for name in names]
        questions = (read_questions(file, self.database, config.allow_weak, config.columns) for file in files)
        return chain.from_iterable(questions)

    def _find_few_shot_run(self) -> Path | None:
        with suppress(BadInput):  # stored examples serve if their file is gone
            path = find_task_file(self.few_shot, EXAMPLES) if self.few_shot else None
            return path if path and has_run_statistics(path) else None
        return None

    def _describe_reading(self, names: Sequence[str]) -> dict[str, Any]:
        """Return all that decides what the import makes of the sources."""
        config = self.config
        return {
            "hub_sets": digest_values(*filter(is_hub_name, names)),  # they have no bytes to compare
            "limit": self.limit,
            "database": self.database and repr(self.database),
            "columns": config.columns,
            "keep_unread": choose_unread(config.verifier.type, build_verifier_arguments(config)),
            "tell_language": config.generation.tell_language,
            "languages": list(list_verifier_languages(config)),
            "system_prompt": digest_values(config.generation.system_prompt),
            **config.verifier.model_dump(include={"untested", "skip_bad", "drop_untrusted"}),
        }
