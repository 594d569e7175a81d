"""When a run ends: after its last cycle, by early stopping, at its deadline, or with nothing left to train on."""

from __future__ import annotations

import itertools
import logging
from collections import Counter
from collections.abc import Callable, Iterator
from statistics import median_low

from haloforge.config import RaftConfig, RaftEarlyStoppingBlock
from haloforge.config.deadline import Deadline
from haloforge.core.errors import RunStopped
from haloforge.progress.listeners import format_duration
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import is_dropped
from haloforge.run.loop.cycle import Cycle
from haloforge.run.loop.resuming import count_complete_cycles, is_cycle_complete
from haloforge.run.loop.sources.curriculum import Curriculum
from haloforge.run.loop.update_planning import Update
from haloforge.run.reports import skip_reasons

log = logging.getLogger("haloforge")

TIMED_UPDATES = 3
"""The next update is expected to take as long as the longest of this many before it."""


def _number_cycles(num_cycles: int | None) -> Iterator[int]:
    return itertools.islice(itertools.count(1), num_cycles)


def schedule_cycles(
    folder: RunFolder, config: RaftConfig, curriculum: Curriculum, num_cycles: int | None
) -> Iterator[int]:
    """Yield the number of each remaining cycle, checking the stop rules after each."""
    for cycle in _number_cycles(num_cycles):
        if not is_cycle_complete(folder, cycle):
            yield cycle
            if _has_kept_nothing(folder, cycle) and curriculum.must_keep_samples:
                return  # `stop_if_nothing_kept` says why
        if _ends_after(folder, config, curriculum, cycle):
            return


def is_finished(folder: RunFolder, config: RaftConfig, curriculum: Curriculum, num_cycles: int | None) -> bool:
    """Whether the run folder has every cycle that is asked for, and its model is tested. Logs each complete cycle."""
    for cycle in _number_cycles(num_cycles):
        if not is_cycle_complete(folder, cycle):
            return False
        log.info("Cycle %d already complete, skipping...", cycle)
        if _ends_after(folder, config, curriculum, cycle):
            break
    return not folder.statistics["run"]["is_open"]


def schedule_updates(cycle: Cycle, folder: RunFolder, get_deadline: Callable[[], Deadline | None]) -> Iterator[Update]:
    """Yield the cycle's pending updates, as long as one more is expected to end before the deadline."""
    latest_cycles = range(cycle.number - TIMED_UPDATES, cycle.number + 1)
    stored_durations = [update["seconds"]["updates"] for update in folder.read_updates(latest_cycles)]
    resumed_at = len(cycle.done)

    while not cycle.is_finished:
        if not cycle.source.may_begin(len(cycle.done) + 1):
            return

        # Of an earlier command's updates take the median, so that one slow update cannot block every later command.
        recent_durations = [update["seconds"]["updates"] for update in cycle.done[resumed_at:][-TIMED_UPDATES:]]
        if stored_durations and not recent_durations:
            recent_durations = [median_low(stored_durations[-TIMED_UPDATES:])]

        deadline = get_deadline()
        if deadline and recent_durations:
            # Where generation runs ahead, the samples of one more update are finished before the run ends.
            updates_to_finish = min(1 + cycle.staleness, len(cycle.plan) - len(cycle.done))
            needed_s = updates_to_finish * max(recent_durations)
            if needed_s >= deadline.seconds_left:
                log.info("another update needs about %s, plus the final evaluation", format_duration(needed_s))
                return announce_end(cycle)
        yield cycle.source.plan(len(cycle.done) + 1)


def announce_end(cycle: Cycle) -> None:
    log.info(
        "the time is nearly up: the run ends after %d of the %d updates of cycle %d; the same command continues it",
        len(cycle.done),
        len(cycle.plan),
        cycle.number,
    )


def _ends_after(folder: RunFolder, config: RaftConfig, curriculum: Curriculum, cycle: int) -> bool:
    if _has_kept_nothing(folder, cycle) and not curriculum.must_keep_samples:
        log.info("RAFT found nothing to train on in cycles %d and %d, so the run ends here", cycle - 1, cycle)
        return True
    if curriculum.is_trial(cycle):
        return False  # a regression ends the trial, and the run goes on
    return stops_early(folder, config.early_stopping, cycle)


def _has_kept_nothing(folder: RunFolder, cycle: int) -> bool:
    return cycle > 1 and not any(folder.cycle(number).get("trained", True) for number in (cycle - 1, cycle))


def stops_early(folder: RunFolder, rule: RaftEarlyStoppingBlock, cycle: int) -> bool:
    """Whether, up to `cycle`, too many evaluations in a row brought no new best rate on the validation tasks."""
    if not rule.enabled:
        return False

    best = float("-inf")
    without_gain = 0
    for entry in folder.statistics["cycles"]:
        if entry["cycle"] > cycle or "validation" not in entry or is_dropped(entry):
            continue
        if entry["validation"] >= best + rule.min_delta:
            best = entry["validation"]
            without_gain = 0
        else:
            without_gain += 1

    if without_gain >= rule.patience:
        log.info(
            "early stopping after cycle %d: the validation rate has not risen by %g above %.3f in %d evaluations",
            cycle,
            rule.min_delta,
            best,
            without_gain,
        )
    return without_gain >= rule.patience


def stop_if_nothing_kept(folder: RunFolder, config: RaftConfig, curriculum: Curriculum) -> None:
    """Raise RunStopped, with the reasons, if the last two cycles kept no sample although they had to."""
    cycle = count_complete_cycles(folder)
    if not curriculum.must_keep_samples or folder.is_mid_cycle or not _has_kept_nothing(folder, cycle):
        return

    last_two_cycles = [folder.cycle(number) for number in (cycle - 1, cycle)]
    reasons = "".join(f"\n  {line}" for line in skip_reasons.format_skip_reasons(last_two_cycles, config.model_dump()))

    best = folder.statistics["best_cycle"]
    model_status = "the model was not changed" if best is None else f"final_model is the model {folder.best.moment}"
    left_out = sum((Counter(entry.get("left_out", {})) for entry in last_two_cycles), Counter[str]())
    advice = skip_reasons.suggest_changes(left_out, None if best is None else folder.path / "final_model")
    raise RunStopped(
        f"nothing was kept in cycles {cycle - 1} and {cycle}; {model_status}\nTheir samples:{reasons}\n{advice}"
    )
