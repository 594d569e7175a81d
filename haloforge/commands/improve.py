"""`haloforge improve`: from a project or a file of tasks to an exported model, by a deadline."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Annotated

import typer

from haloforge.commands.data import MaxCost, MaxTokens, Price, Url
from haloforge.commands.database import Database, NoValues, Tables, choose_database
from haloforge.commands.mining import Env, Python, TestCommand
from haloforge.commands.options import Debug, Set, collect_settings
from haloforge.commands.raft import Hours, Until
from haloforge.config.deadline import parse_deadline
from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.hardware.packages import require_packages
from haloforge.progress.terminal import exit_on_error, show

if TYPE_CHECKING:
    from haloforge.improve.request import TeacherRequest


def improve(
    source: Annotated[
        str, typer.Argument(help="folder of a project with tests, or tasks: file, folder, pattern or hub id")
    ] = ".",
    until: Until = None,
    hours: Hours = None,
    model: Annotated[str | None, typer.Option(help="folder or hub id (the largest that suits this machine)")] = None,
    output: Annotated[str | None, typer.Option(help="folder for everything (HALOFORGE_HOME/improved/NAME)")] = None,
    database: Database = None,
    tables: Tables = None,
    no_values: NoValues = False,
    kinds: Annotated[
        str | None,
        typer.Option(help="kinds of tasks to make (function,gap for a model that fills in the middle, otherwise all)"),
    ] = None,
    python: Python = None,
    test_command: TestCommand = None,
    env: Env = None,
    teacher: Annotated[str | None, typer.Option(help="a larger model, asked about tasks that are never solved")] = None,
    backend: Annotated[
        str | None, typer.Option(help="the teacher's backend, as in `data answer` (local; with --url openai)")
    ] = None,
    url: Url = None,
    price: Price = None,
    max_cost: MaxCost = None,
    max_tokens: MaxTokens = None,
    set_: Set = None,
    debug: Debug = False,
) -> None:
    """Make tasks, evaluate the base model, train with SFT and RAFT until the deadline, evaluate again, and export.

    Training on a project is experimental: it has shown no gain so far (docs/results/learning.md#a-real-project).
    The same command resumes.
    """
    with exit_on_error(debug):
        shown_database = choose_database(database, tables, no_values)
        deadline = parse_deadline(until, hours)
        if deadline is None:
            raise BadInput("say when it must be done: --until 07:00, or --hours 8")
        require_packages("ray", "torch", "vllm")
        from haloforge.data.mining.kinds import parse_kinds
        from haloforge.improve import pipeline
        from haloforge.improve.folder import ImproveFolder
        from haloforge.improve.request import ProjectTests, Request
        from haloforge.improve.tasks import is_project, warn_of_new_tasks
        from haloforge.jobs.preparation.tasks import find_task_file
        from haloforge.judge.api.importers import is_hub_name, name_source, pin_commit

        local_path = None if is_hub_name(source) else find_task_file(source, "project or tasks").resolve()
        has_project = local_path is not None and is_project(local_path)
        overrides = collect_settings({"model.name": model}, set_)
        default_folder = paths.home() / "improved" / name_source(str(local_path or source))
        folder = ImproveFolder(paths.resolve_output(output) if output else default_folder)

        for flag, value in (("--python", python), ("--test-command", test_command), ("--env", env)):
            if value and not has_project:
                raise BadInput(f"{flag} is for the tests of a project, and {source} is a file of tasks; leave it out")
        if kinds and not has_project:
            raise BadInput(f"--kinds is for a project, and {source} is a file of tasks; leave it out")
        chosen_kinds = parse_kinds(kinds) if kinds else ()
        if database and has_project:
            raise BadInput(f"--database is for a file of questions and queries, and {source} is a folder")
        if teacher and overrides.get("raft.references") is False:
            raise BadInput("a teacher's answers are trained on as references: leave out raft.references, or --teacher")
        teacher_request = _check_teacher(teacher, backend, url, price, max_cost, max_tokens)

        with folder.hold():
            request = Request(
                local_path or pin_commit(source, folder.read_request().get("source")),
                overrides,
                ProjectTests(python, test_command, env or []),
                chosen_kinds,
                shown_database,
                teacher_request,
            )
            show("", pipeline.improve(request, folder, deadline))
        if local_path and not has_project:
            warn_of_new_tasks(local_path, folder, sys.argv[1:])


def _check_teacher(
    model: str | None,
    backend: str | None,
    url: str | None,
    price: str | None,
    max_cost: float | None,
    max_tokens: int | None,
) -> TeacherRequest | None:
    """Validate the teacher's flags now rather than hours later."""
    from haloforge.data.generating.backends import TokenBudget, parse_price
    from haloforge.data.generating.teacher import find_teacher
    from haloforge.improve.request import TeacherRequest

    flags = {"--backend": backend, "--url": url, "--price": price, "--max-cost": max_cost, "--max-tokens": max_tokens}
    if model is None:
        for flag, value in flags.items():
            if value is not None:
                raise BadInput(f"{flag} is for a teacher: name one with --teacher, or leave it out")
        return None

    backend = backend or ("openai" if url else "local")
    find_teacher(backend, model, url)  # called only because it raises BadInput for invalid values
    budget = TokenBudget(price=parse_price(price), max_cost=max_cost, max_tokens=max_tokens)
    return TeacherRequest(model, backend, url, budget)
