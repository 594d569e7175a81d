"""The first step of `haloforge improve`: writes tasks.jsonl, and checks that a run can split and train on it."""

from __future__ import annotations

import logging
import shutil
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

from haloforge.config import RaftConfig
from haloforge.config.deadline import Deadline
from haloforge.core.cpus import count_cpus
from haloforge.core.errors import BadInput
from haloforge.core.files import stop_on_write_error
from haloforge.core.launch import format_command
from haloforge.data.files import write_rows
from haloforge.data.grouping import write_question
from haloforge.data.mining import Options, mine_project
from haloforge.data.mining.kinds import KIND_NAMES
from haloforge.data.questions import ShownDatabase, read_questions
from haloforge.data.sets import offer_sets
from haloforge.improve import defaults
from haloforge.improve.folder import ImproveFolder, count_rows
from haloforge.improve.job import Job
from haloforge.improve.writing import write_tasks
from haloforge.jobs.preparation.raft import check_run
from haloforge.jobs.preparation.split import MIN_VALIDATION, TEST_SHARE, VALIDATION_SHARE
from haloforge.judge.api.answers import languages_of
from haloforge.judge.api.importers import (
    fetch_if_on_hub,
    find_base_folder,
    has_only_data,
    is_mined,
    list_source_files,
    parse_for_grouping,
    read_all_rows,
    write_prompts,
)
from haloforge.judge.api.projects import parse_variables
from haloforge.judge.api.sql import find_snapshot, store_database
from haloforge.progress.listeners import work_with_progress
from haloforge.progress.terminal import show
from haloforge.run.loop.held_out import MIN_TASKS as UNCUT_TEST_TASKS

log = logging.getLogger("haloforge")

MINING_STEP = "make tasks"
ALL_KINDS_STEP = "add the other kinds"
MINING_SHARE = 0.15
"""Mining stops after this share of the whole time, with the tasks that it has."""
MAX_WORKERS = 8
HELD_OUT_FUNCTIONS = 40
"""Spread a project's test tasks over this many functions: the significance test counts each function once."""
MIN_TASKS = 6
"""The minimum size of both the training and the test set. Even five wins out of five are not significant."""
MAX_TEST_SHARE = 0.25
FIRST_TASKS = round(MIN_TASKS / MAX_TEST_SHARE)
"""The number of tasks that are mined before the settings are checked."""


def is_project(source: Path) -> bool:
    """Whether tasks are to be mined from the source, rather than read from it."""
    return source.is_dir() and not has_only_data(source)


def make_tasks(job: Job) -> None:
    """Write the tasks, unless something has been sampled with them.

    Raises:
        BadInput: there are too few tasks, or the run would refuse them or its settings.
    """
    folder = job.folder
    if folder.has_samples:
        return

    request = job.request
    if request.docs and request.teacher:
        source = write_tasks(job, request.docs, request.teacher)
    else:
        source = fetch_if_on_hub(request.source)
    checked = folder.tasks
    if request.database:
        write_sql_tasks(source, request.database, folder.tasks, job.config.allow_weak, job.config.columns)
        job.config = job.config.model_copy(update={"columns": {}})  # they were the spreadsheet's
    elif is_project(source):
        _mine(job, source)
    else:
        write_rows(folder.tasks, read_all_rows(source), find_base_folder(source))
        checked = source  # so that an error names the user's file

    job.change_settings(_choose_shares(job.config, read_all_rows(folder.tasks)))
    _require_enough(job.config.with_values({"prompts": str(checked)}), source)


def _choose_shares(config: RaftConfig, rows: Sequence[dict[str, Any]]) -> dict[str, Any]:
    """Return the settings that make a run hold out enough of a small number of tasks. The user's own stay."""
    tasks = len(rows)
    shares: dict[str, Any] = {"functions": HELD_OUT_FUNCTIONS} if all(map(is_mined, rows)) else {}
    if TEST_SHARE * tasks < UNCUT_TEST_TASKS:
        shares["holdout"] = min(MAX_TEST_SHARE, UNCUT_TEST_TASKS / tasks)
    if VALIDATION_SHARE * tasks < 2 * MIN_VALIDATION:  # a run does without validation if it gets too few
        shares["validation_share"] = VALIDATION_SHARE

    own = config.evaluation.model_fields_set
    return {} if "prompts" in own else {f"evaluation.{key}": value for key, value in shares.items() if key not in own}


def _require_enough(config: RaftConfig, source: Path) -> None:
    _, prepared = check_run(config)
    tested = sum(map(len, prepared.test_sets.values()))
    lacks_validation = not prepared.validation and config.evaluation.validation_share != 0
    if min(len(prepared.training), tested) < MIN_TASKS or lacks_validation:
        raise BadInput(
            f"{source} gives {len(prepared.training)} tasks to train on and {tested} unrelated ones to evaluate on; "
            f"each set needs {MIN_TASKS}, and validation some more. {offer_sets(languages_of(prepared.every_task))}"
        )


def _mine(job: Job, project: Path) -> None:
    """Mine a few tasks, check the run's settings with them, and mine the others for as long as the time allows."""
    file = job.folder.tasks
    max_tasks, prompt_tokens = defaults.choose_mining_size(job.duration_s)
    tests = job.request.tests
    options = Options(
        tests.python,
        tests.test_command,
        parse_variables(tests.env),
        prompt_tokens=prompt_tokens,
        packages=tuple(job.config.verifier.python_packages),
    )

    def make_work(limit: int, kinds: Sequence[str]) -> Callable[[], None]:
        limit = max(limit, count_rows(file))  # a lower limit would discard tasks
        return partial(_write_mined, project, file, options, limit, kinds)

    kinds = job.request.kinds or defaults.choose_kinds(job.config)
    job.steps.run("make a few tasks", make_work(FIRST_TASKS, kinds), job.add_slack())
    if count_rows(file) < FIRST_TASKS and not job.request.kinds and kinds != KIND_NAMES:
        kinds = KIND_NAMES
        job.steps.run(ALL_KINDS_STEP, make_work(FIRST_TASKS, kinds), job.add_slack())
    if count_rows(file) < FIRST_TASKS:
        return  # the project has no more

    unsplit = {"evaluation.holdout": 0.0, "evaluation.validation_share": 0.0, "raft.prompts_per_update": "auto"}
    check_run(job.config.with_values(unsplit))
    job.steps.run_until(MINING_STEP, make_work(max_tasks, kinds), Deadline.after(MINING_SHARE * job.duration_s))


def _write_mined(project: Path, file: Path, options: Options, limit: int, kinds: Sequence[str]) -> None:
    work = partial(
        mine_project, project, file, options, limit, min(MAX_WORKERS, count_cpus()), kinds=kinds, is_easy=True
    )
    show(*work_with_progress(work))


def write_sql_tasks(
    questions: Path,
    database: ShownDatabase | Path,
    output: Path,
    allow_weak: bool = False,
    columns: Mapping[str, str] | None = None,
) -> None:
    """Write text-to-SQL tasks and a database snapshot, so that the original may keep changing. Raises BadInput."""
    shown_database = ShownDatabase(database) if isinstance(database, Path) else database
    if shown_database.path.is_file():  # Spider and BIRD are folders of databases, which are not copied
        snapshot = find_snapshot(str(shown_database.path), store_database(shown_database.path)[0])
        snapshot_copy = output.with_suffix(".sqlite")
        with stop_on_write_error(snapshot_copy):
            snapshot_copy.touch(0o600)
            shutil.copyfile(snapshot, snapshot_copy)
        shown_database = replace(shown_database, path=snapshot_copy)
    write_prompts(output, read_questions(questions, shown_database, allow_weak, columns))


def warn_of_new_tasks(source: Path, folder: ImproveFolder, arguments: Sequence[str]) -> None:
    """Give the command that goes on from the folder's model, if its source has gained tasks since it was read.

    Args:
        arguments: those of the user's command.
    """
    model = folder.run / "final_model"
    copies = [folder.tasks] if folder.tasks.exists() else [folder.train, folder.validation, folder.held_out]
    changed_at = max(file.stat().st_mtime for file in list_source_files(source))
    if not model.is_dir() or changed_at <= copies[0].stat().st_mtime:
        return

    known = {question for file in filter(count_rows, copies) for question in _read_questions(file)}
    new_count = sum(question not in known for question in _read_questions(source))
    if not new_count:
        return

    outputs = (folder.path.parent / f"{folder.path.name}-{number}" for number in count(2))
    output = next(path for path in outputs if not path.exists())
    # Of an option that is given twice, the last one counts.
    command = format_command("haloforge", *arguments, "--model", model, "--output", output)
    log.warning(
        "%d tasks of %s are not in this folder's split. To go on from the trained model with them:\n  %s",
        new_count,
        source,
        command,
    )


def _read_questions(source: Path) -> list[str]:
    base_folder = find_base_folder(source)
    return [write_question(parse_for_grouping(row, base_folder)) for row in read_all_rows(source)]
