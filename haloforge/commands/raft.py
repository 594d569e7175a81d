"""`haloforge raft train`, and `python -m haloforge.raft`: the flags of a RAFT run. Without arguments, the demo."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from contextlib import ExitStack
from functools import partial
from typing import Annotated, Any

import typer
import yaml

from haloforge import config as schema
from haloforge.commands.columns import Columns, parse_columns
from haloforge.commands.options import Base, Debug, DryRun, Quiet, Set, SkipBad, collect_settings, collect_sources
from haloforge.commands.verifier_config import PythonEnvironment
from haloforge.config.deadline import Deadline, parse_deadline
from haloforge.core import paths
from haloforge.core.launch import read_launch
from haloforge.jobs import raft, restarts
from haloforge.processes.children import HALOFORGE
from haloforge.progress.terminal import exit_on_error

log = logging.getLogger("haloforge")

DEFAULTS = schema.RaftConfig()
DEMO = "demo.yaml"
DEMO_NAMES = {"model", "model.name", "sft_checkpoint", "prompts", "output_dir"}
"""The demo runs only if the user has set none of these keys."""

app = typer.Typer(add_completion=False, pretty_exceptions_enable=False, rich_markup_mode=None)
"""`python -m haloforge.raft`."""
group = typer.Typer(no_args_is_help=True)
"""`haloforge raft`."""


Config = Annotated[str | None, typer.Option(help="YAML config file; flags override it")]
Checkpoint = Annotated[str | None, typer.Option(help="model or adapter to start from (folder or hub id)")]
Model = Annotated[str | None, typer.Option(help="folder or hub id of the base model")]
Prompts = Annotated[
    list[str] | None, typer.Option("--tasks", "--prompts", help="tasks: file, folder, pattern or hub id; repeatable")
]
Verifier = Annotated[
    str | None,
    typer.Option(
        help=f"a name of `haloforge verifiers list`, or your reward function as file.py:name ({DEFAULTS.verifier.type})"
    ),
]
Tools = Annotated[
    list[str] | None,
    typer.Option(help="the model's tools: python, sql, run, your file.py, schemas.json or mcp.json; repeatable"),
]
Environment = Annotated[str | None, typer.Option(help="your environment, as for TRL: file.py:Name")]
Docs = Annotated[
    list[str] | None, typer.Option(help="docs of your library, to test them in the prompt against training; repeatable")
]
Objective = Annotated[str | None, typer.Option(help=f"raft, rloo or grpo ({DEFAULTS.raft.objective})")]
LoraRank = Annotated[int | None, typer.Option(help=f"rank of a new adapter ({DEFAULTS.lora.r})")]
Output = Annotated[str | None, typer.Option(help=f"run folder ({DEFAULTS.output_dir})")]
Samples = Annotated[int | None, typer.Option(help=f"samples per prompt ({DEFAULTS.raft.samples_per_prompt})")]
Cycles = Annotated[
    int | None,
    typer.Option(help=f"passes over the tasks (until the deadline, else {DEFAULTS.cycles_without_deadline})"),
]
Temperature = Annotated[float | None, typer.Option(help=f"sampling temperature ({DEFAULTS.generation.temperature})")]
LearningRate = Annotated[
    float | None, typer.Option("--learning-rate", "--lr", help=f"learning rate ({DEFAULTS.training.learning_rate:g})")
]
MaxNewTokens = Annotated[
    int | None, typer.Option(help=f"maximum tokens per answer ({DEFAULTS.generation.max_new_tokens})")
]
BatchSize = Annotated[int | None, typer.Option(help=f"samples in a micro-batch ({DEFAULTS.training.batch_size})")]
Fresh = Annotated[bool, typer.Option("--fresh", help="move the old run folder aside and start a new run")]
Until = Annotated[str | None, typer.Option(metavar="HH:MM", help="finish by this time of day")]
Hours = Annotated[float | None, typer.Option(help="finish within this many hours")]

LrDecay = Annotated[
    float | None, typer.Option(help=f"factor on the learning rate per cycle ({DEFAULTS.raft.lr_decay})")
]
NoCache = Annotated[bool, typer.Option("--no-cache", help="do not read or write the verdict cache")]
DropUntrusted = Annotated[
    bool,
    typer.Option("--drop-untrusted", help="with verifier.trust=split: skip prompts that it cannot verify"),
]
MsvcHost = Annotated[str | None, typer.Option(help="verifier msvc: name of the Windows machine")]
MsvcUser = Annotated[str | None, typer.Option(help="verifier msvc: user on that machine")]
MsvcKey = Annotated[str | None, typer.Option(help="verifier msvc: private key file")]


@app.command()
@group.command()
def train(
    config: Config = None,
    model: Model = None,
    checkpoint: Checkpoint = None,
    base: Base = None,
    tasks: Prompts = None,
    column: Columns = None,
    verifier: Verifier = None,
    python: PythonEnvironment = None,
    tools: Tools = None,
    environment: Environment = None,
    docs: Docs = None,
    output: Output = None,
    until: Until = None,
    hours: Hours = None,
    cycles: Cycles = None,
    objective: Objective = None,
    lora_rank: LoraRank = None,
    learning_rate: LearningRate = None,
    batch_size: BatchSize = None,
    samples: Samples = None,
    temperature: Temperature = None,
    max_new_tokens: MaxNewTokens = None,
    set_: Set = None,
    dry_run: DryRun = False,
    fresh: Fresh = False,
    keep_going: Annotated[bool, typer.Option("--keep-going", help="also restart if the driver or Ray dies")] = False,
    ui: Annotated[bool, typer.Option("--ui", help="serve the page of `haloforge ui` while the run lasts")] = False,
    skip_bad: SkipBad = False,
    allow_weak: Annotated[bool, typer.Option("--allow-weak", help="run even without the full sandbox")] = False,
    quiet: Quiet = False,
    debug: Debug = False,
    lr_decay: LrDecay = None,
    no_cache: NoCache = False,
    drop_untrusted: DropUntrusted = False,
    host: MsvcHost = None,
    user: MsvcUser = None,
    ssh_key: MsvcKey = None,
) -> None:
    """Improve a model with RAFT and a verifier. Without arguments, this runs the built-in demo."""
    # None means "not given". A switch that is off must be None too, or it would override the config file.
    flag_values: dict[str, Any] = {
        "sft_checkpoint": checkpoint,
        "model.name": model,
        "model.base": base,
        "prompts": collect_sources(tasks),
        "verifier.type": verifier,
        "verifier.python": python,
        "episodes.tools": tools or None,
        "episodes.environment": environment,
        "evaluation.docs": docs or None,
        "raft.num_cycles": cycles,
        "raft.objective": objective,
        "lora.r": lora_rank,
        "output_dir": output,
        "training.learning_rate": learning_rate,
        "generation.max_new_tokens": max_new_tokens,
        "raft.lr_decay": lr_decay,
        "training.batch_size": batch_size,
        "raft.samples_per_prompt": samples,
        "generation.temperature": temperature,
        "verifier.args.host": host,
        "verifier.args.user": user,
        "verifier.args.ssh_key": ssh_key,
        "verifier.skip_bad": skip_bad or None,
        "verifier.drop_untrusted": drop_untrusted or None,
        "allow_weak": allow_weak or None,
        "verifiers.cache": False if no_cache else None,
    }

    with exit_on_error(debug, quiet), ExitStack() as exit_stack:
        settings = collect_settings(flag_values | {"columns": parse_columns(column) or None}, set_)
        names_a_run = any((config, model, checkpoint, tasks, output)) or not DEMO_NAMES.isdisjoint(settings)
        if not names_a_run:
            log.info("no config, model, prompts or output given: running the built-in demo")
            config = DEMO

        deadline = parse_deadline(until, hours)
        resolved = raft.resolve_config(config, settings, fresh)
        folder = paths.resolve_output(resolved.config.output_dir)
        if dry_run:
            raft.dry_run(resolved, fresh, deadline)
            return

        if ui:
            from haloforge.page.serving import serve_page

            exit_stack.enter_context(serve_page(folder))

        if keep_going:
            # The driver runs in a child process, so that this one outlives it and can start it again.
            options = _format_child_options(config, settings, quiet=quiet, debug=debug)
            build_command = partial(_build_child_command, options, fresh, deadline)
            exit_code = restarts.keep_going(build_command, folder)
            raise SystemExit(exit_code)
        raft.run_job(resolved, fresh, quiet, deadline)


def _format_child_options(config: str | None, settings: Mapping[str, Any], *, quiet: bool, debug: bool) -> list[str]:
    """Return the options that all attempts of --keep-going share."""
    options = []
    if quiet:
        options.append("--quiet")
    if debug:
        options.append("--debug")
    if config:
        options.append(f"--config={config}")

    # `--set` reads its value as YAML, so each value keeps its type.
    options += [f"--set={key}={yaml.safe_dump(value)}" for key, value in settings.items()]
    return options


def _build_child_command(options: list[str], fresh: bool, deadline: Deadline | None, begun: bool) -> list[str]:
    """Build the command of one attempt of --keep-going, with the time that is left."""
    command = [*HALOFORGE, "raft", "train", *options]
    if deadline:
        command += deadline.format_option()
    # Once the run has begun, --fresh would move aside the very run that this attempt is to resume.
    if fresh and not begun:
        command.append("--fresh")
    return command


def forecast(
    config: Config = None,
    checkpoint: Checkpoint = None,
    base: Base = None,
    model: Model = None,
    prompts: Prompts = None,
    column: Columns = None,
    verifier: Verifier = None,
    python: PythonEnvironment = None,
    output: Output = None,
    samples: Samples = None,
    max_new_tokens: MaxNewTokens = None,
    minutes: Annotated[float, typer.Option(min=0.1, help="how long to sample")] = 10.0,
    set_: Set = None,
    quiet: Quiet = False,
    debug: Debug = False,
) -> None:
    """Sample for some minutes, to estimate a RAFT run's pass rates and time per cycle, and suggest changes.

    Takes the config and --set keys of `raft train`. A run without SFT epochs reuses the samples.
    """
    flag_values = {
        "sft_checkpoint": checkpoint,
        "model.name": model,
        "model.base": base,
        "prompts": collect_sources(prompts),
        "verifier.type": verifier,
        "verifier.python": python,
        "output_dir": output,
        "raft.samples_per_prompt": samples,
        "generation.max_new_tokens": max_new_tokens,
    }
    with exit_on_error(debug, quiet):
        settings = collect_settings(flag_values | {"columns": parse_columns(column) or None}, set_)
        resolved = raft.resolve_config(config, settings)
        folder = raft.run_job(resolved, quiet=quiet, forecast_s=60 * minutes)
        log.info("to go on from here: %s", read_launch().format_raft("--output", folder.path))
