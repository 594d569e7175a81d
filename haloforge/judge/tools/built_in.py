"""The tools `python`, `sql` and `run`. Each call gets a fresh sandbox.

Of its task, a call gets only the language or the database. So no tool can see a test or the reference.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from haloforge.core import records as r
from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text
from haloforge.core.records import Task
from haloforge.judge import sandbox
from haloforge.judge.answers.detect import parse_language
from haloforge.judge.kinds.program.execution import OutputRunner
from haloforge.judge.kinds.sql import databases
from haloforge.judge.verifiers.base import classify_ending
from haloforge.judge.verifiers.limits import compute_wall_limit_s

MAX_ROWS = 10_000
"""A query with more rows fails."""
_NOTEBOOK = """\
import ast, math
tree = ast.parse({code!r})
last = tree.body.pop() if tree.body and isinstance(tree.body[-1], ast.Expr) else None
names = {{"__name__": "__main__", "math": math}}
exec(compile(tree, "<python>", "exec"), names)
if last:
    value = eval(compile(ast.Expression(last.value), "<python>", "eval"), names)
    if value is not None:
        print(value)
"""
"""Runs code as a notebook does. Small models often leave out `print` and `import math`."""


def _describe(name: str, description: str, optional: str = "", **parameters: str) -> dict[str, Any]:
    properties = {key: {"type": "string", "description": text} for key, text in parameters.items()}
    required = [key for key in parameters if key != optional]
    arguments = {"type": "object", "properties": properties, "required": required}
    return {"type": "function", "function": {"name": name, "description": description, "parameters": arguments}}


SCHEMAS = {
    "python": _describe(
        "python", "Run Python code. Returns what it prints, and the value of its last expression.", code="The code."
    ),
    "sql": _describe("sql", "Run a SELECT query on the SQLite database. Returns its rows.", query="The query."),
    "run": _describe(
        "run",
        "Build a whole program in the task's language, and run it. Returns what it prints.",
        optional="stdin",
        code="The program.",
        stdin="Its standard input.",
    ),
}


def find_language(task: Task) -> str | None:
    """Return the task's language. A task of a reward function has it only among its columns."""
    return parse_language(task.language or str(task.metadata.get("language") or ""))


class BuiltInTools:
    """The limits are `Verifier`'s arguments, and `python_packages`."""

    def __init__(self, limits: Mapping[str, Any]) -> None:
        self._runner = OutputRunner(**limits)

    def check(self, name: str, task: Task) -> None:
        """Raise BadInput if the tool cannot serve the task, and MissingTool if this machine cannot run it."""
        language = find_language(task)
        if name == "sql" and not task.database:
            raise BadInput(f'the tool sql needs SQL tasks with a "database", and task {quote_text(task.id)} is none')
        if name == "run" and language not in self._runner.rows:
            raise BadInput(
                f'the tool run needs tasks with a "language", one of {", ".join(self._runner.rows)}; '
                f"task {quote_text(task.id)} has {language or 'none'}"
            )
        self._runner.prepare([str(language)] if name == "run" else [])

    def bind(self, name: str, task: Task) -> Callable[..., str]:
        """Return the tool as a function of the model's arguments."""
        tools: dict[str, Callable[..., str]] = {
            "python": self._python,
            "sql": partial(self._sql, task.database),
            "run": partial(self._run, find_language(task)),
        }
        return tools[name]

    def close(self) -> None:
        self._runner.cleanup()

    def _python(self, code: str) -> str:
        return self._run("python", _NOTEBOOK.format(code=str(code)))

    def _run(self, language: str | None, code: str, stdin: str = "") -> str:
        stdout, result = self._runner.run_once(str(code), language, str(stdin))
        printed = stdout.decode(errors="replace").rstrip()
        if result.status == r.PASSED:
            return printed

        problem = "\n".join(filter(None, (printed, result.details.removeprefix("case 1 of 1: "), result.error)))
        raise TimeoutError(problem) if result.status == r.TIMEOUT else RuntimeError(problem)

    def _sql(self, database: r.Database | None, query: str) -> str:
        assert database is not None, "`check` has refused a task without one"
        runner = self._runner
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
