"""The tasks of a job, from a user's file or built in, and which of them are held out."""

from __future__ import annotations

import hashlib
import logging
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from haloforge.config import RaftConfig
from haloforge.config.blocks import Sources, format_sources, list_sources
from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text
from haloforge.core.records import Task, ToolUse, Turn
from haloforge.core.texts import read_text
from haloforge.data.grouping import write_question
from haloforge.data.history import TaskHistory
from haloforge.demo.builtin import find_builtin_demo, find_builtin_file
from haloforge.demo.folder import DemoFolder
from haloforge.evaluation.verifier_settings import build_verifier_arguments
from haloforge.jobs.preparation.initial_tasks import InitialTasks
from haloforge.jobs.preparation.leaks import refuse_leaked_answers
from haloforge.jobs.preparation.split import add_test_set, draw_split, drop_seen_tasks, find_seen_tasks
from haloforge.judge.api.importers import (
    FieldReport,
    KeepUnread,
    Untested,
    find_source,
    read_prompts,
    read_sft_rows,
    refuse_evaluation_data,
)
from haloforge.judge.api.tasks import EVALUATION_KEY, BadRows
from haloforge.judge.api.verifiers import choose_unread
from haloforge.run.folders.run import TEST_SET, VALIDATION_SET
from haloforge.run.folders.statistics import Split

log = logging.getLogger("haloforge")

SCHEMAS_KEY = "tools_digest"
"""In a stored identity if the model is shown functions."""


def digest_schemas(tool_uses: Iterable[ToolUse]) -> dict[str, str]:
    """Return what the functions that the model is shown add to a job's identity."""
    distinct = sorted({tool_use.schemas for tool_use in tool_uses} - {()})
    return {SCHEMAS_KEY: hashlib.sha256(repr(distinct).encode()).hexdigest()[:16]} if distinct else {}


def read_tasks(
    name: Sources,
    what: str = "prompts",
    untested: bool = False,
    demo: DemoFolder | None = None,
    keep_unread: KeepUnread = False,
    bad: BadRows | None = None,
    limit: int | None = None,
    hidden: Collection[str] = (),
    report: FieldReport | None = None,
    columns: Mapping[str, str] | None = None,
) -> dict[str, Task]:
    """Read the tasks of sources or `builtin:` names, by id. Raises BadInput if one is missing or unreadable.

    Args:
        what: what messages call these tasks.
        untested: accept tasks without tests among others.
        demo: the folder with the demo's tasks. None: they are written if `name` refers to them.
        keep_unread, hidden, report, columns: see `read_prompts`.
        limit: see `find_source`.
    """
    files = [find_task_file(source, what, demo, limit) for source in list_sources(name)]
    if_untested: Untested = "allow" if untested else "refuse"
    tasks = read_prompts(files, if_untested, keep_unread, bad, columns=columns, hidden=hidden, report=report)
    return {task.id: task for task in tasks}


def read_tasks_for(
    config: RaftConfig,
    name: Sources,
    what: str = "prompts",
    demo: DemoFolder | None = None,
    bad: BadRows | None = None,
    limit: int | None = None,
    hidden: Collection[str] = (),
    report: FieldReport | None = None,
) -> dict[str, Task]:
    """Read tasks as the config's verifier needs them. The other arguments are those of `read_tasks`."""
    keep_unread = choose_unread(config.verifier.type, build_verifier_arguments(config))
    return read_tasks(
        name, what, config.verifier.untested, demo, keep_unread, bad, limit, hidden, report, config.columns
    )


def find_task_file(name: str, what: str, demo: DemoFolder | None = None, limit: int | None = None) -> Path:
    """Find a user's source of rows, or a built-in file. The arguments are those of `read_tasks`."""
    if name.startswith(paths.BUILTIN_PREFIX):
        return find_builtin_file(name, what, demo)
    return find_source(name, what, limit)


class Tasks(NamedTuple):
    """The tasks that a config names."""

    demo: DemoFolder | None
    """The demo's own data, where the config names it."""
    tasks: dict[str, Task]
    """The prompts file's tasks. From `read_all_tasks` they still include the held-out ones."""
    held_out: dict[str, dict[str, Task]]


def find_demo(config: RaftConfig, stored_identity: Mapping[str, Any]) -> DemoFolder | None:
    """Return the demo's data, if the config names it. `stored_identity` is empty unless a run is resumed."""
    names = [config.start_point, *list_sources(config.prompts), *name_held_out_files(config).values()]
    return find_builtin_demo(names, stored_identity.get("start_digest"))


def read_all_tasks(
    config: RaftConfig,
    stored_identity: Mapping[str, Any],
    bad: BadRows | None = None,
    hidden: Collection[str] = (),
    report: FieldReport | None = None,
) -> Tasks:
    """Import the config's tasks and its named sets.

    Args:
        hidden: the fields of a row that the prompts do not show (`RunRecord.hidden_fields`).
    """
    assert config.prompts is not None
    demo = find_demo(config, stored_identity)
    bad = bad or make_bad_rows(config)

    def read(name: Sources, what: str) -> dict[str, Task]:
        tasks = read_tasks_for(config, name, what, demo, bad, hidden=hidden, report=report)
        return {id_: task.with_schemas(()) for id_, task in tasks.items()} if "tools" in hidden else tasks

    tasks = read(config.prompts, "prompts")
    named_sets = {
        name: read(file, f"evaluation prompts {name!r}") for name, file in name_held_out_files(config).items()
    }
    _check_distinct(named_sets)
    return Tasks(demo, tasks, named_sets)


def restore_ids(imported: Tasks, initial: InitialTasks) -> Tasks:
    """Give the tasks that a resumed run has imported again the ids that they had."""
    named_sets = {name: initial.restore_ids(members, is_held_out=True) for name, members in imported.held_out.items()}
    return Tasks(imported.demo, initial.restore_ids(imported.tasks), named_sets)


def make_bad_rows(config: RaftConfig) -> BadRows:
    """Create the handler for rows that cannot be read or verified, according to `verifier.skip_bad`."""
    return BadRows(config.verifier.skip_bad, "--skip-bad (verifier.skip_bad: true) leaves such rows out")


def name_held_out_files(config: RaftConfig) -> Mapping[str, str]:
    """Return the files of `evaluation.prompts` by the names of their sets."""
    files = config.evaluation.prompts
    return {TEST_SET: files} if isinstance(files, str) else files or {}


def _check_distinct(sets: Mapping[str, Mapping[str, Task]]) -> None:
    owner: dict[str, str] = {}
    for name, group in sets.items():
        for id_ in group:
            if id_ in owner:
                raise BadInput(
                    f"prompt id {quote_text(id_)} is in two evaluation sets, {owner[id_]!r} and {name!r}; "
                    "give each its own id"
                )
            owner[id_] = name


def choose_tasks(
    config: RaftConfig,
    all_tasks: Tasks,
    split: Split | None = None,
    history: TaskHistory | None = None,
    hidden: Collection[str] = (),
) -> tuple[Tasks, Split]:
    """Add the few-shot context, and take the held-out sets out of the prompts.

    The split's own validation tasks are still among the prompts.

    Args:
        split: the stored split. None: a new one is drawn.
        history: that of the starting model, which a new split follows.
        hidden: see `read_all_tasks`.
    """
    assert config.prompts is not None
    demo, tasks, named_sets = all_tasks
    has_few_shot = config.generation.few_shot or any(task.few_shot for task in tasks.values())
    if has_few_shot:
        file = config.generation.few_shot
        few_shot = read_few_shot(find_task_file(file, "few-shot context"), hidden) if file else ()
        tasks = add_few_shot(tasks, few_shot)
        named_sets = {name: add_few_shot(members, few_shot) for name, members in named_sets.items()}

    seen = split.get("seen", {}) if split else find_seen_tasks(history, tasks, named_sets)
    named_sets = drop_seen_tasks(named_sets, seen)
    split = split or draw_split(config, _without(tasks, named_sets), named_sets, history)
    if seen:
        split["seen"] = seen
    held_out = add_test_set(split, tasks, named_sets)
    if split["validation_set"] not in (None, *held_out) and VALIDATION_SET in held_out:
        split["validation_set"] = VALIDATION_SET  # the set that selects has got this name since the run began

    trained = _without(tasks, held_out)
    if len(trained) < len(tasks):
        log.info("%d of %d prompts are held out and not trained on", len(tasks) - len(trained), len(tasks))
    tasks = trained

    if not config.train_on_evaluation_data:
        marked = sum(bool(task.metadata.get(EVALUATION_KEY)) for task in tasks.values())
        refuse_evaluation_data(marked, len(tasks), format_sources(config.prompts), "train_on_evaluation_data")
    if not tasks:
        raise BadInput("every prompt is held out, so none is left to train on; add prompts")
    refuse_leaked_answers(tasks.values(), [task for members in held_out.values() for task in members.values()])
    return Tasks(demo, tasks, held_out), split


def _without(tasks: Mapping[str, Task], held_out: Mapping[str, Mapping[str, Task]]) -> dict[str, Task]:
    held_out_keys = {(task.text, write_question(task)) for members in held_out.values() for task in members.values()}
    return {id_: task for id_, task in tasks.items() if (task.text, write_question(task)) not in held_out_keys}


def read_few_shot(path: Path, hidden: Collection[str] = ()) -> tuple[Turn, ...]:
    """Read rows of questions and answers as earlier turns, or any other file as a text to put before the task."""
    if path.suffix in (".jsonl", ".json", ".csv", ".parquet", ".arrow") or not path.is_file():
        turns: list[Turn] = []
        for row in read_sft_rows(path, hidden=hidden):
            if row.prompt is None:
                raise BadInput(f"generation.few_shot: a row of {path} has no question; expected prompt and completion")
            if not row.calls:  # the row of the answer after it has the calls too
                turns += row.turns
        if not turns:
            raise BadInput(f"generation.few_shot: {path} has only tool calls; end each example with an answer")
        return tuple(turns)
    text = read_text(path, "few-shot context").strip()
    if not text:
        raise BadInput(f"generation.few_shot: {path} is empty")
    return (Turn("user", text),)


def add_few_shot(tasks: Mapping[str, Task], few_shot: tuple[Turn, ...]) -> dict[str, Task]:
    """Give the context to each prompt that has none of its own. Raise BadInput for a prompt with images.

    It is for sampling only: training leaves it out, so the model learns to do without it (context distillation).
    """
    with_context = {id_: task if task.few_shot else replace(task, few_shot=few_shot) for id_, task in tasks.items()}
    for id_, task in with_context.items():
        if task.few_shot and task.images:
            raise BadInput(
                f"prompt {id_} has images, which do not go with few-shot context: leave out generation.few_shot"
            )
    return with_context
