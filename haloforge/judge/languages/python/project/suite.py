"""Run a mined Python project's tests. The test command starts once, and becomes a server that forks (see inside/)."""

from __future__ import annotations

import contextlib
import json
import secrets
import stat
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from haloforge.core import records as r
from haloforge.judge.kinds.project.stored import Part, Project
from haloforge.judge.kinds.project.suites.base import (
    CANARY,
    SKIPPED,
    START_S,
    STATUS_OF_ENDING,
    Edit,
    Recorded,
    Suite,
    SuiteBroken,
    SuiteRun,
    TimeLimit,
    Watching,
    quote_end,
)
from haloforge.judge.kinds.project.workspace import PROJECT, Workspace, WorkspaceLost
from haloforge.judge.kinds.project.workspace_server import EVENTS, HOME, Files, Reply
from haloforge.judge.languages.python.project import inside

INSIDE = "haloforge_inside"
WHOLE_COMMAND = "the test command"
"""The only test of a command that uses neither pytest nor unittest. It is started anew for each verdict."""
TESTS_PER_JOB = 250
"""The batch size while tests are recorded."""
_SITECUSTOMIZE = f"import os\nif 'HALOFORGE_INSIDE' in os.environ:\n    import {INSIDE}.starting\n"
_VARIABLES = {
    "HALOFORGE_INSIDE": HOME,
    "PYTEST_PLUGINS": f"{INSIDE}.with_pytest",
    "PYTHONDONTWRITEBYTECODE": "1",  # a .pyc file would contain the original code
    "PYTHONHASHSEED": "0",
}
_STATUSES = {"passed": r.PASSED, "failed": r.TESTS_FAILED, "skipped": SKIPPED}
Event = dict[str, Any]


class PythonSuite(Suite):
    """The suite of a Python project.

    The keys of `part.setup`:
        doctests: the modules that have examples.
        preload: the modules that tests import while they run.
        broken: the test files that are not imported.
        import_s: the time limit for one import.
        processes: only for WHOLE_COMMAND, the number of Python processes that it runs.
    """

    def __init__(self, project: Project, part: Part, level: str) -> None:
        super().__init__(project, part, level)
        self._workspace: Workspace | None = None
        self._records = False
        self._known: set[str] = set()

    def discover(self) -> list[Event]:
        """Restart the server with line tracing, and return its events about tests and imports."""
        self.close()
        self._records = True
        return self._start()

    def preload(self, modules: Sequence[str]) -> list[Event]:
        """Have the server import these modules too, and return its events."""
        job = json.dumps({"preload": modules}).encode()
        return _parse_events(self._open().call("ask", job, {}, START_S, START_S, True, limit_s=START_S)["events"])

    def record(self, tests: Sequence[str], limit_s: float, events: list[Event]) -> Iterator[Recorded]:
        """Run all these tests, even after failures. Events that belong to no test are appended to `events`."""
        remaining = list(tests)
        while remaining:
            if remaining == [WHOLE_COMMAND]:
                yield self._record_command(limit_s)
                return
            batch = remaining[:TESTS_PER_JOB]
            reply, received = self._ask(batch, None, TimeLimit(limit_s, limit_s * len(batch)), records=self._records)
            results = [event for event in received if "test" in event]
            events += [event for event in received if "test" not in event]
            for event in results:
                status = _STATUSES[event["outcome"]]
                yield Recorded(event["test"], status, event["message"], event["seconds"], event["lines"])

            reported = {event["test"] for event in results}
            remaining = [test for test in remaining if test not in reported]
            if reply["status"] == _LOST and len(batch) > 1:  # some test ended the sandbox: bisect to find it
                yield from self.record(batch[: len(batch) // 2], limit_s, events)
                remaining = remaining[len(batch) // 2 :]
            elif len(results) < len(batch):
                ended_early = reply["ending"] or reply["status"] or not results
                if ended_early:  # the first test without a result is to blame
                    status, message = _explain_end(reply)
                    yield Recorded(remaining.pop(0), status, message, 0.0, {})

    def stop_tracing(self) -> None:
        self._records = False

    def run(
        self, tests: Sequence[str], edit: Edit | None, limit: TimeLimit, watching: Watching | None = None
    ) -> SuiteRun:
        if "processes" in self.part.setup:
            return self._run_command(edit, limit.total_s)[0]

        self._open()
        known_tests = [test for test in tests if test in self._known]
        if not known_tests:
            raise SuiteBroken(f"the project {self.project.name} no longer has the test {tests[0]}; mine it again")

        nonce = secrets.token_hex(16)
        reply, events = self._ask(known_tests, edit, limit, nonce=nonce, watching=watching)
        error = next((event["syntax_error"] for event in events if "syntax_error" in event), "")
        if error:
            return SuiteRun(r.COMPILE_ERROR, message=str(error), cpu_s=reply["cpu_s"])

        passed = {event.get("test") for event in events if event.get("outcome") == "passed"}
        not_passed = [test for test in known_tests if test not in passed]
        failed = next((event for event in events if event.get("outcome", "passed") != "passed"), None)
        errors = {str(event["error"]): str(event.get("message")) for event in events if "error" in event}

        status, message = _explain_end(reply)
        culprit = not_passed[0] if not_passed else ""
        if failed:
            status = r.TESTS_FAILED
            message = str(failed.get("message") or "the test was skipped")
            culprit = str(failed.get("test"))
        elif not not_passed and {"nonce": nonce} in events:
            if reply["ending"]:
                errors["after the tests"] = message
            status = r.PASSED
            message = ""

        reaches = frozenset(str(event["reach"]) for event in events if "reach" in event)
        return SuiteRun(
            status,
            passed=len(known_tests) - len(not_passed),
            failed=culprit,
            message=message,
            cpu_s=reply["cpu_s"],
            reaches=reaches,
            errors=errors,
        )

    def list_lost(self, tests: Sequence[str]) -> list[str]:
        """Return the tests that no longer exist, ignoring parameter ids, which may differ at each start."""
        if "processes" in self.part.setup:
            return []
        self._open()
        names = {test.partition("[")[0] for test in self._known}
        return [test for test in tests if test.partition("[")[0] not in names]

    def close(self) -> None:
        if self._workspace is not None:
            self._workspace.close()
            self._workspace = None

    def _ask(
        self,
        tests: Sequence[str],
        edit: Edit | None,
        limit: TimeLimit,
        records: bool = False,
        nonce: str = "",
        watching: Watching | None = None,
    ) -> tuple[Reply, list[Event]]:
        """Run a job, and return the reply and its events. A job with a `nonce` stops at the first failure."""
        job = {"tests": tests, "records": records, "stops": bool(nonce), "nonce": nonce, "function": None}
        job["watching"] = watching and {"allowed": watching.allowed, "canary": CANARY}
        if edit:
            text = "\n".join(edit.text.split("\n")[edit.lines.start - 1 : edit.lines.stop - 1])
            job["function"] = {"path": edit.path, "first": edit.lines.start, "name": edit.function, "text": text}
        files = self.encode(edit.path, edit.text) if edit else {}

        workspace = self._open()
        try:
            reply = workspace.call(
                "ask", json.dumps(job, default=list).encode(), files, *limit, False, limit_s=limit.total_s
            )
        except WorkspaceLost:
            self.close()
            return {"status": _LOST, "ending": "", "cpu_s": 0.0}, []
        return reply, _parse_events(reply["events"])

    def _open(self) -> Workspace:
        if self._workspace is not None and not self._workspace.lives:
            self.close()
        if self._workspace is None:
            self._start()
        assert self._workspace is not None
        return self._workspace

    def _start(self) -> list[Event]:
        environment = self.part.environment
        files = self.list_files() | self._list_own_files()
        workspace = self._workspace = Workspace(self.level, files, environment.shown, environment.hidden)
        if "processes" in self.part.setup:
            return []

        try:
            reply = workspace.call("serve", *self._describe_command(), START_S, limit_s=START_S)
            if not reply["ready"] and (reply["code"] or not self._records):
                how = f"end by a {reply['ending']} limit" if reply["ending"] else "fail"
                raise SuiteBroken(f"the tests of {self.project.name} {how} at their start:{quote_end(reply['output'])}")
        except BaseException:
            self.close()
            raise

        events = _parse_events(reply["events"])
        self._known = set()
        for event in events:
            self._known.update(event.get("tests", ()), event.get("doctests", ()))
        return events

    def _describe_command(self) -> tuple[list[str], str, dict[str, str]]:
        variables = _VARIABLES | self.part.environment.variables
        variables["PYTHONPATH"] = f"{HOME}/inside:{variables.get('PYTHONPATH', '')}".rstrip(":")
        return self.part.environment.command, self.folder, variables

    def _list_own_files(self) -> Files:
        defaults = {"doctests": [], "preload": [], "broken": [], "test_files": self.list_test_paths()}
        settings = {**defaults, **self.part.setup, "project": PROJECT, "records": self._records}
        texts = {"settings.json": json.dumps(settings), "sitecustomize.py": _SITECUSTOMIZE}
        for file in Path(inside.__file__).parent.glob("*.py"):
            texts[f"{INSIDE}/{file.name}"] = file.read_text("utf-8").replace(inside.__name__, INSIDE)
        return {f"inside/{name}": (stat.S_IFREG | 0o644, text.encode()) for name, text in texts.items()}

    def _run_command(self, edit: Edit | None, limit_s: float) -> tuple[SuiteRun, list[Event]]:
        workspace = self._open()
        try:
            workspace.call("write", self.encode(edit.path, edit.text) if edit else {})
            reply = workspace.call("run", *self._describe_command(), limit_s, [EVENTS], limit_s=limit_s)
            workspace.call("restore")
        except WorkspaceLost as e:
            self.close()
            return SuiteRun(r.RUNTIME_ERROR, message=str(e)), []

        ended = [event for event in _parse_events(reply["texts"][0]) if "ended" in event]
        has_failed = reply["code"] or reply["ending"]
        if not has_failed and len(ended) >= self.part.setup["processes"]:
            return SuiteRun(r.PASSED, 1, cpu_s=reply["cpu_s"]), ended
        status = STATUS_OF_ENDING.get(reply["ending"], r.TESTS_FAILED)
        last_line = reply["output"].strip().rpartition("\n")[2]
        return SuiteRun(status, 0, WHOLE_COMMAND, message=last_line, cpu_s=reply["cpu_s"]), ended

    def _record_command(self, limit_s: float) -> Recorded:
        run, ended = self._run_command(None, limit_s)
        lines: dict[str, list[int]] = {}
        for event in ended:
            for path, numbers in event["lines"].items():
                lines.setdefault(path, []).extend(numbers)
        return Recorded(WHOLE_COMMAND, run.status, run.message, run.cpu_s, lines)


_LOST = -1
"""Stands in for a fork's exit status when the whole sandbox has ended."""


def _explain_end(reply: Reply) -> tuple[str, str]:
    """Return the status and message for a fork that did not report all its tests."""
    if reply["ending"]:
        return STATUS_OF_ENDING[reply["ending"]], f"it was ended by its {reply['ending']} limit"
    return r.RUNTIME_ERROR, "it took the sandbox down" if reply["status"] == _LOST else "the process ended early"


def _parse_events(text: str) -> list[Event]:
    """Parse JSON lines and skip malformed ones: the answer may have written some."""
    events = []
    for line in text.split("\n"):
        with contextlib.suppress(ValueError, RecursionError):
            event = json.loads(line)
            if isinstance(event, dict) and isinstance(event.get("test", ""), str):
                events.append(event)
    return events
