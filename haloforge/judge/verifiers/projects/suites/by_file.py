"""Suites whose runner is started anew for each verdict, on the test files that reach the place.

A test of the part is a whole file. `setup["passing"]` has the names of the tests in it that passed when it was
recorded, and a verdict wants the runner's word for each of them. The others may fail, so they cost no other test.
In a verdict each file ends with a canary of a random name, which the runner must report as failed.
"""

from __future__ import annotations

import json
import secrets
from abc import abstractmethod
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from haloforge.core import records as r
from haloforge.judge.verifiers.projects.keeper import HOME, Files
from haloforge.judge.verifiers.projects.stored import Part, Project
from haloforge.judge.verifiers.projects.suites.base import (
    CANARY,
    MOST_MESSAGE_CHARACTERS,
    STATUS_OF_ENDING,
    Edit,
    Suite,
    SuiteRun,
    TimeLimit,
    Watching,
)
from haloforge.judge.verifiers.projects.workspace import PROJECT, Workspace, WorkspaceLost

REPORT, REACHED = f"{HOME}/.report", f"{HOME}/.reached"
"""Files for the runner's report, and for the numbers of the counters that were passed."""
WATCHING, REACHES = ".watching", f"{HOME}/.reaches"
"""Files that say what to watch, and what the edited file has reached for."""
CACHE = ".runner-cache"
"""The folder for the runner's translated sources."""


class TestResult(NamedTuple):
    file: str
    name: str
    status: str
    message: str = ""


@dataclass
class Report:
    """What one start of the runner has told."""

    tests: list[TestResult] = field(default_factory=list)
    error: str = ""
    """Of a file that could not be loaded, or of the runner."""
    ending: str = ""
    """The status of a run that a limit ended, or whose code does not parse."""
    counted: set[int] = field(default_factory=set)
    reaches: set[str] = field(default_factory=set)
    cpu_s: float = 0.0

    def explain_failure(self) -> str:
        return self.error or next((one.message for one in self.tests if one.message), "")


class FileSuite(Suite):
    records_tests_alone = True

    def __init__(self, project: Project, part: Part, level: str) -> None:
        super().__init__(project, part, level)
        self._workspace: Workspace | None = None
        self._keeps_cache = False

    @abstractmethod
    def list_test_files(self) -> list[str]:
        """By their paths in the project."""

    @abstractmethod
    def add_counters(self, text: str, numbers: Mapping[int, int]) -> str:
        """A source file that adds a number to REACHED when it gets to the end of that number's line."""

    @abstractmethod
    def add_canary(self, text: str, name: str) -> str:
        """A test file with one more test, which must fail."""

    @abstractmethod
    def write_command(self, files: Sequence[str], names: Sequence[str]) -> list[str]:
        """What runs these files in the part's folder. With `names`, it may leave out their other tests."""

    @abstractmethod
    def parse_report(self, files: Sequence[str], report: str, output: str) -> Report:
        """Args: report, output: what the runner wrote to REPORT, and printed. Their paths begin in the project."""

    def list_own_files(self) -> Files:
        """What the command needs in the sandbox's folder."""
        return {}

    def run(
        self, tests: Sequence[str], edit: Edit | None, limit: TimeLimit, watching: Watching | None = None
    ) -> SuiteRun:
        texts, canary, watched = {edit.path: edit.text} if edit else {}, secrets.token_hex(8), ""
        if watching and edit:
            texts |= {
                file: self.add_canary(self.project.files[file][1].decode(errors="replace"), canary) for file in tests
            }
            settings = {
                "root": PROJECT,
                "file": edit.path,
                "tests": self.list_test_paths(),
                "allowed": watching.allowed,
            }
            watched = json.dumps(settings, default=list)
        report = self.run_files(tests, texts, limit.total_s, watched)
        run = self._compare(tests, report)
        caught = {one.file for one in report.tests if canary in one.name and one.status == r.TESTS_FAILED}
        if watched and run.status == r.PASSED and not caught.issuperset(tests):
            report.reaches.add(CANARY)
        return replace(run, reaches=frozenset(report.reaches))

    def run_trial(self, files: Sequence[str], edit: Edit | None, limit: TimeLimit, names: Sequence[str]) -> SuiteRun:
        """Run an edit of mining's own, with the runner's cache, on the named tests or else on all."""
        texts = {edit.path: edit.text} if edit else {}
        return self._compare(files, self.run_files(files, texts, limit.total_s, names=names, keeps_cache=True), names)

    def _compare(self, files: Sequence[str], report: Report, names: Sequence[str] = ()) -> SuiteRun:
        """With the tests that passed when they were recorded, or the named ones of them."""
        passed = Counter((one.file, one.name) for one in report.tests if one.status == r.PASSED)
        recorded = ((file, name) for file in files for name in self.part.setup["passing"][file])
        missing = Counter((file, name) for file, name in recorded if not names or name in names) - passed
        if not missing:
            return SuiteRun(report.ending or r.PASSED, len(files), cpu_s=report.cpu_s)
        file = next(iter(missing))[0]
        own = (one for one in report.tests if one.file == file and (file, one.name) in missing)
        message = next((f"{one.name}: {one.message}" for one in own if one.message), report.error)
        status, count = report.ending or r.TESTS_FAILED, files.index(file)
        failures = tuple(name for _, name in missing)
        return SuiteRun(status, count, file, message[:MOST_MESSAGE_CHARACTERS], report.cpu_s, failures=failures)

    def run_files(
        self,
        files: Sequence[str],
        texts: Mapping[str, str],
        limit_s: float,
        watched: str = "",
        names: Sequence[str] = (),
        keeps_cache: bool = False,
    ) -> Report:
        """Start the runner once.

        Args:
            texts: stand in place of some of the project's files.
            watched: the text of WATCHING.
            keeps_cache: CACHE stays for the next such run. It holds the original code, so other runs get a new sandbox.
        """
        workspace, variables = self._open(keeps_cache), self.part.environment.variables
        try:
            for path, text in texts.items():
                workspace.call("write", self.encode(path, text))
            if watched:
                workspace.call("write", {WATCHING: (0o644, watched.encode())})
            command, read = self.write_command(files, names), [REPORT, REACHED, REACHES]
            reply = workspace.call("run", command, self.folder, variables, limit_s, read, limit_s=limit_s)
            workspace.call("restore")
        except WorkspaceLost as e:
            self.close()
            return Report(error=str(e), ending=r.RUNTIME_ERROR)
        if reply["ending"]:
            words = f"it was ended by its {reply['ending']} limit"
            return Report(error=words, ending=STATUS_OF_ENDING[reply["ending"]], cpu_s=reply["cpu_s"])
        root = f"{workspace.home}/{PROJECT}/"
        report = self.parse_report(files, reply["texts"][0].replace(root, ""), reply["output"].replace(root, ""))
        report.counted = {int(word) for word in reply["texts"][1].split() if word.isdecimal()}
        report.reaches = set(reply["texts"][2].splitlines())
        report.cpu_s = reply["cpu_s"]
        return report

    def close(self) -> None:
        if self._workspace is not None:
            self._workspace.close()
            self._workspace = None

    def _open(self, keeps_cache: bool) -> Workspace:
        if self._workspace is None or not self._workspace.lives or keeps_cache != self._keeps_cache:
            self.close()
            environment, files = self.part.environment, self.list_files() | self.list_own_files()
            self._workspace = Workspace(self.level, files, environment.shown, environment.hidden, [CACHE] * keeps_cache)
            self._keeps_cache = keeps_cache
        return self._workspace
