"""`haloforge sweep`: the flags of a sweep over settings or models."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from haloforge.commands.columns import Columns, parse_columns
from haloforge.commands.options import Debug, Quiet, Set, SkipBad, collect_settings, collect_sources
from haloforge.commands.raft import Config, Docs, Environment, Hours, Prompts, Tools, Until, Verifier
from haloforge.commands.verifier_config import PythonEnvironment
from haloforge.config.deadline import parse_deadline
from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.progress.terminal import exit_on_error


def sweep(
    try_: Annotated[
        list[str] | None,
        typer.Option("--try", metavar="KEY=A,B", help="values of a setting to try; several give every combination"),
    ] = None,
    model: Annotated[list[str] | None, typer.Option(help="folder or hub id; repeat it to try several models")] = None,
    config: Config = None,
    tasks: Prompts = None,
    column: Columns = None,
    verifier: Verifier = None,
    python: PythonEnvironment = None,
    tools: Tools = None,
    environment: Environment = None,
    docs: Docs = None,
    output: Annotated[str, typer.Option(help="folder for the candidates' run folders")] = "models/sweep",
    until: Until = None,
    hours: Hours = None,
    set_: Set = None,
    skip_bad: SkipBad = False,
    quiet: Quiet = False,
    debug: Debug = False,
) -> None:
    """Train briefly with each of several settings or models, and go on with the best until the deadline.

    Validation chooses the winner, and only the winner is tested. The same command resumes.
    """
    from haloforge.sweep import job
    from haloforge.sweep.candidates import list_candidates, parse_values
    from haloforge.sweep.request import Request

    models = model or []
    flag_values: dict[str, Any] = {
        "model.name": models[0] if len(models) == 1 else None,
        "prompts": collect_sources(tasks),
        "verifier.type": verifier,
        "verifier.python": python,
        "episodes.tools": tools or None,
        "episodes.environment": environment,
        "evaluation.docs": docs or None,
        "verifier.skip_bad": skip_bad or None,
    }

    with exit_on_error(debug, quiet):
        shared = collect_settings(flag_values | {"columns": parse_columns(column) or None}, set_)
        if "output_dir" in shared:
            raise BadInput("each candidate gets a run folder of its own: name the folder for all with --output")
        candidates = list_candidates(parse_values(try_ or [], models if len(models) > 1 else []), shared)

        deadline = parse_deadline(until, hours)
        if deadline is None:
            raise BadInput("say when it must be done: --until 07:00, or --hours 8")

        by_name = {candidate.name: candidate for candidate in candidates}
        job.sweep(Request(paths.resolve_output(output), config, shared, by_name), deadline, quiet)
