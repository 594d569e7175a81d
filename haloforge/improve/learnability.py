"""Decides from a forecast whether RAFT can learn anything from the tasks in the time that is left."""

from __future__ import annotations

from haloforge.core.errors import RunStopped
from haloforge.progress.listeners import format_duration
from haloforge.run.loop.forecast import Forecast


def check_learnability(forecast: Forecast) -> None:
    """Raise RunStopped, with advice, if all samples passed, all failed, or none could be verified."""
    if not forecast.tried:
        raise RunStopped("this will not work: no task's answers could all be verified; `haloforge doctor` may say why")
    if forecast.tried in (forecast.never, forecast.always):
        how = "no answer passed" if forecast.never else "every answer passed"
        raise RunStopped(
            f"this will not work with this model, because {how} on the {forecast.tried} tasks that were tried. "
            f"What would: {'; '.join(forecast.advice())}"
        )


def check_time_suffices(needed_s: float, left_s: float) -> None:
    """Raise RunStopped if the shortest useful run takes longer than the time that is left."""
    if needed_s > left_s:
        raise RunStopped(
            f"this will not work in this time: RAFT needs about {format_duration(needed_s)} on this machine, and "
            f"{format_duration(max(0, left_s))} are left for training. Repeat the command with more time, or take a "
            "smaller --model"
        )
