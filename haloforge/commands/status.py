"""`haloforge status`: what a run is doing or has done, in words or as JSON."""

from __future__ import annotations

from dataclasses import asdict
from pathlib import Path
from typing import Annotated

import typer

from haloforge.commands.options import AsJson
from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.progress.terminal import exit_on_error, show, write_json
from haloforge.run.folders.damage import find_damage
from haloforge.run.folders.run import RunFolder
from haloforge.run.reports import report
from haloforge.run.reports.failures import FailureSet, SetName, format_failures, format_writing_command, read_failures
from haloforge.run.reports.status import find_run_folder, read_status


def show_status(
    run: Annotated[str | None, typer.Argument(help="run folder (the last one written)")] = None,
    actors: Annotated[bool, typer.Option("--actors", help="also show what each actor of a running run does")] = False,
    failure: Annotated[
        str | None, typer.Option(help="write the tasks that fail with this message, or a part of it, to --output")
    ] = None,
    among: Annotated[SetName | None, typer.Option(help="which tasks --failure writes (training)")] = None,
    output: Annotated[str | None, typer.Option(help="JSONL file for the tasks of --failure")] = None,
    as_json: AsJson = False,
) -> None:
    """Show what a run is doing or has done, read from its folder, and why tasks still fail."""
    with exit_on_error():
        status = read_status(find_run_folder(run))
        folder = RunFolder.read(status.folder)
        if (failure, among, output) != (None, None, None):
            if failure is None or not output:
                raise BadInput(
                    "to write the tasks of a group of failures, give both --failure MESSAGE and --output FILE"
                )
            _write_group(folder, among or "training", failure, paths.resolve_output(output), as_json)
            return

        if not as_json:
            show(*status.lines())

        by_actor = {}
        if actors and status.holder and "ray_address" in status.progress:
            from haloforge.actors.statuses import fetch_statuses

            by_actor = fetch_statuses(status.progress["ray_address"], status.progress["namespace"])

        damage = find_damage(folder)
        failures = read_failures(folder, damage)
        if as_json:
            description = status.describe()
            description["failures"] = [*map(asdict, failures)]
            description["warnings"] += damage.values()
            write_json(description | ({"actors": by_actor} if actors else {}))
            return
        show(*(f"{name}: {report.format_status(actor_status)}" for name, actor_status in by_actor.items()))
        if status.statistics["cycles"]:
            show(*report.format_details(status.statistics))
        _show_failures(folder, failures)
        if damage:
            show("", *damage.values())
        if status.statistics["cycles"]:
            from haloforge.jobs.ending import format_ending

            *ending, _ = format_ending(folder, status.launch, status.state)
            show("", *ending)


def _show_failures(run: RunFolder, sets: list[FailureSet]) -> None:
    if sets:
        command = format_writing_command(run.path, sets[0].name, "MESSAGE", "NAME.jsonl")
        show("", *format_failures(sets), f"write a group's tasks: {command}")


def _write_group(run: RunFolder, among: SetName, message: str, file: Path, as_json: bool) -> None:
    from haloforge.jobs.failed_tasks import write_failed_tasks

    count = write_failed_tasks(run, among, message, file)
    if as_json:
        write_json({"output": paths.format_path(file), "tasks": count})
        return
    show(f"{among} tasks written to {paths.format_path(file)}: {count}")
    if among != "training":
        show("these tasks are held out: a model that is trained on them cannot be measured by them")
