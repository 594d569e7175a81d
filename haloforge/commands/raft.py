"""`haloforge raft train`, and `python -m haloforge.raft`: the flags of a RAFT run. Without arguments, the demo."""

from __future__ import annotations

import logging
from contextlib import ExitStack
from functools import partial
from typing import Annotated, Any

import typer
import yaml

from haloforge import config as schema
from haloforge.commands.options import Debug, DryRun, Quiet, Set, SkipBad, collect_settings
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
"""The demo starts only where none of these is typed."""

app = typer.Typer(add_completion=False, pretty_exceptions_enable=False, rich_markup_mode=None)
"""`python -m haloforge.raft`."""
group = typer.Typer(no_args_is_help=True)
"""`haloforge raft`."""


Config = Annotated[str | None, typer.Option(help="YAML config file; flags override it")]
Checkpoint = Annotated[str | None, typer.Option(help="model or adapter to start from (folder or hub id)")]
Model = Annotated[str | None, typer.Option(help="folder or hub id of the base model")]
Prompts = Annotated[str | None, typer.Option("--tasks", "--prompts", help="JSONL file with one prompt per line")]
Verifier = Annotated[
    str | None, typer.Option(help=f"verifier of the answers ({DEFAULTS.verifier.type}; docs/reference/verifiers.md)")
]
Output = Annotated[str | None, typer.Option(help=f"run folder ({DEFAULTS.output_dir})")]
Samples = Annotated[int | None, typer.Option(help=f"samples per prompt ({DEFAULTS.raft.samples_per_prompt})")]
Cycles = Annotated[
    int | None,
    typer.Option(help=f"passes over the tasks (until the deadline, else {DEFAULTS.cycles_without_deadline})"),
]
Temperature = Annotated[float | None, typer.Option(help=f"sampling temperature ({DEFAULTS.generation.temperature})")]
LrDecay = Annotated[
    float | None, typer.Option(help=f"factor on the learning rate per cycle ({DEFAULTS.raft.lr_decay})")
]
LearningRate = Annotated[
    float | None, typer.Option("--learning-rate", "--lr", help=f"learning rate ({DEFAULTS.training.learning_rate:g})")
]
MaxNewTokens = Annotated[
    int | None, typer.Option(help=f"most tokens of an answer ({DEFAULTS.generation.max_new_tokens})")
]
BatchSize = Annotated[int | None, typer.Option(help=f"samples in a micro-batch ({DEFAULTS.training.batch_size})")]
Fresh = Annotated[bool, typer.Option("--fresh", help="move the old run folder aside and start a new run")]
Until = Annotated[str | None, typer.Option(metavar="HH:MM", help="be done by this time of day")]
Hours = Annotated[float | None, typer.Option(help="be done within so many hours")]


@app.command()
@group.command()
def train(
    config: Config = None,
    checkpoint: Checkpoint = None,
    model: Model = None,
    prompts: Prompts = None,
    verifier: Verifier = None,
    cycles: Cycles = None,
    output: Output = None,
    learning_rate: LearningRate = None,
    max_new_tokens: MaxNewTokens = None,
    lr_decay: LrDecay = None,
    batch_size: BatchSize = None,
    samples: Samples = None,
    temperature: Temperature = None,
    host: Annotated[str | None, typer.Option(help="verifier msvc: name of the Windows machine")] = None,
    user: Annotated[str | None, typer.Option(help="verifier msvc: user on that machine")] = None,
    ssh_key: Annotated[str | None, typer.Option(help="verifier msvc: private key file")] = None,
    set_: Set = None,
    fresh: Fresh = False,
    no_cache: Annotated[bool, typer.Option("--no-cache", help="do not read or write the verdict cache")] = False,
    allow_weak: Annotated[bool, typer.Option("--allow-weak", help="run even without the full sandbox")] = False,
    skip_bad: SkipBad = False,
    drop_untrusted: Annotated[
        bool, typer.Option("--drop-untrusted", help="with verifier.trust=split: skip prompts that it cannot verify")
    ] = False,
    dry_run: DryRun = False,
    until: Until = None,
    hours: Hours = None,
    keep_going: Annotated[bool, typer.Option("--keep-going", help="also restart if the driver or Ray dies")] = False,
    ui: Annotated[bool, typer.Option("--ui", help="serve the page of `haloforge ui` while the run lasts")] = False,
    quiet: Quiet = False,
    debug: Debug = False,
) -> None:
    """Improve a model with RAFT and a verifier. Without arguments, this runs the built-in demo."""
    typed: dict[str, Any] = {
        "sft_checkpoint": checkpoint,
        "model.name": model,
        "prompts": prompts,
        "verifier.type": verifier,
        "raft.num_cycles": cycles,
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
    with exit_on_error(debug, quiet), ExitStack() as until_end:
        settings = collect_settings(typed, set_)
        demo = not any((config, model, checkpoint, prompts, output)) and not set(settings) & DEMO_NAMES
        if demo:
            log.info("no config, model, prompts or output given: running the built-in demo")
            config = DEMO
        deadline = parse_deadline(until, hours)
        resolved = raft.resolve_config(config, settings, fresh)
        folder = paths.resolve_output(resolved.config.output_dir)
        if dry_run:
            raft.dry_run(resolved, fresh)
            return
        if ui:
            from haloforge.page.serving import serve_page

            until_end.enter_context(serve_page(folder))
        if keep_going:
            flags = {"--quiet": quiet, "--debug": debug, f"--config={config}": config}
            options = [flag for flag, is_set in flags.items() if is_set]
            options += [f"--set={key}={yaml.safe_dump(value)}" for key, value in settings.items()]
            raise SystemExit(restarts.keep_going(partial(_build_child_command, options, fresh, deadline), folder))
        raft.run_job(resolved, fresh, quiet, deadline)


def _build_child_command(options: list[str], fresh: bool, deadline: Deadline | None, begun: bool) -> list[str]:
    """Build the command of one attempt of --keep-going. It has the time left, and --fresh until a run has begun."""
    time_left = deadline.format_option() if deadline else ()
    return [*HALOFORGE, "raft", "train", *options, *time_left, *["--fresh"] * (fresh and not begun)]


def forecast(
    config: Config = None,
    checkpoint: Checkpoint = None,
    model: Model = None,
    prompts: Prompts = None,
    verifier: Verifier = None,
    output: Output = None,
    samples: Samples = None,
    max_new_tokens: MaxNewTokens = None,
    minutes: Annotated[float, typer.Option(min=0.1, help="how long to sample")] = 10.0,
    set_: Set = None,
    quiet: Quiet = False,
    debug: Debug = False,
) -> None:
    """Try a RAFT run for some minutes: what can it learn from, how long is a cycle, and what would help?

    Takes the config and --set keys of `raft train`. A run without references reuses the samples.
    """
    typed = {
        "sft_checkpoint": checkpoint,
        "model.name": model,
        "prompts": prompts,
        "verifier.type": verifier,
        "output_dir": output,
        "raft.samples_per_prompt": samples,
        "generation.max_new_tokens": max_new_tokens,
    }
    with exit_on_error(debug, quiet):
        resolved = raft.resolve_config(config, collect_settings(typed, set_))
        folder = raft.run_job(resolved, quiet=quiet, forecast_s=60 * minutes)
        log.info("to go on from here: %s", read_launch().format_raft("--output", folder.path))
