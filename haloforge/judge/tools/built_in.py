"""The tools `python`, `sql` and `run`. Each call gets a fresh sandbox.

Of its task, a call gets only the language or the database. So no tool can see a test or the reference.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from haloforge.core import records as r
from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text
from haloforge.core.records import Task
from haloforge.judge.answers.detect import parse_language, parse_other_language
from haloforge.judge.kinds.program.execution import OutputRunner
from haloforge.judge.kinds.sql.tool import require_database, run_query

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
    name = task.language or str(task.metadata.get("language") or "")
    return parse_language(name) or parse_other_language(name)


class BuiltInTools:
    """The limits are `Verifier`'s arguments, `python_packages` and `python`."""

    def __init__(self, limits: Mapping[str, Any]) -> None:
        self._runner = OutputRunner(**limits)

    def check(self, name: str, task: Task) -> None:
        """Raise BadInput if the tool cannot serve the task, and MissingTool if this machine cannot run it."""
        language = find_language(task)
        if name == "sql":
            require_database(task)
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
            "sql": partial(run_query, self._runner, task),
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
