"""`haloforge improve`: from a project, docs or a file of tasks to an exported model, by a deadline."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from haloforge import config as schema
from haloforge.commands.data import Language, Library, MaxCost, MaxTokens, Price, Url
from haloforge.commands.database import Database, NoValues, Tables, choose_database
from haloforge.commands.mining import Env, TestCommand
from haloforge.commands.options import Debug, Set, collect_settings
from haloforge.commands.raft import Config, Hours, Until
from haloforge.config.deadline import parse_deadline
from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.hardware.packages import require_packages
from haloforge.progress.terminal import exit_on_error, show

if TYPE_CHECKING:
    from haloforge.improve.request import DocsRequest, TeacherRequest


def improve(
    source: Annotated[
        str | None,
        typer.Argument(help="folder of a project with tests (.), or tasks: file, folder, pattern or hub id"),
    ] = None,
    until: Until = None,
    hours: Hours = None,
    model: Annotated[str | None, typer.Option(help="folder or hub id (the largest that suits this machine)")] = None,
    output: Annotated[str | None, typer.Option(help="folder for everything (HALOFORGE_HOME/improved/NAME)")] = None,
    config: Config = None,
    docs: Annotated[
        list[str] | None,
        typer.Option(help="docs of a library or language; without a source, --teacher writes the tasks from them"),
    ] = None,
    library: Library = None,
    language: Language = None,
    limit: Annotated[int | None, typer.Option(min=1, help="ask for N tasks from the docs (750 or more)")] = None,
    database: Database = None,
    tables: Tables = None,
    no_values: NoValues = False,
    kinds: Annotated[
        str | None,
        typer.Option(help="kinds of tasks to make (function,gap for a model that fills in the middle, otherwise all)"),
    ] = None,
    python: Annotated[
        str | None,
        typer.Option(metavar="ENV", help="environment of a library, or of the project (its .venv, else the active)"),
    ] = None,
    test_command: TestCommand = None,
    env: Env = None,
    teacher: Annotated[
        str | None, typer.Option(help="a larger model, which writes tasks from --docs, or answers those never solved")
    ] = None,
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
        from haloforge.improve.request import DocsRequest, ProjectTests, Request
        from haloforge.improve.tasks import is_project, warn_of_new_tasks
        from haloforge.jobs.preparation.tasks import find_task_file
        from haloforge.judge.api.importers import is_hub_name, name_source, pin_commit

        # Where the tasks come from: docs, a project, or a file.
        doc_paths = [paths.find_input(name, "docs").resolve() for name in docs or ()]
        docs_request = DocsRequest(doc_paths, library, language, limit) if doc_paths and source is None else None
        local_path: Path | None
        if docs_request:
            local_path = doc_paths[0]
            source = paths.format_path(local_path)
        else:
            source = source or "."
            local_path = None if is_hub_name(source) else find_task_file(source, "project or tasks").resolve()
        has_project = not docs_request and local_path is not None and is_project(local_path)

        if has_project:
            _refuse({"--database": database}, f"is for a file of questions and queries, and {source} is a folder")
            _refuse({"--docs": docs}, f"is for a library's users, and {source} is mined for its insides")
        else:
            test_flags = {"--test-command": test_command, "--env": env}
            _refuse(test_flags, f"is for the tests of a project, and {source} is none")
            _refuse({"--kinds": kinds}, f"is for a project, and {source} is none")
        if docs_request:
            _refuse({"--database": database}, "is for a file of questions and queries")
            if not teacher:
                raise BadInput("name the model that writes tasks from the docs with --teacher, or name a file of tasks")
        else:
            writing_flags = {"--library": library, "--language": language, "--limit": limit}
            _refuse(writing_flags, "is for tasks that a teacher writes, from --docs without a source")
        chosen_kinds = parse_kinds(kinds) if kinds else ()

        flag_values = {
            "model.name": model,
            "verifier.python": paths.locate_python(python) if python and not has_project else None,
            "evaluation.docs": [*map(str, doc_paths)] or None,
        }
        overrides = _read_config(config) | collect_settings(flag_values, set_)
        if teacher and overrides.get("raft.references") is False:
            raise BadInput("a teacher's answers are trained on as references: leave out raft.references, or --teacher")
        teacher_request = _check_teacher(teacher, backend, url, price, max_cost, max_tokens)

        name = _name_subject(docs_request) if docs_request else name_source(str(local_path or source))
        folder = ImproveFolder(paths.resolve_output(output) if output else paths.home() / "improved" / name)
        with folder.hold():
            request = Request(
                local_path or pin_commit(source, folder.read_request().get("source")),
                overrides,
                ProjectTests(python if has_project else None, test_command, env or []),
                chosen_kinds,
                shown_database,
                teacher_request,
                docs_request,
            )
            show("", pipeline.improve(request, folder, deadline))
        if local_path and not (has_project or docs_request):
            warn_of_new_tasks(local_path, folder, sys.argv[1:])


def _refuse(flags: Mapping[str, object], reason: str) -> None:
    for flag, value in flags.items():
        if value:
            raise BadInput(f"{flag} {reason}; leave it out")


def _read_config(name: str | None) -> dict[str, Any]:
    return dict(schema.read_layer(schema.find_config(name)).values) if name else {}


def _name_subject(docs: DocsRequest) -> str:
    """Most docs are called README.md or docs/, so the folder that they lie in names them better."""
    return docs.library or docs.language or f"{docs.paths[0].parent.name}-{docs.paths[0].stem}"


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
