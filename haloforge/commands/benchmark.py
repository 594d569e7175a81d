"""`haloforge benchmark`: evaluate models on your own tasks or on a public benchmark, and compare the results."""

from __future__ import annotations

import logging
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

import typer

from haloforge import config as schema
from haloforge.commands.benchmark_job import measure_and_print, print_ranking
from haloforge.commands.columns import Columns, parse_columns
from haloforge.commands.database import Database, NoValues, Tables, choose_database
from haloforge.commands.options import Base, Debug, Quiet, Set, SkipBad, collect_settings, collect_sources
from haloforge.commands.raft import Environment, Prompts, Temperature, Tools, Verifier
from haloforge.commands.verifier_config import PythonEnvironment
from haloforge.config import RaftConfig
from haloforge.config.idle import is_for_training
from haloforge.config.reading import set_nested
from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.progress.terminal import exit_on_error, show

if TYPE_CHECKING:
    from haloforge.benchmark.served import FormName, Server

app = typer.Typer(no_args_is_help=True)

Model = Annotated[str | None, typer.Option(help="model or adapter (folder or hub id), or the folder of a run")]
AnyModel = Annotated[
    list[str] | None,
    typer.Option(
        help="model or adapter (folder or hub id), a run's folder, or its name at --url; repeat to rank several"
    ),
]
Url = Annotated[str | None, typer.Option(help="address of an OpenAI-compatible server that has the model")]
AtOnce = Annotated[int | None, typer.Option(min=1, help="concurrent requests to the server (1; over https 8)")]
Form = Annotated[
    Literal["auto", "chat", "infill", "completion"] | None,
    typer.Option(help="with --url; infill: fill-in-the-middle; completion: for a base model (chat)"),
]
Request = Annotated[list[str] | None, typer.Option(help="with --url: a field of each request: reasoning_effort=low")]
Samples = Annotated[int, typer.Option(min=0, help="samples per task, plus one greedy answer")]
Limit = Annotated[int | None, typer.Option(min=1, help="use the first N tasks")]
K = Annotated[str | None, typer.Option("--k", help="k of pass@k: 1,5,10,20 (1, 5 and 10, up to --samples)")]
Output = Annotated[
    str | None, typer.Option(help="result file, or for several models a folder (results/MODEL-TASKS.json)")
]
Config = Annotated[str | None, typer.Option(help="YAML config, as for `raft train`")]
Answers = Annotated[str | None, typer.Option(help="verify these answers (a file, or `reference`), not a model's")]
Fresh = Annotated[bool, typer.Option("--fresh", help="discard stored samples and sample again")]
GroupWith = Annotated[
    str | None, typer.Option(help="more tasks of the same dataset, to tell labels from related tasks")
]

OPTIONS_OF_FULL = {
    "model.name": "--model",
    "prompts": "--tasks",
    "evaluation.prompts": "--held-out",
    "raft.num_cycles": "--cycles",
    "output_dir": "--output",
}
"""The settings that `benchmark full` takes from its own options, which have defaults."""


@app.command()
def run(
    context: typer.Context,
    model: AnyModel = None,
    base: Base = None,
    url: Url = None,
    prompts: Prompts = None,
    column: Columns = None,
    database: Database = None,
    tables: Tables = None,
    no_values: NoValues = False,
    limit: Limit = None,
    few_shot: Annotated[
        str | None,
        typer.Option(help="tasks with reference solutions, or a run folder; each prompt gets the three nearest"),
    ] = None,
    docs: Annotated[
        list[str] | None, typer.Option(help="file or folder of docs; each prompt gets the nearest sections; repeatable")
    ] = None,
    group_with: GroupWith = None,
    verifier: Verifier = None,
    python: PythonEnvironment = None,
    tools: Tools = None,
    environment: Environment = None,
    samples: Annotated[
        int | None, typer.Option(min=0, help="samples per task, plus one greedy answer (20; with --url 0)")
    ] = None,
    k: K = None,
    temperature: Temperature = None,
    output: Output = None,
    answers: Answers = None,
    at_once: AtOnce = None,
    form: Form = None,
    request: Request = None,
    skip_bad: SkipBad = False,
    config: Config = None,
    set_: Set = None,
    fresh: Fresh = False,
    quiet: Quiet = False,
    debug: Debug = False,
) -> None:
    """Evaluate a model on your own tasks."""
    with exit_on_error(debug, quiet):
        server = choose_server(url, model, answers, at_once, form, request)
        if samples is None:
            samples = 0 if server else 20

        flag_values = {
            "prompts": collect_sources(prompts),
            "columns": parse_columns(column) or None,
            "verifier.type": verifier,
            "verifier.python": python,
            "episodes.tools": tools or None,
            "episodes.environment": environment,
            "model.base": base,
            "generation.temperature": temperature,
            "verifier.skip_bad": skip_bad or None,
        }
        settings = resolve_settings(config, set_, flag_values)
        if not settings.prompts:
            raise BadInput("name the tasks with --tasks")

        from haloforge.benchmark.tasks import TaskReader
        from haloforge.jobs.preparation.runtimes import inherit_runtimes

        if not server:
            settings = inherit_runtimes(settings, model or filter(None, [settings.start_point]))
        reader = TaskReader(
            settings, limit, few_shot, group_with, choose_database(database, tables, no_values), docs or ()
        )
        measure_and_print(
            settings,
            reader.name,
            reader.read,
            models=model,
            samples=samples,
            k=k,
            output=output,
            answers=answers,
            fresh=fresh,
            quiet=quiet,
            server=server,
            command=rebuild_command(context),
        )


@app.command("eval")
def evaluate(
    context: typer.Context,
    benchmark: Annotated[str, typer.Option(help="humaneval, mbpp, livecodebench, multipl_e-rs, …")],
    model: AnyModel = None,
    base: Base = None,
    url: Url = None,
    split: Annotated[str | None, typer.Option(help="split of the set (the one for evaluation)")] = None,
    limit: Limit = None,
    input: Annotated[str | None, typer.Option(help="file or folder of the set, instead of the hub")] = None,
    python: PythonEnvironment = None,
    samples: Annotated[
        int | None, typer.Option(min=0, help="samples per task, plus one greedy answer (1; with --url 0)")
    ] = None,
    k: K = None,
    temperature: Temperature = None,
    output: Output = None,
    answers: Answers = None,
    at_once: AtOnce = None,
    form: Form = None,
    request: Request = None,
    skip_bad: SkipBad = False,
    config: Config = None,
    set_: Set = None,
    fresh: Fresh = False,
    quiet: Quiet = False,
    debug: Debug = False,
) -> None:
    """Evaluate a model on a public benchmark, prompted as the benchmark's own harness does."""
    with exit_on_error(debug, quiet):
        from haloforge.benchmark.tasks import BenchmarkTasks
        from haloforge.data.grouping import MAX_LATER_TASKS, name_groups
        from haloforge.data.prepare import find_set, tasks

        server = choose_server(url, model, answers, at_once, form, request)
        if samples is None:
            samples = 0 if server else 1

        # A suffix names the split: "MultiPL-E-rs" is the split `rs` of `multipl_e`. "HumanEval+" is `humaneval_plus`.
        name, _, split_suffix = benchmark.lower().replace("multipl-e", "multipl_e").replace("+", "_plus").partition("-")
        dataset = find_set(name)
        default_split = dataset.for_evaluation[0] if dataset.for_evaluation else None
        split = split or split_suffix or default_split

        flag_values = {
            "model.base": base,
            "generation.temperature": temperature,
            "verifier.python": python,
            "verifier.skip_bad": skip_bad or None,
        }
        settings = resolve_settings(config, set_, flag_values)
        left_out: dict[str, str] = {}
        selected_tasks = {task.id: task for task in islice(tasks(name, split, input, left_out), limit)}
        # Later tasks help to find the groups, but are not worth a download.
        later_tasks = islice(tasks(name, split, input), limit, limit + MAX_LATER_TASKS) if input and limit else ()
        found = BenchmarkTasks(selected_tasks, name_groups(selected_tasks, later_tasks), left_out)
        measure_and_print(
            settings,
            name,
            lambda _: found,
            models=model,
            samples=samples,
            k=k,
            output=output,
            answers=answers,
            fresh=fresh,
            quiet=quiet,
            server=server,
            command=rebuild_command(context),
        )


@app.command()
def compare(
    results: Annotated[
        list[str], typer.Argument(help="result files, or run folders, which stand for their final_model")
    ],
    output: Annotated[
        str | None, typer.Option(help="HTML page to write (compare.html beside the first result)")
    ] = None,
    debug: Debug = False,
) -> None:
    """Rank results or runs over their common tasks, test each against the best, and write an HTML page."""
    with exit_on_error(debug):
        if len(results) < 2:
            raise BadInput("name two results or more")

        # Label each by its short name, or as it was typed if two of those are equal. A folder's name has no suffix.
        found = {argument: paths.find_input(argument, "result or run folder") for argument in results}
        files = {path.name if path.is_dir() else path.stem: path for path in found.values()}
        if len(files) < len(found):
            files = found

        if output and not output.lower().endswith((".html", ".htm")):
            raise BadInput(f"--output {output} is for an HTML page; expected a name that ends in .html")
        print_ranking(files, paths.resolve_output(output) if output else None)


@app.command()
def full(
    model: Annotated[str | None, typer.Option(help="model to improve (folder or hub id)")] = None,
    suite: Annotated[
        Literal["small", "medium", "all"] | None, typer.Option(help="Qwen2.5-Coder models instead")
    ] = None,
    cycles: Annotated[int, typer.Option(min=1, help="RAFT cycles")] = 2,
    prompts: Annotated[
        str, typer.Option("--tasks", "--prompts", help="tasks to train on")
    ] = "builtin:functions/train.jsonl",
    held_out: Annotated[str, typer.Option(help="tasks to evaluate on")] = "builtin:functions/heldout.jsonl",
    python: PythonEnvironment = None,
    samples: Samples = 4,
    output: Annotated[str, typer.Option(help="folder for the results and the run")] = "results/full",
    config: Config = None,
    set_: Set = None,
    quiet: Quiet = False,
    debug: Debug = False,
) -> None:
    """Evaluate a model on held-out tasks before and after RAFT."""
    from haloforge.benchmark.full import (
        MODEL_SUITES,
        SUMMARY_FILE,
        measure_before_and_after,
        require_own_outputs,
        write_summary,
    )

    with exit_on_error(debug, quiet):
        if (model is None) == (suite is None):
            raise BadInput("name a model with --model, or several with --suite")
        overrides = collect_settings({"verifier.python": python}, set_)
        for key in overrides:
            if key in OPTIONS_OF_FULL:
                raise BadInput(f"--set {key} would have no effect here; use {OPTIONS_OF_FULL[key]}")

        summary: dict[str, Any] = {}
        root = paths.resolve_output(output)
        folders = {name: root / Path(name).name for name in MODEL_SUITES[suite]} if suite else {str(model): root}
        require_own_outputs(root, folders.values())

        for name, folder in folders.items():
            summary[name] = measure_before_and_after(
                name,
                folder,
                prompts=prompts,
                held_out=held_out,
                cycles=cycles,
                samples=samples,
                config=config,
                overrides=overrides,
                quiet=quiet,
            )
            write_summary(root, summary)
            difference = summary[name]["difference"]
            lines = [difference] if isinstance(difference, str) else difference
            show(name, *lines)
        show(f"summary: {paths.format_path(root / SUMMARY_FILE)}")


def resolve_settings(
    config: str | None, set_: list[str] | None, flags: dict[str, Any], presets: dict[str, Any] | None = None
) -> RaftConfig:
    """Merge and validate the settings. Flags and `--set` override the command's `presets`, and those the file."""
    from haloforge.jobs.preparation.tools import use_environment_reward

    layers = [schema.read_layer(schema.find_config(config))] if config else []
    values = (presets or {}) | collect_settings(flags, set_)
    for key in filter(is_for_training, values):
        logging.getLogger("haloforge").warning("%s has no effect in a benchmark", key)
    resolved = schema.resolve(RaftConfig, [*layers, schema.ConfigLayer("command line", values)])
    return use_environment_reward(resolved.config)


def rebuild_command(context: typer.Context) -> tuple[str, ...]:
    """Rebuild the command line with the options that affect the answers, except --model, --url and --form."""
    words = [str(context.info_name)]
    omitted_options = ("model", "url", "form", "output", "fresh", "quiet", "debug")
    for name, value in context.params.items():
        if name in omitted_options or value is None or value is False:
            continue
        flag = f"--{name.strip('_').replace('_', '-')}"
        if value is True:
            words.append(flag)
        elif isinstance(value, list | tuple):
            for item in value:
                if not str(item).startswith("generation.project_form="):  # a local model's --form
                    words += [flag, str(item)]
        else:
            words += [flag, str(value)]
    return tuple(words)


def choose_server(
    url: str | None,
    model: list[str] | None,
    answers: str | None,
    at_once: int | None,
    form: FormName | None,
    request: list[str] | None,
) -> Server | None:
    """Return the server that the flags name, if any. Raises BadInput."""
    if url is None:
        for flag, value in (("--at-once", at_once), ("--form", form), ("--request", request)):
            if value:
                raise BadInput(f"{flag} is for a server: name one with --url, or leave it out")
        return None

    needs_model = "--url needs --model with the server's name for the model"
    if answers:
        raise BadInput(f"{needs_model}, and no --answers")
    if not model:
        raise BadInput(needs_model)

    from haloforge.benchmark.served import Server

    fields: dict[str, Any] = {}
    for key, value in collect_settings({}, request, "--request", "reasoning_effort=low").items():
        set_nested(fields, key, value)
    return Server(url, at_once, form or "auto", fields)
