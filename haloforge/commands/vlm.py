"""`haloforge vlm`: `raft train` and `benchmark eval` for questions about images, using the vision verifier."""

from __future__ import annotations

from typing import Annotated

import typer

from haloforge.commands import benchmark as benchmarks
from haloforge.commands import raft as flags
from haloforge.commands.benchmark_job import measure_and_print
from haloforge.commands.columns import Columns, parse_columns
from haloforge.commands.options import Debug, DryRun, Quiet, Set, collect_settings
from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.jobs import raft
from haloforge.progress.terminal import exit_on_error, show

app = typer.Typer(no_args_is_help=True)

PRESETS = {"verifier.type": "vision"}
"""The user's `--set` values override these."""

Dataset = Annotated[
    str, typer.Option(help="a public set (`haloforge vlm datasets`), or your own file or folder with images")
]
Split = Annotated[str | None, typer.Option(help="split of a public set (the one for this purpose)")]
Input = Annotated[str | None, typer.Option(help="file or folder of the public set, instead of the hub")]


@app.command()
def datasets() -> None:
    """List the public sets with images."""
    from haloforge.data.prepare import list_sets

    show(*list_sets(images_only=True))


@app.command()
def train(
    dataset: Dataset,
    model: flags.Model = None,
    cycles: flags.Cycles = None,
    output: flags.Output = None,
    split: Split = None,
    limit: benchmarks.Limit = None,
    input: Input = None,
    column: Columns = None,
    checkpoint: flags.Checkpoint = None,
    samples: flags.Samples = None,
    temperature: flags.Temperature = None,
    config: flags.Config = None,
    set_: Set = None,
    fresh: flags.Fresh = False,
    dry_run: DryRun = False,
    quiet: Quiet = False,
    debug: Debug = False,
) -> None:
    """Improve a model with RAFT on questions about images. `haloforge raft train --output` also resumes the run."""
    flag_values = {
        "model.name": model,
        "sft_checkpoint": checkpoint,
        "raft.num_cycles": cycles,
        "output_dir": output,
        "raft.samples_per_prompt": samples,
        "generation.temperature": temperature,
    }
    with exit_on_error(debug, quiet):
        from haloforge.data.image_tasks import IMAGE_SETS, find_own_file, load_image_tasks, write_tasks
        from haloforge.data.prepare import is_for_evaluation
        from haloforge.judge.api.importers import is_hub_name, narrow_to_own_rows

        settings = PRESETS | collect_settings(flag_values, set_)
        requested = raft.resolve_config(config, settings, fresh).config
        if not requested.start_point:
            raise BadInput("name a model with --model, such as Qwen/Qwen2-VL-7B-Instruct")
        if dataset in IMAGE_SETS and is_for_evaluation(dataset, split) and not requested.train_on_evaluation_data:
            raise BadInput(
                f"{dataset}{f' ({split})' if split else ''} is for evaluation only: train on another set or split "
                "(haloforge vlm datasets), and measure with this one"
            )

        _look_for_model(requested.start_point, is_fetched=dataset in IMAGE_SETS and not input)
        columns = parse_columns(column) or requested.columns
        tasks = load_image_tasks(dataset, split, input, limit, columns)
        uses_whole_file = dataset not in IMAGE_SETS and limit is None
        if columns:
            settings["columns"] = columns if uses_whole_file else narrow_to_own_rows(columns)
        if not uses_whole_file:
            settings["prompts"] = str(write_tasks(dataset, tasks.values()))
        elif is_hub_name(dataset):  # the run stores the commit, and not the place of this machine's copy
            settings["prompts"] = dataset
        else:
            settings["prompts"] = str(find_own_file(dataset))

        resolved = raft.resolve_config(config, settings, fresh)
        if dry_run:
            raft.dry_run(resolved, fresh)
        else:
            raft.run_job(resolved, fresh, quiet)


@app.command()
def benchmark(
    dataset: Dataset,
    model: benchmarks.Model = None,
    split: Split = None,
    limit: benchmarks.Limit = None,
    input: Input = None,
    column: Columns = None,
    samples: benchmarks.Samples = 1,
    k: benchmarks.K = None,
    temperature: flags.Temperature = None,
    output: benchmarks.Output = None,
    answers: benchmarks.Answers = None,
    config: benchmarks.Config = None,
    set_: Set = None,
    fresh: benchmarks.Fresh = False,
    quiet: Quiet = False,
    debug: Debug = False,
) -> None:
    """Evaluate a model on questions about images, and on a baseline in which it does not see them."""
    with exit_on_error(debug, quiet):
        from pathlib import Path

        from haloforge.benchmark.tasks import BenchmarkTasks
        from haloforge.data.grouping import take_with_groups
        from haloforge.data.image_tasks import IMAGE_SETS, load_image_tasks
        from haloforge.data.sets import SETS
        from haloforge.judge.api.importers import is_hub_name

        if dataset in IMAGE_SETS:
            split = split or SETS[dataset].for_evaluation[0]
        settings = benchmarks.resolve_settings(config, set_, {"generation.temperature": temperature}, PRESETS)

        _look_for_model(model or settings.start_point, is_fetched=dataset in IMAGE_SETS and not input)
        is_local = dataset not in IMAGE_SETS and not is_hub_name(dataset)
        loaded = load_image_tasks(
            dataset, split, input, None if is_local else limit, parse_columns(column) or settings.columns
        )
        found = BenchmarkTasks(*take_with_groups(loaded.values(), limit))
        measure_and_print(
            settings,
            Path(dataset).stem,
            lambda _: found,
            models=[model] if model else [],
            samples=samples,
            k=k,
            output=output,
            answers=answers,
            fresh=fresh,
            quiet=quiet,
        )


def _look_for_model(name: str | None, is_fetched: bool) -> None:
    """Raise BadInput for a missing model before gigabytes of data are downloaded (`is_fetched`) in vain."""
    from haloforge.model.checkpoint import find_model

    if is_fetched and name and not name.startswith(paths.BUILTIN_PREFIX):
        find_model(name)
