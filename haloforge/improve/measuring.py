"""The results that `haloforge improve` reports: those of its run, and benchmarks for what that has not measured.

Only the starting model's test is needed. Any other measurement that fails is left out.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path

from haloforge.benchmark import job as benchmarks
from haloforge.benchmark.comparing import get_provenance as get_result_provenance
from haloforge.benchmark.comparison_page import require_own_page, write_comparison_page
from haloforge.benchmark.definition import Benchmark
from haloforge.benchmark.forms import add_examples
from haloforge.benchmark.ranking import rank_results
from haloforge.benchmark.results import Result, format_result, read_result
from haloforge.benchmark.samples_folder import find_samples_folder
from haloforge.config import RaftConfig
from haloforge.core.errors import HaloforgeError
from haloforge.core.files import format_json_line, write_text
from haloforge.core.paths import format_path
from haloforge.core.records import Task
from haloforge.data.grouping import take_with_groups
from haloforge.evaluation.rows import RolloutRows
from haloforge.improve.folder import Choice, ImproveFolder, Measurement
from haloforge.improve.job import Job
from haloforge.improve.steps import allow_failure
from haloforge.jobs.preparation.tasks import make_bad_rows, read_tasks_for
from haloforge.judge.api.importers import narrow_to_own_rows
from haloforge.judge.api.provenance import digest_verifier_code
from haloforge.judge.api.tasks import get_kind
from haloforge.progress.terminal import show, summarise_error
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import Checkpoint, get_provenance

REPORT_STEP = "report"


def measure_before(job: Job) -> None:
    """Test the starting model, unless the run does."""
    if not job.folder.has_run_begun:  # the model's files may have changed; a benchmark notices that, or resumes
        job.steps.forget(Measurement.START.step)

    if not job.folder.is_split_by_run(job.config):
        _measure(job, Measurement.START, _read_test_tasks, _find_base(job))


def measure_after(job: Job, choice: Choice) -> None:
    """Complete the trained model's results as far as the time allows, and write the report."""
    folder = job.folder
    run = RunFolder.read(folder.run)
    model = str(folder.path / choice.model) if choice.model else None
    reported = choose_reported(choice)

    _test(job, Measurement.START, _find_base(job), Checkpoint(0))
    with allow_failure():
        if reported == Measurement.SCALED and model:
            _test(job, reported, model, run.best._replace(percent=choice.percent))
        elif run.best.cycle:
            _test(job, Measurement.TRAINED, str(folder.run), run.best)
        elif model or run.list_models():  # where no checkpoint was better, the last one shows how far off it was
            _measure(job, Measurement.TRAINED, _read_test_tasks, model or str(run.list_models()[-1]))

    if read_stored(folder, reported):
        _write_report(job, choice)


def measure_few_shot(job: Job) -> None:
    """Measure the starting model with solved examples in its prompts, if there are any and time is left."""
    run = RunFolder.read(job.folder.run)
    if "baselines" in run.statistics["run"]:
        return  # a run on a library has done so

    run_test_s = run.cycle(0).get("seconds", {}).get("evaluate", 0.0)
    has_time = job.deadline.seconds_left > (job.steps.get_seconds(Measurement.START.step) or run_test_s)
    if has_time and any(task.reference for task in read_part(job.config, job.folder.train).values()):
        with allow_failure():  # the examples may not fit into the model's context
            _measure(job, Measurement.FEW_SHOT, _read_few_shot_tasks, _find_base(job))


def choose_reported(choice: Choice) -> Measurement:
    return Measurement.SCALED if choice.percent < 100 else Measurement.TRAINED


def read_stored(folder: ImproveFolder, name: Measurement) -> Result | None:
    file = folder.locate_result(name)
    return read_result(file) if file.exists() else None


def discard_result(job: Job, name: Measurement) -> None:
    """Delete a result and its samples, so that another model can be measured under its name."""
    job.steps.forget(name.step)
    file = job.folder.locate_result(name)
    file.unlink(missing_ok=True)
    shutil.rmtree(find_samples_folder(file), ignore_errors=True)


def _find_base(job: Job) -> str:
    """Return the model that the command began with."""
    return str(job.folder.read_request().get("base") or job.config.start_point)


def _write_report(job: Job, choice: Choice) -> None:
    reported = choose_reported(choice)
    title = str(reported)
    if choice.regression and not choice.model:  # so the loss stands in every line that calls it better
        title += f" (general skill fell: {choice.regression})"

    start = Measurement.START
    files = {str(start): job.folder.locate_result(start), title: job.folder.locate_result(reported)}
    try:
        require_own_page(job.folder.report)
        ranking = rank_results({name: read_result(file) for name, file in files.items()}, files)
        write_comparison_page(ranking, files, job.folder.report)
    except HaloforgeError as e:
        job.steps.failures[REPORT_STEP] = summarise_error(e)


# ── from the run's answers ──────────────────────────────────────────────────────────────────────────────────────


def _test(job: Job, name: Measurement, model: str, checkpoint: Checkpoint) -> None:
    """Write a model's result on the test tasks: from the run's answers if it has them all, or else by a benchmark."""
    folder = job.folder
    if not folder.is_split_by_run(job.config) or job.steps.is_done(name.step):
        return _measure(job, name, _read_test_tasks, model)

    run = RunFolder.read(folder.run)
    tasks = read_part(job.config, folder.held_out)
    files = run.evaluation_rows(checkpoint)
    verified = RolloutRows(*files).select([f"{checkpoint.cycle}/eval/{id_}/0" for id_ in tasks])
    if len(verified) < len(tasks):
        return None if read_stored(job.folder, name) else _measure(job, name, _read_test_tasks, model)

    discard_result(job, name)
    config = RaftConfig.model_validate(run.read_config())
    sets = run.statistics["run"]["split"]["groups"].values()
    groups = {id_: str(number) for members in sets for id_, number in members.items() if id_ in tasks}
    benchmark = Benchmark(config, folder.held_out.stem, tasks, folder.locate_result(name), samples=0, groups=groups)
    has_forms = any(get_kind(task).has_forms for task in tasks.values())
    settings = {"project_form": config.generation.project_form} if has_forms else {}
    measured = benchmarks.Measurement(verified, {}, settings, provenance=get_provenance(run.statistics))
    benchmarks.write_result(benchmark, model, measured)

    # The report shows the answers, and looks for them where a benchmark has them.
    rows = ({**row, "id": row["id"].partition("/eval/")[2]} for row in files[1].read())
    samples_folder = find_samples_folder(benchmark.output)
    samples_folder.mkdir()
    write_text(samples_folder / "verified.jsonl", "".join(map(format_json_line, rows)))


# ── by a benchmark ──────────────────────────────────────────────────────────────────────────────────────────────

_MakeBenchmark = Callable[[ImproveFolder, RaftConfig, Path], Benchmark]


def _measure(job: Job, name: Measurement, make_benchmark: _MakeBenchmark, model: str) -> None:
    """Measure a model, unless that was done with today's judge. Raises StepFailed."""
    stored = read_stored(job.folder, name)
    if stored and get_result_provenance(stored).judge != digest_verifier_code():
        job.steps.forget(name.step)
    work = partial(_run_benchmark, make_benchmark, job.folder, job.config, job.folder.locate_result(name), model)
    job.steps.run(name.step, work, job.add_slack())


def _run_benchmark(make: _MakeBenchmark, folder: ImproveFolder, config: RaftConfig, output: Path, model: str) -> None:
    benchmark = make(folder, config, output)
    result = benchmarks.measure_model(benchmark.without_bad_rows(make_bad_rows(benchmark.config)), model)
    show(*format_result(result, format_path(output)))


def read_part(config: RaftConfig, file: Path) -> dict[str, Task]:
    """Read a part of the split, whose rows are our own."""
    config = config.model_copy(update={"columns": narrow_to_own_rows(config.columns)})
    return read_tasks_for(config, str(file), bad=make_bad_rows(config))


def _read_test_tasks(folder: ImproveFolder, config: RaftConfig, output: Path) -> Benchmark:
    if folder.is_split_by_run(config):  # the answers must be as long as those that the run has measured
        run_config = RaftConfig.model_validate(RunFolder(folder.run).read_config())
        config = config.with_values({"generation.max_new_tokens": run_config.generation.max_new_tokens})

    # As in a run, the training tasks help to find which of the measured tasks are related.
    training = read_part(config, folder.train).values()
    tasks, groups = take_with_groups(read_part(config, folder.held_out).values(), None, training)
    return Benchmark(config, folder.held_out.stem, tasks, output, samples=0, groups=groups)


def _read_few_shot_tasks(folder: ImproveFolder, config: RaftConfig, output: Path) -> Benchmark:
    benchmark = _read_test_tasks(folder, config, output)
    solved = read_part(config, folder.train).values()
    return replace(benchmark, tasks=add_examples(benchmark.tasks, solved, benchmark.folder.read_hidden_fields()))
