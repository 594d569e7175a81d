"""Builds the incremental updates that a browser gets about its runs."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Any

from haloforge.page.findings import TOO_EARLY, Finding, Side, compare_sides
from haloforge.page.watched import WatchedRun
from haloforge.run.reports.report import choose_comparable

FIRST_SAMPLES = 1000
MOST_SAMPLES = 20_000
"""Samples per update. The first is small, so that the page shows at once; the browser asks until it has all."""


@dataclass(frozen=True)
class Known:
    """What a browser has of one run."""

    reading: int = 0
    """`WatchedRun.reading`."""
    edition: int = 0
    """`WatchedRun.edition`."""
    tasks: int = 0
    samples: int = 0

    @property
    def next_end(self) -> int:
        """How many samples it has after its next update, at the most."""
        return self.samples + min(FIRST_SAMPLES + 2 * self.samples, MOST_SAMPLES)


def make_update(runs: Sequence[WatchedRun], known: Sequence[dict[str, int]]) -> dict[str, Any]:
    """Return the news of each run, whether more are waiting, and comparisons that have changed.

    Args:
        known: the `known` of each run in the update before; empty at first.
    """
    pairs = []
    for at, run in enumerate(runs):
        has = Known(**known[at]) if known else Known()
        run.refresh(has.next_end)
        pairs.append((run, has if has.reading == run.reading else Known()))
    update: dict[str, Any] = {}
    if any(run.edition != has.edition for run, has in pairs):
        update["comparisons"] = [
            [None if other is run else asdict(_compare_runs(other, run)) for other in runs] for run in runs
        ]
    update["runs"] = [_collect_news(run, has) for run, has in pairs]
    update["more"] = any(run.has_unread or len(run.samples.rows) > has.next_end for run, has in pairs)
    return update


def _collect_news(run: WatchedRun, has: Known) -> dict[str, Any]:
    counts = len(run.samples.tasks.rows), min(len(run.samples.rows), has.next_end)
    return {
        "name": run.name,
        "known": asdict(Known(run.reading, run.edition, *counts)),
        "now": run.describe_now(),
        "summary": None if has.edition == run.edition else run.summary,
        "tasks": run.samples.tasks.rows[has.tasks :],
        "samples": run.samples.rows[has.samples : has.next_end],
    }


def _compare_runs(other: WatchedRun, run: WatchedRun) -> Finding:
    of_other, of_run, moment = choose_comparable(other.statistics, run.statistics)
    if not (of_other.cycle or of_run.cycle):
        return Finding(TOO_EARLY, "no cycle after the start is measured in both runs.")
    return compare_sides(
        Side(other.statistics, other.samples, of_other, f"by {other.name}"),
        Side(run.statistics, run.samples, of_run, f"by {run.name} {moment}"),
    )
