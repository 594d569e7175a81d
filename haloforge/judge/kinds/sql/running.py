"""Runs queries in a sandbox (inside.py is the other end), and reads their results."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from haloforge.core import records as r
from haloforge.judge.kinds.sql import databases, inside
from haloforge.judge.kinds.sql.comparing import Rows, Rule
from haloforge.judge.sandbox import WALL_LIMIT, Limits, Sandbox
from haloforge.judge.verifiers.base import classify_ending
from haloforge.judge.verifiers.limits import retry_if_idle

Job = tuple[Path, str, int | None]
"""A database, a query, and the expected number of rows."""
RawRun = tuple[list[str], str, str, str | None, float]
"""A line for each job that has ended; then the run's status, details, `ended_by` and CPU seconds. JSON can hold it."""
_FAILURES = {
    inside.INVALID: (r.COMPILE_ERROR, "is not valid on this database"),
    inside.FAILED: (r.RUNTIME_ERROR, "fails"),
    inside.FORBIDDEN: (r.WRONG_ANSWER, "does more than read the database"),
    inside.TOO_MANY_ROWS: (r.WRONG_ANSWER, "gives far more rows than expected"),
    inside.NO_MEMORY: (r.MEMORY_LIMIT, "needs too much memory"),
}


@dataclass(frozen=True, slots=True)
class QueryResult:
    """What a query gave on one database: rows, or a failing status with its reason."""

    rows: Rows = ()
    repeats_a_row: bool = False
    """Whether duplicates were left out of `rows`, as they are unless the rule counts them."""
    reads_a_table: bool = False
    reads_a_secret: bool = False
    status: str = ""
    details: str = ""
    error: str | None = None
    was_idle: bool = False


def run_queries(box: Sandbox, jobs: Sequence[Job], rule: Rule, limits: Limits) -> tuple[list[QueryResult], float]:
    """Run the jobs under one limit. Return their results and CPU seconds."""
    run, _ = call_queries(box, jobs, rule, limits)
    return parse_run(run, len(jobs))


def call_queries(
    box: Sandbox, jobs: Sequence[Job], rule: Rule, limits: Limits, backwards: bool = False
) -> tuple[RawRun, bool]:
    """Run the jobs under one limit. Return the run, and whether each of them gave rows."""
    request = {
        "jobs": [(str(path), *rest) for path, *rest in jobs],
        "duplicates": rule.duplicates,
        "backwards": backwards,
    }
    outcome = retry_if_idle(lambda: box.call(f"{databases.INSIDE}:run_queries", json.dumps(request).encode(), limits))
    lines = [line.decode() for line in outcome.stdout.split(b"\n")[:-1]]
    worked = outcome.ok and all(line.startswith('{"rows"') for line in lines)
    return (lines, *classify_ending(outcome, limits), outcome.ended_by, outcome.cpu_s), worked


def parse_run(run: RawRun, job_count: int) -> tuple[list[QueryResult], float]:
    """Return a result for each job, and the CPU seconds. Jobs that did not end get the run's failure."""
    lines, status, details, ended_by, cpu_s = run
    results = [_parse_result(line) for line in lines]
    ended = QueryResult(status=status or r.RUNTIME_ERROR, details=details, was_idle=ended_by == WALL_LIMIT)
    return results + [ended] * (job_count - len(results)), cpu_s


def _parse_result(line: str) -> QueryResult:
    parsed = json.loads(line, object_hook=lambda value: bytes.fromhex(value["hex"]) if "hex" in value else value)
    if "rows" in parsed:
        rows = parse_rows(parsed["rows"])
        return QueryResult(rows, parsed["repeats_a_row"], parsed["reads_a_table"], parsed["reads_a_secret"])
    status, details = _FAILURES[parsed["failure"]]
    return QueryResult(status=status, details=details, error=parsed["error"])


def parse_rows(rows: Sequence[Sequence[object]]) -> Rows:
    return list(map(tuple, rows))
