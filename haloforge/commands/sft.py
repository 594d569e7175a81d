"""`haloforge sft train`, and `python -m haloforge.sft`: the flags of a supervised fine-tuning."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from haloforge.commands.columns import Columns, parse_columns
from haloforge.commands.options import Base, Debug, DryRun, Quiet, Set, collect_settings, collect_sources
from haloforge.config import SftConfig
from haloforge.config.deadline import parse_deadline
from haloforge.progress.terminal import exit_on_error
from haloforge.run.folders import output as output_folder

DEFAULTS = SftConfig()
LearningRate = Annotated[
    float | None, typer.Option("--learning-rate", "--lr", help=f"learning rate ({DEFAULTS.training.learning_rate:g})")
]

app = typer.Typer(add_completion=False, pretty_exceptions_enable=False, rich_markup_mode=None)
"""`python -m haloforge.sft`."""
group = typer.Typer(no_args_is_help=True)
"""`haloforge sft`."""


@app.command()
@group.command()
def train(
    config: Annotated[str | None, typer.Option(help="YAML config file; flags override it")] = None,
    data: Annotated[
        list[str] | None, typer.Option(help="rows to train on: file, folder, pattern or hub id; repeatable")
    ] = None,
    validation_data: Annotated[
        list[str] | None,
        typer.Option(help="rows to validate with, likewise (a split `validation`, or a share of --data)"),
    ] = None,
    column: Columns = None,
    model: Annotated[str | None, typer.Option(help="model or adapter folder to start from")] = None,
    base: Base = None,
    output: Annotated[str | None, typer.Option(help=f"output folder ({DEFAULTS.output_dir})")] = None,
    epochs: Annotated[int | None, typer.Option(help=f"passes over the data ({DEFAULTS.training.epochs})")] = None,
    learning_rate: LearningRate = None,
    resume: Annotated[str | None, typer.Option(help="checkpoint to continue from (the newest complete one)")] = None,
    hours: Annotated[
        float | None, typer.Option(help="stop after this many hours with a usable model; can be resumed")
    ] = None,
    set_: Set = None,
    fresh: Annotated[bool, typer.Option("--fresh", help="move the old output folder aside and start again")] = False,
    dry_run: DryRun = False,
    quiet: Quiet = False,
    debug: Debug = False,
) -> None:
    """Fine-tune a model on prompts with answers."""
    flag_values: dict[str, Any] = {
        "data.train_file": collect_sources(data),
        "data.validation_file": collect_sources(validation_data),
        "model.name": model,
        "model.base": base,
        "output_dir": output,
        "training.epochs": epochs,
        "training.learning_rate": learning_rate,
    }
    with exit_on_error(debug, quiet):
        from haloforge.jobs import sft

        settings = collect_settings(flag_values | {"data.columns": parse_columns(column) or None}, set_)
        checkpoint = sft.find_checkpoint(resume, fresh) if resume else None
        if checkpoint is not None:
            settings.setdefault("output_dir", str(checkpoint.parent))

        resolved = output_folder.resolve_config(SftConfig, config, settings, fresh)
        deadline = parse_deadline(None, hours)
        if dry_run:
            sft.dry_run(resolved, fresh, checkpoint, deadline)
        else:
            sft.run_job(resolved, fresh, quiet, deadline, checkpoint)
