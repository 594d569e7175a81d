"""Runs the evaluations of `haloforge benchmark`, and prints a result or the ranking of several."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from haloforge.config import RaftConfig
from haloforge.core import paths
from haloforge.core.errors import BadInput, RunStopped
from haloforge.progress.terminal import show

if TYPE_CHECKING:
    from haloforge.benchmark.definition import Benchmark
    from haloforge.benchmark.served import Server
    from haloforge.benchmark.tasks import ReadTasks

COMPARISON_PAGE = "compare.html"


def measure_and_print(
    config: RaftConfig,
    name: str,
    read: ReadTasks,
    models: Sequence[str] | None,
    samples: int,
    k: str | None,
    output: str | None,
    answers: str | None,
    fresh: bool,
    quiet: bool,
    server: Server | None = None,
    command: tuple[str, ...] = (),
) -> None:
    """Evaluate the models, or verify the ready-made `answers`, and print the result. Several models are ranked."""
    from haloforge.benchmark.figures import choose_ks
    from haloforge.benchmark.job import collect_references, define_benchmark, judge_answers, measure_model
    from haloforge.benchmark.results import format_result
    from haloforge.jobs.preparation.tasks import make_bad_rows
    from haloforge.judge.api.importers import UnusableRow, find_source, read_answers

    ks = parse_ks(k)
    if not models:
        models = [config.start_point] if config.start_point else []
    models = list(dict.fromkeys(models))
    usage_hint = "name a model with --model, or answers with --answers"
    if answers and models:
        raise BadInput(f"{usage_hint}; not both")
    if answers and config.episodes.has_tools:
        raise BadInput("tools are for a model to call, and --answers are finished: leave one of them out")
    if not answers and not models:
        raise BadInput(usage_hint)

    result_file = paths.resolve_output(output or f"results/{Path(answers or models[0]).name}-{name}.json")
    if not answers:
        ks = choose_ks(ks, samples)
        define = partial(define_benchmark, config, name, read, fresh=fresh, samples=samples, ks=ks, command=command)
        if len(models) > 1:
            folder = result_file if output else result_file.parent
            return measure_and_rank(config, define, name, models, folder, fresh, quiet, server)
        result = measure_model(define(result_file), models[0], fresh, quiet, server)
    else:
        benchmark = define_benchmark(config, name, read, result_file, fresh=True, ks=ks or ())
        if answers == "reference":
            loaded_answers = collect_references(benchmark.tasks)
        else:
            path = find_source(answers, "answers")
            unusable: list[UnusableRow] = []
            loaded_answers = read_answers(path, benchmark.tasks.values(), unusable.append, config.verifier.untested)
            bad = replace(make_bad_rows(config), reasons=benchmark.left_out)
            bad.settle({f"{path}, {row.place}": row.reason for row in unusable})
        result = judge_answers(benchmark, loaded_answers, answers, quiet)
    show(*format_result(result, paths.format_path(result_file)))


def measure_and_rank(
    config: RaftConfig,
    define: Callable[[Path], Benchmark],
    tasks_name: str,
    models: Sequence[str],
    folder: Path,
    fresh: bool,
    quiet: bool,
    server: Server | None,
) -> None:
    """Evaluate each model in turn and print the ranking. If a model fails, the others are still ranked."""
    from haloforge.benchmark.comparison_page import require_own_page
    from haloforge.benchmark.definition import require_own_result
    from haloforge.benchmark.job import measure_model
    from haloforge.benchmark.local import find_start_point

    if folder.suffix == ".json" or folder.is_file():
        raise BadInput(f"--output is the file {folder.name}; for several models name a folder")
    # Report a mistyped model name now, not after the earlier models have been evaluated.
    if not server:
        for model in models:
            find_start_point(model, config.model.base)

    are_distinct = len({Path(model).name for model in models}) == len(models)
    names = {model: Path(model).name if are_distinct else model.strip("./").replace("/", "--") for model in models}
    results = {model: folder / f"{name}-{tasks_name}.json" for model, name in names.items()}
    for file in results.values():
        require_own_result(file, fresh)
    require_own_page(folder / COMPARISON_PAGE)

    files = {}
    failures = []
    for model, file in results.items():
        try:
            measure_model(define(file), model, fresh, quiet, server)
        except RunStopped as e:
            failures.append(f"{model} is not ranked: {e}")
            show(failures[-1])
        else:
            files[names[model]] = file
            show(f"result: {paths.format_path(file)}")
    if files:
        print_ranking(files)
    if failures:
        raise RunStopped("\n".join(failures))


def print_ranking(files: Mapping[str, Path], page: Path | None = None) -> None:
    """Print the ranking of results or runs (label → path) and write the HTML page, by default beside the first."""
    from haloforge.benchmark.compared_runs import read_run_result
    from haloforge.benchmark.comparison_page import require_own_page, write_comparison_page
    from haloforge.benchmark.ranking import rank_results
    from haloforge.benchmark.results import build_result_table, read_result

    folder = next(iter(files.values())).parent
    if page is None and os.access(folder, os.W_OK):
        page = folder / COMPARISON_PAGE
    if page:
        require_own_page(page)

    results = {name: read_run_result(path) if path.is_dir() else read_result(path) for name, path in files.items()}
    ranking = rank_results(results, files)
    show(ranking.scope, *ranking.warnings, build_result_table(ranking.list_rows(), ranking.ks), *ranking.list_notes())
    for lines in ranking.differences:
        show("", *lines)
    show("", ranking.verdict)
    if page:
        write_comparison_page(ranking, files, page)
        show(f"page: {paths.format_path(page)}")


def parse_ks(text: str | None) -> tuple[int, ...] | None:
    try:
        return None if text is None else tuple(int(part) for part in text.split(","))
    except ValueError:
        raise BadInput(f"--k {text} is no list of whole numbers, such as 1,5,10") from None
