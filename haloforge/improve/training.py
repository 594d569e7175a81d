"""Runs the RAFT job of `haloforge improve`, and takes from its folder the model to export."""

from __future__ import annotations

import logging
import math
from dataclasses import asdict
from functools import partial
from pathlib import Path

from haloforge.config.deadline import Deadline
from haloforge.core.errors import RunStopped
from haloforge.core.escapes import format_json
from haloforge.core.files import write_text
from haloforge.data.history import TaskHistory, copy_history
from haloforge.improve.folder import Choice, ImproveFolder, Measurement
from haloforge.improve.job import Job
from haloforge.improve.measuring import discard_result
from haloforge.improve.steps import EXPORT_STEP, TRAIN_STEP, StepFailed, allow_failure
from haloforge.jobs import raft
from haloforge.judge.api.importers import read_prompts, write_prompts
from haloforge.progress.listeners import format_duration
from haloforge.progress.terminal import show
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import get_provenance
from haloforge.run.loop.forecast import forecast
from haloforge.run.loop.raft import close_without_training, run_raft
from haloforge.run.loop.run import RaftRun
from haloforge.run.provenance import find_changed_scoring
from haloforge.run.reports.general_skill import find_skill, format_skill

log = logging.getLogger("haloforge")

CLOSING_STEP = "test the best checkpoint"
EVALUATION_SHARE = 0.5
"""The run's evaluations before and after training may take this share of the whole time."""
MAX_FORECAST_S = 600.0
FORECAST_SHARE = 0.05
MIN_RAFT_SAMPLES = 256
"""Without reference answers, RAFT starts only if there is time for this many samples, or for a whole cycle."""
MAX_EXPORT_TASKS = 80
"""llama.cpp answers on the CPU, so only this many validation tasks choose the exported file."""


def train(job: Job) -> None:
    """Run the RAFT job. Its failure ends the command only if nothing has been trained."""
    folder = job.folder
    deadline = job.training_deadline
    if (choice := folder.read_choice()) and not choice.model:  # its last cycle was measured, and more will follow
        discard_result(job, Measurement.TRAINED)

    work = partial(_run_job, folder, deadline, job.duration_s)
    try:
        job.steps.run(TRAIN_STEP, work, job.add_slack(deadline), folder.run)  # a cycle may take longer than expected
    except StepFailed as e:
        if not (RunFolder(folder.run).list_models() or _find_fine_tuned(job)):
            raise
        log.warning("%s; going on with the best model so far", e)
    else:
        if not (_has_trained(RunFolder.read(folder.run)) or _find_fine_tuned(job)):
            job.steps.forget(TRAIN_STEP)
            raise RunStopped("the time ended before anything was trained. Repeat the command with more time")


def _has_trained(run: RunFolder) -> bool:
    return bool(run.list_models() or run.read_updates([1]))


def _run_job(folder: ImproveFolder, deadline: Deadline, duration_s: float) -> None:
    loop = partial(run_raft, before_training=partial(_prepare, folder=folder, duration_s=duration_s))
    raft.run_job(raft.resolve_config(str(folder.settings), {}), deadline=deadline, loop=loop)


async def _prepare(run: RaftRun, folder: ImproveFolder, duration_s: float) -> None:
    """Write the split, and raise RunStopped if training cannot work. The starting model has been measured by now."""
    if folder.is_split_by_run(run.config):
        held_out = run.evaluated_tasks
        write_prompts(folder.train, list(run.tasks.values()))
        write_prompts(folder.validation, list(held_out.validation.values())[:MAX_EXPORT_TASKS])
        write_prompts(folder.held_out, list(held_out.test_tasks.values()))

    if not _has_trained(run.folder):
        require_time(2 * run.closing_seconds, duration_s)
        if not run.references:
            await _require_prospects(run, duration_s)


def require_time(evaluations_s: float, duration_s: float) -> None:
    """Raise RunStopped, suggesting a longer duration, if the evaluations leave too little time for training."""
    needed_s = evaluations_s / EVALUATION_SHARE
    if needed_s > duration_s:
        raise RunStopped(
            f"this will not work in {format_duration(duration_s)}: even the smallest evaluations would leave less than "
            f"half of the time for training. Repeat the command with --hours {math.ceil(1.1 * needed_s / 360) / 10:g} "
            "or more, or take a smaller --model and another --output"
        )


async def _require_prospects(run: RaftRun, duration_s: float) -> None:
    """Try RAFT for some minutes. Raise RunStopped if it cannot learn from the tasks, or not in the time left."""
    result = await forecast(run, min(MAX_FORECAST_S, FORECAST_SHARE * duration_s))
    show(*result.lines())
    if not result.tried:
        raise RunStopped("this will not work: no task's answers could all be verified; `haloforge doctor` may say why")
    if result.tried in (result.never, result.always):
        reason = "no answer passed" if result.never else "every answer passed"
        raise RunStopped(
            f"this will not work with this model, because {reason} on the {result.tried} tasks that were tried. "
            f"What to try: {'; '.join(result.advice())}"
        )

    # A whole cycle must fit, unless the run can stop between updates.
    settings = run.config.raft
    cycle_samples = settings.count_cycle_prompts(len(run.tasks)) * settings.samples_per_prompt
    needed_s = result.cycle_s * (min(1.0, MIN_RAFT_SAMPLES / cycle_samples) if settings.update_size else 1.0)
    deadline = run.get_training_deadline()
    if deadline and needed_s > deadline.seconds_left:
        raise RunStopped(
            f"this will not work in this time: RAFT needs about {format_duration(needed_s)} on this machine, and "
            f"{format_duration(max(0, deadline.seconds_left))} are left for training. Repeat the command with more "
            "time, or take a smaller --model and another --output"
        )


def choose_model(job: Job) -> Choice:
    """Return the model to export. If it is another than before, whatever was derived from that one is discarded."""
    folder = job.folder
    stored = folder.read_choice()
    if _needs_closing(job, stored):
        job.steps.forget(CLOSING_STEP)
        with allow_failure():
            job.steps.run(CLOSING_STEP, partial(_close_run, folder, job.deadline), job.add_slack())

    run = RunFolder.read(folder.run)
    if not folder.is_split_by_run(job.config):
        _record_test_tasks(folder, run)
    if stored and stored.checkpoint == _name_best(run) and not find_skill(run.statistics):
        return stored  # the run knows nothing that could change it

    choice = _read_choice(job, run)
    if stored and choice != stored:
        for name in (Measurement.TRAINED, Measurement.SCALED):
            discard_result(job, name)
        job.steps.forget(EXPORT_STEP)
    write_text(folder.choice, format_json(asdict(choice), indent=1) + "\n")
    return choice


def _needs_closing(job: Job, stored: Choice | None) -> bool:
    """Whether a crash has kept the run from testing its model, or the judge of its figures has changed since."""
    run = RunFolder.read(job.folder.run)
    if not run.list_models():
        return False
    if stored is None or stored.checkpoint != _name_best(run):
        return run.statistics["run"]["is_open"] or bool(run.best.cycle and _lacks_check(job, run))
    if not job.folder.is_split_by_run(job.config):
        return False
    return run.statistics["run"]["is_open"] or bool(find_changed_scoring(job.config, get_provenance(run.statistics)))


def _lacks_check(job: Job, run: RunFolder) -> bool:
    return job.config.evaluation.forgetting is True and "general" not in run.statistics["run"]


def _close_run(folder: ImproveFolder, deadline: Deadline) -> None:
    raft.run_job(raft.resolve_config(str(folder.settings), {}), deadline=deadline, loop=close_without_training)


def _name_best(run: RunFolder) -> list[int | None]:
    return [run.best.cycle, run.best.update]


def _read_choice(job: Job, run: RunFolder) -> Choice:
    """Take the run's model, unless it has clearly lost general skill. The run has looked for one that has not."""
    skill = find_skill(run.statistics)
    if not run.best.cycle:
        return Choice(_name_best(run), _find_fine_tuned(job))
    if skill and skill["has_forgotten"]:
        return Choice(_name_best(run), regression=format_skill(skill))
    return Choice(_name_best(run), run.path.name, run.best.percent)


def _find_fine_tuned(job: Job) -> str | None:
    """Return the run's starting model if it lies in the output folder, and so is a result of this command too."""
    start = Path(str(job.config.start_point))
    return start.name if start.parent == job.folder.path else None


def _record_test_tasks(folder: ImproveFolder, run: RunFolder) -> None:
    """Add the test tasks to the history of a run that has never seen them, so that no later run trains on them."""
    if history := TaskHistory.read(run.path):
        history.add_tasks({"test": read_prompts(folder.held_out, "allow")})
        history.write(run.path)
        if run.best.cycle and run.locate(run.best).is_dir():
            copy_history(run.path, run.locate(run.best))
