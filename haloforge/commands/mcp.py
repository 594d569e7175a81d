"""`haloforge mcp`: serve verification and training runs as MCP tools for a coding assistant."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Annotated

import typer

from haloforge.commands.columns import Columns, parse_columns
from haloforge.core.errors import BadInput
from haloforge.hardware.packages import require_extra
from haloforge.processes import interrupts
from haloforge.progress.terminal import exit_on_error


def serve(
    folder: Annotated[str, typer.Argument(help="the assistant may name files below it only")] = ".",
    tasks: Annotated[
        list[str] | None,
        typer.Option(metavar="<file>", help="tasks whose tests the assistant cannot change (repeatable)"),
    ] = None,
    column: Columns = None,
    collect: Annotated[
        str | None, typer.Option(metavar="<file>", help="JSONL file that keeps each verified task, for training")
    ] = None,
    timeout: Annotated[float, typer.Option(min=1, help="seconds after which a call is ended")] = 50.0,
    allow_weak: Annotated[bool, typer.Option("--allow-weak", help="run even without the full sandbox")] = False,
) -> None:
    """Serve a coding assistant over standard input and output (Model Context Protocol).

    Relative paths begin in the folder, those of --tasks and --collect too.
    """
    with exit_on_error(quiet=True):
        require_extra("mcp")
        from haloforge.assistant.collecting import require_collection
        from haloforge.jobs.preparation.tasks import find_task_file
        from haloforge.judge.api.importers import read_prompts

        try:
            os.chdir(Path(folder).expanduser())
        except OSError as e:
            raise BadInput(f"cannot work in {folder}: {e.strerror}; name the folder of your project") from e

        task_files = [find_task_file(name, "--tasks") for name in tasks or ()]
        fixed_tasks = {task.id: task for task in read_prompts(task_files, "refuse", columns=parse_columns(column))}
        collection = Path(collect).expanduser().resolve() if collect else None
        if collection in [file.resolve() for file in task_files]:
            raise BadInput(
                f"--collect and --tasks are both {collect}, so the assistant would write fixed tests: name two"
            )
        if collection:
            require_collection(collection)

        # On Ctrl-C, the MCP SDK would wait for another line of input before it exits.
        interrupts.exit_on_interrupt()
        from haloforge.assistant.server import build_server

        build_server(fixed_tasks, collection, timeout, allow_weak).run()
