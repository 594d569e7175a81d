"""Builds the incremental updates that a browser gets about its runs."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any

from haloforge.page.findings import NOT_MEASURED, Finding, Side, compare_on_test_sets
from haloforge.page.tasks import name_group
from haloforge.page.watched import WatchedRun
from haloforge.run.folders.statistics import get_best, get_provenance
from haloforge.run.reports.likeness import list_differing_conditions
from haloforge.run.reports.report import explain_untested, name_unlike_measurement

FIRST_SAMPLES = 1000
MAX_SAMPLES_PER_UPDATE = 20_000
"""The samples in the first update, and the maximum in any. The first is small so that the page appears at once; the
browser keeps asking until it has all."""


@dataclass(frozen=True)
class Known:
    """How much of one run's data a browser already has."""

    reading: int = 0
    """`WatchedRun.reading`."""
    edition: int = 0
    """`WatchedRun.edition`."""
    tasks: int = 0
    samples: int = 0
    has_all: bool = False
    """Whether the server had read all of the run's samples."""

    @property
    def next_end(self) -> int:
        """The maximum number of samples that the browser has after its next update."""
        return self.samples + min(FIRST_SAMPLES + 2 * self.samples, MAX_SAMPLES_PER_UPDATE)


def make_update(runs: Sequence[WatchedRun], known: Sequence[dict[str, Any]]) -> dict[str, Any]:
    """Return each run's new data, whether more is waiting, and the comparisons if they have changed.

    Args:
        known: each run's `known` field from the previous update; empty for the first.
    """
    pairs = []
    for index, run in enumerate(runs):
        browser_state = Known(**known[index]) if known else Known()
        run.refresh(browser_state.next_end)
        pairs.append((run, browser_state if browser_state.reading == run.reading else Known()))

    update: dict[str, Any] = {}
    if any(run.edition != browser_state.edition for run, browser_state in pairs):
        update["comparisons"] = [_compare_with_each(run, runs) for run in runs]

    update["runs"] = [_collect_news(run, browser_state) for run, browser_state in pairs]
    update["more"] = any(
        run.has_unread or len(run.samples.rows) > browser_state.next_end for run, browser_state in pairs
    )
    return update


def _collect_news(run: WatchedRun, browser_state: Known) -> dict[str, Any]:
    sample_count = min(len(run.samples.rows), browser_state.next_end)
    known = Known(run.reading, run.edition, len(run.samples.tasks.rows), sample_count, has_all=not run.has_unread)
    # Groups of only a part of the samples would have wrong counts.
    has_new_failures = known.has_all and known != browser_state
    return {
        "name": run.name,
        "known": asdict(known),
        "now": run.describe_now(),
        "summary": None if browser_state.edition == run.edition else run.summary,
        "failures": run.describe_failures() if has_new_failures else None,
        "tasks": run.samples.tasks.rows[browser_state.tasks :],
        "samples": run.samples.rows[browser_state.samples : browser_state.next_end],
    }


def _compare_with_each(run: WatchedRun, runs: Sequence[WatchedRun]) -> list[dict[str, Any] | None]:
    return [None if other is run else asdict(_compare_runs(other, run)) for other in runs]


def _compare_runs(other: WatchedRun, run: WatchedRun) -> Finding:
    if unlike := name_unlike_measurement(other.statistics, run.statistics):
        return Finding(NOT_MEASURED, f"the two runs have {unlike}, so their scores cannot be compared.")

    for watched in (run, other):
        if reason := explain_untested(watched.statistics):
            return Finding(NOT_MEASURED, f"{watched.name} {reason}.")

    finding = compare_on_test_sets(_select_delivered(other), _select_delivered(run))
    differing = _list_differences(other, run) if finding.sides else []
    if differing:
        return replace(finding, reason=f"{finding.reason} Not measured alike: they differ in {', '.join(differing)}.")
    return finding


def _list_differences(first: WatchedRun, second: WatchedRun) -> list[str]:
    """List what, beside the models, could explain a difference between two runs, as `benchmark compare` does."""
    theirs = second.test_settings
    differing = [key for key, value in first.test_settings.items() if value != theirs.get(key, value)]

    first_prompts, first_tests = _digest_test_tasks(first)
    second_prompts, second_tests = _digest_test_tasks(second)
    if first_tests != second_tests:
        differing.append("tasks")
    elif first_prompts != second_prompts:
        differing.append("prompts")
    return differing + list_differing_conditions(get_provenance(first.statistics), get_provenance(second.statistics))


def _digest_test_tasks(run: WatchedRun) -> tuple[dict[str, int], dict[str, int | None]]:
    """Return by id the checksums of the prompts, and of the tests, that have measured the delivered model."""
    side = _select_delivered(run)
    selecting_set = run.statistics["run"]["split"]["validation_set"]
    selecting_group = selecting_set and name_group(selecting_set)
    tasks = [task for task in map(side.get_task, side.find_greedy().values()) if task.group != selecting_group]
    return {task.id: task.checksum for task in tasks}, {task.id: task.tests_checksum for task in tasks}


def _select_delivered(run: WatchedRun) -> Side:
    best = get_best(run.statistics)
    return Side(run.statistics, run.samples, best, f"by {run.name} {best.moment}")
