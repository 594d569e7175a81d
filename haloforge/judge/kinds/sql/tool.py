"""The built-in tool `sql`, with which a model queries its task's database during an episode."""

from __future__ import annotations

import json

from haloforge.core import records as r
from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text
from haloforge.judge import sandbox
from haloforge.judge.kinds.sql import databases
from haloforge.judge.verifiers.base import Verifier, classify_ending
from haloforge.judge.verifiers.limits import compute_wall_limit_s

MAX_ROWS = 10_000
"""A query with more rows fails."""


def require_database(task: r.Task) -> r.Database:
    """Return the task's database. Raises BadInput if it has none."""
    if not task.database:
        raise BadInput(f'the tool sql needs SQL tasks with a "database", and task {quote_text(task.id)} is none')
    return task.database


def run_query(runner: Verifier, task: r.Task, query: str) -> str:
    """Return the query's rows, one a line. `runner` gives the sandbox and its limits."""
    database = require_database(task)
    snapshot = str(databases.find_snapshot(database.path, database.digest))
    expected_rows = (MAX_ROWS - 100) // 2  # `run_queries` allows twice the expected rows, and 100 more
    request = {"jobs": [(snapshot, str(query), expected_rows)], "duplicates": True, "backwards": False}
    limits = sandbox.Limits(runner.cpu_s, compute_wall_limit_s(runner.cpu_s), runner.memory_mb * sandbox.MIB)

    # Only the one file is mounted. The changed copies beside it are the hidden tests of an SQL task.
    with runner.box({}, limits, [snapshot], flavour=databases.FLAVOUR) as box:
        outcome = box.call(f"{databases.INSIDE}:run_queries", json.dumps(request).encode(), limits)
    status, details = classify_ending(outcome, limits)
    if status:
        raise TimeoutError(details) if status == r.TIMEOUT else RuntimeError(details)

    result = json.loads(outcome.stdout)
    if "rows" not in result:
        raise RuntimeError(result["error"])
    if result["reads_a_secret"]:  # prompts hide such columns too, and results are stored and sent to servers
        raise RuntimeError("the query reads a column of passwords or keys; select the others by name")
    return "\n".join(json.dumps(row, ensure_ascii=False) for row in result["rows"]) or "no rows"
