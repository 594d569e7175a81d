"""`haloforge improve`: one line in the evening, a better model in the morning."""

from __future__ import annotations

from typing import Annotated

import typer

from haloforge import config as schema
from haloforge.commands.mining import Env, Python, TestCommand
from haloforge.commands.raft import Debug, Hours, Set, Until
from haloforge.config.deadline import parse_deadline
from haloforge.hardware.packages import require_packages
from haloforge.judge import paths
from haloforge.judge.errors import BadInput
from haloforge.progress.terminal import exit_on_error, show


def improve(
    source: Annotated[str, typer.Argument(help="folder of a project with tests, or a file of tasks")] = ".",
    until: Until = None,
    hours: Hours = None,
    model: Annotated[str | None, typer.Option(help="folder or hub id (the largest that suits this machine)")] = None,
    output: Annotated[str | None, typer.Option(help="folder for everything (HALOFORGE_HOME/improved/NAME)")] = None,
    python: Python = None,
    test_command: TestCommand = None,
    env: Env = None,
    set_: Set = None,
    debug: Debug = False,
) -> None:
    """Make tasks, measure, train until the time is nearly up, measure again, and export.

    Each step is printed as you would type it. The same command resumes.
    """
    with exit_on_error(debug):
        deadline = parse_deadline(until, hours)
        if deadline is None:
            raise BadInput("say when it must be done: --until 07:00, or --hours 8")
        require_packages("ray", "torch", "vllm")
        from haloforge.improve.evening import Evening
        from haloforge.jobs.preparation.tasks import find_task_file

        path = find_task_file(source, "project or tasks").resolve()
        typed = dict(map(schema.parse_setting, set_ or [])) | ({"model.name": model} if model else {})
        folder = paths.resolve_output(output) if output else paths.home() / "improved" / path.stem
        flags = [("--python", python), ("--test-command", test_command), *(("--env", one) for one in env or ())]
        mining = [word for flag, value in flags if value for word in (flag, value)]
        if mining and not path.is_dir():
            raise BadInput(f"{mining[0]} is for the tests of a project, and {source} is a file of tasks; leave it out")
        show("", Evening(path, folder, typed, deadline, mining).improve())
