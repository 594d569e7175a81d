"""A sweep: each candidate trains briefly, and the best by validation goes on until the deadline and is tested."""

from __future__ import annotations

import logging
import math

from haloforge.config.deadline import Deadline
from haloforge.core.errors import BadInput, HaloforgeError, RunStopped
from haloforge.core.launch import read_launch
from haloforge.jobs import raft
from haloforge.jobs.child import call_in_child
from haloforge.jobs.ending import format_ending
from haloforge.progress.listeners import format_duration
from haloforge.progress.terminal import show, summarise_error
from haloforge.run.loop.raft import run_raft
from haloforge.sweep.candidates import format_settings
from haloforge.sweep.choosing import Trial, rank_trials
from haloforge.sweep.folder import SweepFolder, open_folder
from haloforge.sweep.request import Request, check_candidates
from haloforge.sweep.summary import format_trials
from haloforge.sweep.trial import TrialPlan, run_trial

log = logging.getLogger("haloforge")

TRAINING_SHARE = 1 / 3
"""The trials together train for this share of the time. Starting and validating them comes on top."""
MIN_TRAINING_S = 60.0
"""A run needs about this long to start, so shorter trials would leave the winner no time."""


def sweep(request: Request, deadline: Deadline, quiet: bool = False) -> None:
    """Run or resume a sweep, and print its summary.

    Raises:
        BadInput: before anything has started.
        RunStopped: no candidate could be trained, the time ended during the trials, or the winner's run failed.
    """
    training_s = TRAINING_SHARE * deadline.seconds_left / len(request.candidates)
    with open_folder(request, training_s) as folder:
        if folder.winner is None:
            _require_time(folder.training_s, len(request.candidates))
            check_candidates(request)
            folder.save()
            _choose_winner(request, folder, deadline, quiet)
        assert folder.winner is not None

        log.info("the winner goes on: %s", folder.winner)
        try:
            run = raft.run_job(request.resolve(folder.winner), quiet=quiet, deadline=deadline, loop=run_raft)
        finally:
            show("", *format_trials(request, folder))
    show("", *format_ending(run, read_launch(), "stopped" if run.is_unfinished else "finished"))


def _require_time(training_s: float, candidates: int) -> None:
    if training_s < MIN_TRAINING_S:
        hours = math.ceil(MIN_TRAINING_S * candidates / TRAINING_SHARE / 360 + 0.01) / 10
        raise BadInput(
            f"each of the {candidates} candidates would train for only {format_duration(training_s)}; try fewer, or "
            f"give --hours {hours:g} or more"
        )


def _choose_winner(request: Request, folder: SweepFolder, deadline: Deadline, quiet: bool) -> None:
    """Run the trials that are left, and store the winner. Until there is one, each command retries the failed."""
    for number, name in enumerate(request.candidates, 1):
        if not folder.trials.get(name, Trial()).scores:
            settings = format_settings(request.candidates[name].settings)
            duration = format_duration(folder.training_s)
            log.info("trial %d of %d, which trains for %s: %s", number, len(request.candidates), duration, settings)
            folder.trials[name] = _try_candidate(request, name, folder, deadline, quiet)
            folder.save()

    ranking = rank_trials(folder.trials)
    if not ranking:
        reasons = "".join(f"\n  {name}: {trial.trouble}" for name, trial in folder.trials.items())
        raise RunStopped(f"no candidate has a trained model:{reasons}")
    folder.winner = ranking[0]
    folder.save()


def _try_candidate(request: Request, name: str, folder: SweepFolder, deadline: Deadline, quiet: bool) -> Trial:
    """Run a trial in a child process, so that a ruinous setting or a model that does not fit ends only that."""
    measured = folder.list_measured()
    same_start = [other for other in measured if request.candidates[other].has_same_start(request.candidates[name])]
    plan = TrialPlan(
        folder.training_s,
        leader=folder.path / measured[0] if measured else None,
        same_start=folder.path / same_start[0] if same_start else None,
    )

    try:
        trial = call_in_child(run_trial, request, name, plan, deadline, quiet, quiet=quiet)
    except HaloforgeError as e:
        log.warning("candidate %s has failed: %s", name, e)
        trial = Trial(trouble=f"failed: {summarise_error(e)}") if deadline.seconds_left > 0 else None
    if trial is None:
        raise RunStopped(f"the time ended during the trial of {name}; the same command resumes from there")
    return trial
