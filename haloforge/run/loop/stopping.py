"""When a run ends: after its last cycle, by early stopping, at its deadline, or with nothing left to train on."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from statistics import median_low

from haloforge.config import RaftConfig, RaftEarlyStoppingBlock
from haloforge.config.deadline import Deadline
from haloforge.core.errors import RunStopped
from haloforge.progress.listeners import format_duration
from haloforge.run.folders.run import RunFolder
from haloforge.run.loop.cycle import Cycle, measure_update
from haloforge.run.loop.evaluation import Evaluator
from haloforge.run.loop.resuming import is_cycle_complete
from haloforge.run.loop.update_planning import Update
from haloforge.run.reports import skip_reasons

log = logging.getLogger("haloforge")

TIMED_UPDATES = 3
"""The next update is expected to take as long as the longest of this many before it."""
MEASUREMENT_MARGIN = 1.5
"""The last measurement gets this many times the time of the one before, which a single endless answer can cost."""


def schedule_cycles(folder: RunFolder, config: RaftConfig) -> Iterator[int]:
    """Yield the number of each cycle that is still to be run. Whether there is another is decided after each."""
    for cycle in range(1, config.raft.num_cycles + 1):
        if not is_cycle_complete(folder, cycle):
            yield cycle
        if _ends_after(folder, config, cycle):
            return


def is_finished(folder: RunFolder, config: RaftConfig) -> bool:
    """Whether the run folder has every cycle that the config asks for. Logs each complete one."""
    for cycle in range(1, config.raft.num_cycles + 1):
        if not is_cycle_complete(folder, cycle):
            return False
        log.info("Cycle %d already complete, skipping...", cycle)
        if _ends_after(folder, config, cycle):
            break
    return True


def schedule_updates(cycle: Cycle, evaluator: Evaluator, deadline: Deadline | None) -> Iterator[Update]:
    """Yield the cycle's pending updates, as long as one and a measurement fit, as far as their times are known."""
    latest_cycles = range(cycle.number - TIMED_UPDATES, cycle.number + 1)
    stored = [measure_update(one) for one in evaluator.folder.read_updates(latest_cycles)]
    resumed_at = len(cycle.done)
    while not cycle.is_finished:
        # One slow update of an earlier night must not keep all later nights from starting.
        recent = [*map(measure_update, cycle.done[resumed_at:][-TIMED_UPDATES:])]
        recent = recent or ([median_low(stored[-TIMED_UPDATES:])] if stored else [])
        if deadline and recent:
            # Where generation runs ahead, the samples of one more update are finished before the run ends.
            ahead = min(1 + cycle.staleness, len(cycle.plan) - len(cycle.done))
            needed_s = ahead * max(recent) + MEASUREMENT_MARGIN * evaluator.expected_seconds
            if needed_s >= deadline.seconds_left:
                log.info("another update and a measurement need about %s", format_duration(needed_s))
                return announce_end(cycle)
        yield cycle.policy.plan(len(cycle.done) + 1)


def announce_end(cycle: Cycle) -> None:
    log.info(
        "the time is nearly up: the run ends after %d of the %d updates of cycle %d; the same command continues it",
        *(len(cycle.done), len(cycle.plan), cycle.number),
    )


def _ends_after(folder: RunFolder, config: RaftConfig, cycle: int) -> bool:
    if folder.has_kept_references and _has_kept_nothing(folder, cycle):
        log.info("RAFT found nothing to train on in cycles %d and %d, so the run ends here", cycle - 1, cycle)
        return True
    return stops_early(folder, config.early_stopping, cycle)


def _has_kept_nothing(folder: RunFolder, cycle: int) -> bool:
    return cycle > 1 and not any(folder.cycle(number).get("trained", True) for number in (cycle - 1, cycle))


def stops_early(folder: RunFolder, rule: RaftEarlyStoppingBlock, cycle: int) -> bool:
    """Whether, up to `cycle`, too many evaluations in a row brought no new best greedy rate on the first set."""
    if not rule.enabled or cycle in folder.reference_cycles:  # validation ends those
        return False
    best, without_gain = float("-inf"), 0
    for number, greedy in folder.list_greedy_rates():
        if number > cycle:
            break
        if greedy >= best + rule.min_delta:
            best, without_gain = greedy, 0
        else:
            without_gain += 1
    if without_gain >= rule.patience:
        log.info(
            "early stopping after cycle %d: the held-out greedy rate has not risen by %g above %.3f in %d evaluations",
            *(cycle, rule.min_delta, best, without_gain),
        )
    return without_gain >= rule.patience


def stop_if_nothing_kept(folder: RunFolder, config: RaftConfig, cycle: int) -> None:
    """Raise RunStopped, with the reasons, if two cycles in a row had nothing to train on, nor did references teach."""
    if folder.has_kept_references or not _has_kept_nothing(folder, cycle):
        return
    both = [folder.cycle(number) for number in (cycle - 1, cycle)]
    reasons = "".join(f"\n  {line}" for line in skip_reasons.format_skip_reasons(both, config.model_dump()))
    best = folder.statistics["best_cycle"]
    so_far = "the model was not changed" if best is None else f"final_model is still that of cycle {best}"
    advice = skip_reasons.suggest_changes(None if best is None else folder.path / "final_model")
    raise RunStopped(f"nothing was kept in cycles {cycle - 1} and {cycle}; {so_far}\nTheir samples:{reasons}\n{advice}")
