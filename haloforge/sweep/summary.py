"""The table of a sweep's trials, and the sentence on its winner."""

from __future__ import annotations

from collections.abc import Mapping

from haloforge.progress.columns import format_columns
from haloforge.progress.listeners import format_duration
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import has_reward_function
from haloforge.run.reports.tables import format_gain
from haloforge.sweep.candidates import format_settings
from haloforge.sweep.choosing import Trial, compare_with_winner, list_ties, rank_trials
from haloforge.sweep.folder import SweepFolder
from haloforge.sweep.request import Request


def format_trials(request: Request, folder: SweepFolder) -> list[str]:
    """Return the lines for a sweep that has a winner."""
    trials = folder.trials
    ranking = rank_trials(trials)
    winner = trials[ranking[0]]
    is_reward = has_reward_function(RunFolder.read(folder.path / ranking[0]).statistics)

    rows = [["candidate", "updates", "trained for", "start", "trial", "against the winner"]]
    for name in ranking:
        trial = trials[name]
        scores = [_format_score(score, is_reward) for score in (trial.start_score, trial.score)]
        lead = "" if trial is winner else _format_lead(trial, winner, is_reward)
        rows.append([name, str(trial.updates), format_duration(trial.seconds), *scores, lead])

    return [
        f"The trials, on {len(winner.scores)} validation tasks:",
        *format_columns(rows, "right"),
        *(f"{name}: {trial.trouble}" for name, trial in trials.items() if trial.trouble),
        f"Winner: {ranking[0]}, with {format_settings(request.candidates[ranking[0]].settings)}. "
        f"{_describe_lead(trials)}",
    ]


def _format_score(score: float | None, is_reward: bool) -> str:
    if score is None:
        return "–"
    return f"{score:.3f}" if is_reward else f"{score:.0%}"


def _format_lead(trial: Trial, winner: Trial, is_reward: bool) -> str:
    comparison = compare_with_winner(trial, winner)
    return format_gain(comparison.gain.mean, comparison.interval) if comparison else "–"


def _describe_lead(trials: Mapping[str, Trial]) -> str:
    if ties := list_ties(trials):
        return f"Validation cannot tell it from {', '.join(ties)}, so that choice may be luck."
    if any(trial.trouble for trial in trials.values()):
        return "The others are significantly behind it, or had the trouble above."
    return "The others are significantly behind it."
