"""Suites that start their test runner afresh for each verdict, on the test files that cover the edited lines.

Here one "test" of the part is a whole file. `setup["passing"]` names the test cases in it that passed during recording,
and the runner must report each of them as passed. The file's other cases may fail without affecting the verdict.
For a verdict, each file ends with a canary: a randomly named test that the runner must report as failed.

Only "trials", the mutants that mining itself generates, share a warm runner that stays loaded.
"""

from __future__ import annotations

import contextlib
import json
import secrets
from abc import abstractmethod
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from haloforge.core import records as r
from haloforge.judge.kinds.project.stored import Part, Project
from haloforge.judge.kinds.project.suites.base import (
    CANARY,
    MAX_MESSAGE_CHARACTERS,
    STATUS_OF_ENDING,
    Edit,
    Suite,
    SuiteRun,
    TimeLimit,
    Watching,
)
from haloforge.judge.kinds.project.workspace import PROJECT, Workspace, WorkspaceLost
from haloforge.judge.kinds.project.workspace_server import HOME, TIMEOUT, Files, Reply

REPORT = f"{HOME}/.report"
"""The file for the runner's report."""
REACHED = f"{HOME}/.reached"
"""The file to which instrumented code writes the numbers of the coverage counters that it hit."""
WATCHING = ".watching"
"""The file with the settings of a watched run, as JSON."""
REACHES = f"{HOME}/.reaches"
"""The file that lists the edited code's suspicious accesses."""
ERRORS = f"{HOME}/.errors"
"""The file of the errors outside of tests. Each line has a source and a message, as JSON."""
CACHE = ".runner-cache"
"""The folder for the runner's transpiled sources."""


class Command(NamedTuple):
    start: list[str]
    arguments: list[str]
    warm_start: list[str] | None = None
    """Starts a server that takes one list of arguments after another, if the runner can do that."""


class TestResult(NamedTuple):
    file: str
    name: str
    status: str
    message: str = ""


@dataclass
class Report:
    """The results of one invocation of the test runner."""

    tests: list[TestResult] = field(default_factory=list)
    error: str = ""
    """The error of a file that could not be loaded, or of the runner."""
    ending: str = ""
    """The status if the run hit a limit or its code does not parse; else ""."""
    counted: set[int] = field(default_factory=set)
    reaches: set[str] = field(default_factory=set)
    errors: dict[str, str] = field(default_factory=dict)
    cpu_s: float = 0.0

    def explain_failure(self) -> str:
        messages = (test.message for test in self.tests if test.message)
        return self.error or next(messages, "")


class FileSuite(Suite):
    records_tests_alone = True

    def __init__(self, project: Project, part: Part, level: str) -> None:
        super().__init__(project, part, level)
        self._workspace: Workspace | None = None
        self._is_for_trials = False
        self._is_warm = False
        self._may_stay_warm = True
        self._unconfirmed: dict[tuple[tuple[str, ...], tuple[str, ...]], TimeLimit] = {}
        """(files, test names) → time limit, for the trials that failed in a warm runner."""

    @abstractmethod
    def list_test_files(self) -> list[str]:
        """List the test files by their paths in the project."""

    @abstractmethod
    def add_counters(self, text: str, numbers: Mapping[int, int]) -> str:
        """Instrument a source file to add a number to REACHED at the end of that number's line."""

    @abstractmethod
    def add_canary(self, text: str, name: str) -> str:
        """Return the test file with one more test, which must fail with the message "canary"."""

    @abstractmethod
    def write_command(self, files: Sequence[str], names: Sequence[str]) -> Command:
        """Return the command that runs these files in the part's folder. It may skip tests outside `names`, if any."""

    @abstractmethod
    def parse_report(self, files: Sequence[str], report: str, output: str) -> Report:
        """Parse the runner's REPORT file and its output. Paths in both are relative to the project."""

    def list_own_files(self) -> Files:
        """Return the files that the command needs in the sandbox's folder."""
        return {}

    def run(
        self, tests: Sequence[str], edit: Edit | None, limit: TimeLimit, watching: Watching | None = None
    ) -> SuiteRun:
        texts = {edit.path: edit.text} if edit else {}
        canary = secrets.token_hex(8)
        watched = ""
        if watching and edit:
            for file in tests:
                texts[file] = self.add_canary(self.project.files[file][1].decode(errors="replace"), canary)
            paths = {"root": PROJECT, "file": edit.path, "tests": self.list_test_paths()}
            watched = json.dumps({**paths, "allowed": watching.allowed}, default=list)

        report = self.run_files(tests, texts, limit.total_s, watched)
        run = self._compare(tests, report)
        failed_canaries = [test for test in report.tests if canary in test.name and test.status == r.TESTS_FAILED]
        every_canary_failed = {test.file for test in failed_canaries}.issuperset(tests)
        if watched and run.status == r.PASSED and not every_canary_failed:
            report.reaches.add(CANARY)

        errors = {source.replace(canary, "canary"): message for source, message in report.errors.items()}
        for test in failed_canaries:  # a runner blames a stray error on the test that is running
            stray_lines = [line for line in test.message.split("\n") if not line.endswith("canary")]
            if stray_lines:
                errors[f"at the end of {test.file}"] = "\n".join(stray_lines)
        return replace(run, reaches=frozenset(report.reaches), errors=errors)

    def run_trial(self, files: Sequence[str], edit: Edit | None, limit: TimeLimit, names: Sequence[str]) -> SuiteRun:
        """Run one of mining's mutants on the named tests, or on all. Failures need `confirm_trials`."""
        texts = {edit.path: edit.text} if edit else {}
        report = self.run_files(files, texts, limit.total_s, names=names, is_trial=True)
        run = self._compare(files, report, names)

        mutant_failed = edit and run.status != r.PASSED
        if mutant_failed and self._may_stay_warm and self.write_command(files, names).warm_start:
            self._unconfirmed[tuple(files), tuple(names)] = limit
        return run

    def confirm_trials(self) -> bool:
        """Whether the tests that failed in the warm runner still pass there on the original code.

        If not, state such as an open port survives between runs. The failures are then meaningless, and each later
        trial starts a fresh runner.
        """
        failed = self._unconfirmed
        self._unconfirmed = {}
        runs = (self.run_trial(files, None, limit, names) for (files, names), limit in failed.items())
        if all(run.status == r.PASSED for run in runs):
            return True
        self._may_stay_warm = False
        self.close()
        return False

    def _compare(self, files: Sequence[str], report: Report, names: Sequence[str] = ()) -> SuiteRun:
        """Check that the tests which passed during recording passed again. With `names`, only these are checked."""
        passed = Counter((test.file, test.name) for test in report.tests if test.status == r.PASSED)
        expected: Counter[tuple[str, str]] = Counter()
        for file in files:
            for name in self.part.setup["passing"][file]:
                if not names or name in names:
                    expected[file, name] += 1
        missing = expected - passed
        if not missing:
            return SuiteRun(report.ending or r.PASSED, len(files), cpu_s=report.cpu_s)

        file, _ = next(iter(missing))
        message = report.error
        for test in report.tests:
            is_missing = test.file == file and (file, test.name) in missing
            if is_missing and test.message:
                message = f"{test.name}: {test.message}"
                break

        status = report.ending or r.TESTS_FAILED
        files_passed = files.index(file)
        failures = tuple(name for _, name in missing)
        return SuiteRun(status, files_passed, file, message[:MAX_MESSAGE_CHARACTERS], report.cpu_s, failures=failures)

    def run_files(
        self,
        files: Sequence[str],
        texts: Mapping[str, str],
        limit_s: float,
        watched: str = "",
        names: Sequence[str] = (),
        is_trial: bool = False,
    ) -> Report:
        """Run the test files once.

        Args:
            texts: path → text, to replace some of the project's files.
            watched: the content of WATCHING.
            is_trial: keep CACHE and the runner for the next trial. Both hold the original code, so any other run gets a
                new sandbox.
        """
        workspace = self._open(is_trial)
        variables = self.part.environment.variables
        was_warm = self._is_warm
        command = self.write_command(files, names)
        result_files = [REPORT, REACHED, REACHES, ERRORS]
        should_warm_up = is_trial and self._may_stay_warm and not was_warm

        try:
            if should_warm_up and command.warm_start:
                ready = workspace.call("serve", command.warm_start, self.folder, variables, limit_s, limit_s=limit_s)
                self._is_warm = ready["ready"]

            for path, text in texts.items():
                workspace.call("write", self.encode(path, text))
            if watched:
                workspace.call("write", {WATCHING: (0o644, watched.encode())})

            if self._is_warm:
                reply = workspace.call("rerun", json.dumps(command.arguments), limit_s, result_files, limit_s=limit_s)
                self._is_warm = reply["ready"]
            else:
                argv = command.start + command.arguments
                reply = workspace.call("run", argv, self.folder, variables, limit_s, result_files, limit_s=limit_s)
            workspace.call("restore")
        except WorkspaceLost as e:
            self.close()
            return Report(error=str(e), ending=r.RUNTIME_ERROR)

        # The warm runner died without a report, perhaps because of an earlier trial. Retry with a new one.
        runner_died = was_warm and not self._is_warm
        if runner_died and not reply["texts"][0] and reply["ending"] != TIMEOUT:
            return self.run_files(files, texts, limit_s, watched, names, is_trial)
        return self._read_reply(files, reply, f"{workspace.home}/{PROJECT}/")

    def _read_reply(self, files: Sequence[str], reply: Reply, root: str) -> Report:
        if reply["ending"]:
            limit_message = f"it was ended by its {reply['ending']} limit"
            return Report(error=limit_message, ending=STATUS_OF_ENDING[reply["ending"]], cpu_s=reply["cpu_s"])

        report_text, reached, reaches, errors = reply["texts"]
        report = self.parse_report(files, report_text.replace(root, ""), reply["output"].replace(root, ""))
        report.counted = {int(word) for word in reached.split() if word.isdecimal()}
        report.reaches = set(reaches.replace(root, "").splitlines())
        for line in errors.replace(root, "").split("\n"):
            with contextlib.suppress(ValueError, TypeError, RecursionError):  # the answer may have written it
                source, message = json.loads(line)
                report.errors.setdefault(str(source), str(message))
        report.cpu_s = reply["cpu_s"]
        return report

    def close(self) -> None:
        if self._workspace is not None:
            self._workspace.close()
            self._workspace = None
            self._is_warm = False

    def _open(self, is_trial: bool) -> Workspace:
        if self._workspace is None or not self._workspace.lives or is_trial != self._is_for_trials:
            self.close()
            environment = self.part.environment
            files = self.list_files() | self.list_own_files()
            unwatched = [CACHE] if is_trial else []
            self._workspace = Workspace(self.level, files, environment.shown, environment.hidden, unwatched)
            self._is_for_trials = is_trial
        return self._workspace
