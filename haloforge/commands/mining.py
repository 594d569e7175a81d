"""`haloforge data mine`: generate tasks from a project's source code and tests."""

from __future__ import annotations

from functools import partial
from typing import Annotated

import typer

from haloforge.commands.options import Debug
from haloforge.core import paths
from haloforge.core.cpus import count_cpus
from haloforge.core.errors import BadInput
from haloforge.core.records import PROMPT_TOKENS, REFERENCE_CPU_S
from haloforge.progress.listeners import work_with_progress
from haloforge.progress.terminal import exit_on_error, show

Python = Annotated[
    str | None, typer.Option(help="Python or environment of the project (its .venv, else the active one)")
]
TestCommand = Annotated[str | None, typer.Option(help="what runs its tests (pytest, unittest or Django's runner)")]
Env = Annotated[list[str] | None, typer.Option(metavar="NAME=VALUE", help="variable for its tests; may be repeated")]


def mine(
    folder: Annotated[str, typer.Argument(help="folder of a project with tests, or of a part of it")],
    output: Annotated[str | None, typer.Option(help="file to write (data/NAME_mined.jsonl)")] = None,
    limit: Annotated[int | None, typer.Option(min=1, help="end after N tasks, spread over files and functions")] = None,
    easy: Annotated[bool, typer.Option("--easy", help="with --limit, take mostly repairs and short FIM spans")] = False,
    kinds: Annotated[str | None, typer.Option(help="make only these kinds of tasks (function,gap,repair)")] = None,
    python: Python = None,
    test_command: TestCommand = None,
    env: Env = None,
    prompt_tokens: Annotated[int, typer.Option(min=128, help="maximum prompt length")] = PROMPT_TOKENS,
    test_seconds: Annotated[
        float, typer.Option(min=0.1, help="drop slower tests, and tasks whose tests are slower in total")
    ] = REFERENCE_CPU_S,
    packages: Annotated[str | None, typer.Option(help="only check that the environment has these: numpy,attrs")] = None,
    max_workers: Annotated[int | None, typer.Option(min=1, help="jobs at once (one per CPU, up to 8)")] = None,
    debug: Debug = False,
) -> None:
    """Mine tasks from a project: functions, fill-in-the-middle spans and bug repairs, verified by its own tests.

    The tasks are for evaluation. Training on them is experimental: it has shown no gain so far.
    The same command resumes an incomplete file.
    """
    with exit_on_error(debug):
        from haloforge.data.mining import Options, mine_project
        from haloforge.data.mining.kinds import parse_kinds
        from haloforge.judge.api.projects import parse_variables

        project_path = paths.find_input(folder, "project").resolve()
        if not project_path.is_dir():
            raise BadInput(f"{project_path} is a file; expected the folder of a project")
        output_file = paths.resolve_output(output or f"data/{project_path.name}_mined.jsonl").resolve()
        if output_file.is_dir():
            raise BadInput(f"--output {output} is a folder; expected a file, such as tasks.jsonl")

        package_names = tuple(filter(None, map(str.strip, (packages or "").split(","))))
        options = Options(python, test_command, parse_variables(env or ()), test_seconds, prompt_tokens, package_names)

        workers = max_workers or min(8, count_cpus())
        work = partial(
            mine_project, project_path, output_file, options, limit, workers, kinds=parse_kinds(kinds), is_easy=easy
        )
        show(*work_with_progress(work))
