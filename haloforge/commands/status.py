"""`haloforge status`: what a run is doing or has done, in words or as JSON."""

from __future__ import annotations

from typing import Annotated

import typer

from haloforge.commands.options import AsJson
from haloforge.progress.terminal import exit_on_error, show, write_json
from haloforge.run.folders.run import RunFolder
from haloforge.run.reports import report
from haloforge.run.reports.status import find_run_folder, read_status


def show_status(
    run: Annotated[str | None, typer.Argument(help="run folder (the last one written)")] = None,
    actors: Annotated[bool, typer.Option("--actors", help="also show what each actor of a running run does")] = False,
    as_json: AsJson = False,
) -> None:
    """Show what a run is doing or has done, read from its folder."""
    with exit_on_error():
        status = read_status(find_run_folder(run))
        if not as_json:
            show(*status.lines())

        by_actor = {}
        if actors and status.holder and "ray_address" in status.progress:
            from haloforge.actors.statuses import fetch_statuses

            by_actor = fetch_statuses(status.progress["ray_address"], status.progress["namespace"])

        if as_json:
            write_json(status.describe() | ({"actors": by_actor} if actors else {}))
            return
        show(*(f"{name}: {report.format_status(actor_status)}" for name, actor_status in by_actor.items()))
        if status.statistics["cycles"]:
            from haloforge.jobs.ending import format_ending

            *ending, _ = format_ending(RunFolder.read(status.folder), status.launch, status.state)
            show(*report.format_details(status.statistics), "", *ending)
