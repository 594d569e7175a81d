"""Suites for Rust and Go: tests are built in one sandbox and run in another, each test in its own process.

The build sandbox keeps the compiler's cache and sees the dependencies. No answer runs there, so none can change the
cache or read the compiled original from it.

A verdict has three steps:
1. The tests run with their source files blanked, since these contain the expected values.
2. One test runs again as the canary. A special random value of an environment variable makes it fail at its end, after
   the answer has run. The variable is also set in the other runs, so the answer cannot recognise this one.
3. The tests of each target run together in one process, as the language's own tool runs them.
"""

from __future__ import annotations

import base64
import secrets
import stat
from abc import abstractmethod
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import groupby
from typing import NamedTuple

from haloforge.core import records as r
from haloforge.judge.kinds.project import layout
from haloforge.judge.kinds.project.stored import Part, Project
from haloforge.judge.kinds.project.suites.base import (
    CANARY,
    MAX_MESSAGE_CHARACTERS,
    START_S,
    STATUS_OF_ENDING,
    USES_TESTS,
    Edit,
    Suite,
    SuiteBroken,
    SuiteRun,
    TimeLimit,
    Watching,
)
from haloforge.judge.kinds.project.workspace import PROJECT, Workspace, WorkspaceLost
from haloforge.judge.kinds.project.workspace_server import HOME, Files, Reply

LIST_S = 60.0
MAX_CANARY_TRIES = 20
MAX_KEPT_BUILDS = 4
MAX_TESTS_TOGETHER = 500
"""The most tests that run in one process, because their names must fit into one argument of a command."""
CANARY_VARIABLE = "HALOFORGE_RUN"
READS_TESTS = "reads the tests' source files"
BUILD_MULTIPLE = 3.0
"""The time limit of an answer's build, as a multiple of the project's first build."""
MIN_BUILD_S = 30.0
"""The floor of that limit."""


class Binary(NamedTuple):
    path: str
    """The path in the sandbox's folder."""
    folder: str
    """Where its tests run."""


class BuildError(NamedTuple):
    path: str
    """The path in the project; "" if the error is not located in a project file."""
    line: int
    message: str


@dataclass
class Built:
    """The result of a build. Each target (a crate's library or test file, a Go package) gives one test binary."""

    binaries: dict[str, Binary] = field(default_factory=dict)
    """Target → its test binary."""
    programs: list[str] = field(default_factory=list)
    """Other executables, which tests may start."""
    errors: list[BuildError] = field(default_factory=list)
    output: str = ""
    cpu_s: float = 0.0


def _get_target(test: str) -> str:
    return test.rpartition(" ")[0]


class CompiledSuite(Suite):
    """A suite of compiled tests. A test's id is its target, a space, and its name."""

    records_tests_alone = True
    unwatched: tuple[str, ...] = ()
    """The compiler's folders that persist between builds."""
    list_flags: tuple[str, ...] = ()

    def __init__(self, project: Project, part: Part, level: str) -> None:
        super().__init__(project, part, level)
        self._builder: Workspace | None = None
        self._runner: Workspace | None = None
        self._binaries: dict[str, Binary] = {}
        self._installed: Files = {}
        self._originals: dict[tuple[str, ...], tuple[Built, Files]] = {}
        self._build_s = START_S
        self._canary_value = secrets.token_hex(8)
        self.first_build = Built()

    @abstractmethod
    def compile(self, targets: Collection[str] | None) -> Built:
        """Build these targets, or all that can be built, by `run_compiler`."""

    @abstractmethod
    def explain_no_build(self, built: Built) -> str:
        """Explain why the unchanged project could not be built, and what to do."""

    @abstractmethod
    def parse_names(self, listed: str) -> list[str]:
        """Return the tests in what a binary prints with `list_flags`."""

    @abstractmethod
    def select_tests(self, names: Sequence[str]) -> list[str]:
        """Return the flags with which a binary runs these tests."""

    @abstractmethod
    def parse_outcome(self, name: str, output: str) -> tuple[str, str]:
        """Parse status and message from the binary's output. A test passes only if the runner reports so."""

    @abstractmethod
    def has_tests(self, path: str) -> bool:
        """Whether a source file of the project holds tests."""

    @abstractmethod
    def list_target_files(self, target: str) -> list[str]:
        """Return the source files that may contain a target's tests."""

    @abstractmethod
    def plant_canary(self, text: str, name: str, value: str) -> str:
        """Edit a file so that this test, if it is there, fails at its end when CANARY_VARIABLE has this value."""

    def needs_tests_to_build(self, edit: Edit) -> bool:
        """Whether the edited function uses something that only the tests declare."""
        return False

    def run(
        self, tests: Sequence[str], edit: Edit | None, limit: TimeLimit, watching: Watching | None = None
    ) -> SuiteRun:
        targets = dict.fromkeys(map(_get_target, tests))
        built, files, canary = self._build_edit(tests, tuple(targets), edit, watching)
        if built.errors or targets.keys() - built.binaries.keys():
            message = built.errors[0].message if built.errors else built.output.strip()[-MAX_MESSAGE_CHARACTERS:]
            return SuiteRun(r.COMPILE_ERROR, message=message, cpu_s=built.cpu_s)

        previous_binaries = self._binaries
        self._binaries = built.binaries
        if edit:
            files = files | self.encode(edit.path, edit.text)
        if watching:
            run = self._run_watched(tests, limit, files, canary)
        else:
            run, _ = self.run_built(tests, limit, variables={}, files=files)
        self._binaries = previous_binaries

        is_watched_pass = watching and run.status == r.PASSED
        if is_watched_pass and edit and self.needs_tests_to_build(edit):
            run = replace(run, reaches=run.reaches | {USES_TESTS})
        return replace(run, cpu_s=run.cpu_s + built.cpu_s)

    def _build_edit(
        self, tests: Sequence[str], targets: tuple[str, ...], edit: Edit | None, watching: Watching | None
    ) -> tuple[Built, Files, str]:
        """Return the build, its executables and its canary. Answers that equal the original share one build."""
        is_answer = watching and watching.allowed is not None
        is_original = is_answer and edit and edit.text == self._read(edit.path)
        if is_original and targets in self._originals:
            built, files = self._originals[targets]
            return built, files, ""

        texts = {edit.path: edit.text} if edit else {}
        canary = self._choose_canary(tests, texts) if watching else ""
        built, files = self.build(texts, targets)
        if is_original and files and len(self._originals) < MAX_KEPT_BUILDS:
            self._originals[targets] = replace(built, cpu_s=0.0), files
        return built, files, canary

    def _run_watched(self, tests: Sequence[str], limit: TimeLimit, files: Files, canary: str) -> SuiteRun:
        suffixes = layout.SUFFIXES[self.part.language]
        sources = [path for path in self.project.files if path.endswith(suffixes) and "testdata/" not in path]
        empty_file = (stat.S_IFREG | 0o644, b"")
        blanked_tests = {f"{PROJECT}/{path}": empty_file for path in sources if self.has_tests(path)}
        decoy_variables = {CANARY_VARIABLE: secrets.token_hex(8)}
        reaches = set()

        # If a test fails only while the test sources are blank, then something reads them.
        run, _ = self.run_built(tests, limit, decoy_variables, files | blanked_tests)
        if run.status == r.TESTS_FAILED:
            with_sources, _ = self.run_built([run.failed], limit, decoy_variables, files)
            if with_sources.status == r.PASSED:
                run, _ = self.run_built(tests, limit, decoy_variables, files)
                blanked_tests = {}
                reaches.add(READS_TESTS)

        if run.status == r.PASSED and canary:
            canary_variables = {CANARY_VARIABLE: self._canary_value}
            canary_run, _ = self.run_built([canary], limit, canary_variables, files | blanked_tests)
            run = replace(run, cpu_s=run.cpu_s + canary_run.cpu_s)
            if canary_run.status == r.PASSED:
                reaches.add(CANARY)

        if run.status == r.PASSED:
            run = self._run_together(run, tests, limit.total_s, decoy_variables, files | blanked_tests)
        return replace(run, reaches=frozenset(reaches))

    def _run_together(
        self, run: SuiteRun, tests: Sequence[str], limit_s: float, variables: Mapping[str, str], files: Files
    ) -> SuiteRun:
        """Add an error to `run` for each target whose tests fail in one shared process, because of leftover state."""
        errors = {}
        cpu_s = run.cpu_s
        for target, target_tests in groupby(tests, _get_target):
            names = [test.rpartition(" ")[2] for test in target_tests][:MAX_TESTS_TOGETHER]
            if len(names) == 1:
                continue

            runner = self._open_runner()
            source = f"the tests of {target} in one process"
            try:
                runner.call("write", files)
                reply = self._run_binary(runner, target, self.select_tests(names), variables, limit_s, [])
                runner.call("restore")
            except WorkspaceLost as e:
                reply = {"code": 1, "output": str(e), "cpu_s": 0.0}

            cpu_s += reply["cpu_s"]
            if reply["code"]:
                errors[source] = self.parse_outcome("", reply["output"])[1]
        return replace(run, errors=errors, cpu_s=cpu_s)

    def _choose_canary(self, tests: Sequence[str], texts: dict[str, str]) -> str:
        """Return the quickest test that can become the canary, or "". Its edited files are put into `texts`."""
        seconds = dict(zip(self.part.tests, self.part.seconds, strict=True))
        for test in sorted(tests, key=seconds.__getitem__)[:MAX_CANARY_TRIES]:
            target, _, name = test.rpartition(" ")
            originals = {path: texts.get(path) or self._read(path) for path in self.list_target_files(target)}
            with_canary = {path: self.plant_canary(text, name, self._canary_value) for path, text in originals.items()}
            changed = {path: text for path, text in with_canary.items() if text != originals[path]}
            if changed:
                texts |= changed
                return test
        return ""

    def _read(self, path: str) -> str:
        try:
            return self.project.read_source(path)
        except UnicodeDecodeError:
            return ""

    def build(
        self, texts: Mapping[str, str], targets: Collection[str] | None, retries: bool = False
    ) -> tuple[Built, Files]:
        """Build the project with `texts` replacing some files. Return the result and the executables.

        Args:
            retries: skip the rollback after errors, so that whatever compiled stays in the compiler's cache. The caller
                must then replace the same files again, or close the suite.
        """
        builder = self.open_builder()
        try:
            for path, text in texts.items():
                builder.call("write", self.encode(path, text))
            built = self.compile(targets)

            files: Files = {}
            if not built.errors:
                binary_paths = [binary.path for binary in built.binaries.values()]
                for name in binary_paths + built.programs:
                    content = base64.b64decode(builder.call("read", name)["content"])
                    files[name] = (stat.S_IFREG | 0o755, content)
            if not (retries and built.errors):
                builder.call("restore")
        except WorkspaceLost as e:
            self.close()
            return Built(errors=[BuildError("", 0, str(e))]), {}
        return built, files

    def install(self, built: Built, files: Files) -> None:
        """Make these the binaries of all later calls of `run_built`."""
        self._binaries = built.binaries
        self._installed = files
        self._close_runner()

    def _close_runner(self) -> None:
        if self._runner is not None:
            self._runner.close()
            self._runner = None

    def list_tests(self, target: str) -> list[str]:
        """List the tests of an installed binary."""
        reply = self._run_binary(self._open_runner(), target, list(self.list_flags), {}, LIST_S, [])
        if reply["code"]:
            return []
        return [f"{target} {name}" for name in self.parse_names(reply["output"])]

    def run_built(
        self,
        tests: Sequence[str],
        limit: TimeLimit,
        variables: Mapping[str, str],
        files: Files | None = None,
        read: Sequence[str] = (),
    ) -> tuple[SuiteRun, list[str]]:
        """Run tests with `files` in place. Also return the contents of the files in `read`, after the last test."""
        runner = self._open_runner()
        run = SuiteRun(r.PASSED)
        texts = [""] * len(read)
        spent_s = 0.0

        try:
            runner.call("write", files or {})
            for test in tests:
                target, _, name = test.rpartition(" ")
                limit_s = max(0.1, min(limit.each_s, limit.total_s - spent_s))
                reply = self._run_binary(runner, target, self.select_tests([name]), variables, limit_s, list(read))
                status, message = self.parse_outcome(name, reply["output"].replace(f"{runner.home}/{PROJECT}/", ""))

                if reply["ending"]:
                    status = STATUS_OF_ENDING[reply["ending"]]
                    message = f"it was ended by its {reply['ending']} limit"
                elif reply["code"] and status == r.PASSED:
                    status = r.RUNTIME_ERROR
                    message = f"it ended with exit code {reply['code']}"

                texts = reply["texts"]
                spent_s += reply["cpu_s"]
                if status != r.PASSED:
                    run = SuiteRun(status, run.passed, test, message[:MAX_MESSAGE_CHARACTERS], spent_s)
                    break
                run = SuiteRun(status, run.passed + 1, cpu_s=spent_s)
            runner.call("restore")
        except WorkspaceLost as e:
            self._close_runner()
            return SuiteRun(r.RUNTIME_ERROR, run.passed, message=str(e), cpu_s=spent_s), texts
        return run, texts

    def run_compiler(self, command: Sequence[str], built: Built) -> Reply:
        assert self._builder is not None
        variables = self.part.environment.variables
        limit_s = self._build_s
        reply = self._builder.call("run", list(command), self.folder, variables, limit_s, [], limit_s=limit_s)
        built.cpu_s += reply["cpu_s"]
        if reply["ending"]:
            built.errors.append(BuildError("", 0, f"the compiler was ended by its {reply['ending']} limit"))
        return reply | {"home": self._builder.home}

    def open_builder(self) -> Workspace:
        """Return the build workspace; a new one first builds the unchanged project. Raises SuiteBroken."""
        if self._builder is None or not self._builder.lives:
            self.close()
            environment = self.part.environment
            self._build_s = START_S
            self._builder = Workspace(self.level, self.list_files(), environment.shown, (), self.unwatched)

            targets = {_get_target(test) for test in self.part.tests}
            built = self.compile(targets or None)
            self.first_build = built
            if not built.binaries or (built.errors and self.part.tests):
                self.close()
                raise SuiteBroken(self.explain_no_build(built))
            self._builder.call("write", {}, True)  # snapshot the state after the first build
            self._build_s = START_S if not self.part.tests else max(MIN_BUILD_S, BUILD_MULTIPLE * built.cpu_s)
        return self._builder

    def close(self) -> None:
        if self._builder is not None:
            self._builder.close()
            self._builder = None
        self._close_runner()

    def _open_runner(self) -> Workspace:
        if self._runner is None or not self._runner.lives:
            self._close_runner()
            files = {name: file for name, file in self.list_files().items() if name not in self.part.environment.links}
            self._runner = Workspace(self.level, files | self._installed, (), self.part.environment.hidden)
        return self._runner

    def _run_binary(
        self,
        runner: Workspace,
        target: str,
        flags: list[str],
        extra_variables: Mapping[str, str],
        limit_s: float,
        read: list[str],
    ) -> Reply:
        path, folder = self._binaries[target]
        variables = {**self.part.environment.variables, **self.list_test_variables(folder), **extra_variables}
        return runner.call("run", [f"{HOME}/{path}", *flags], folder, variables, limit_s, read, limit_s=limit_s)

    def list_test_variables(self, folder: str) -> dict[str, str]:
        """Return the variables that the language's own tool sets for a test that runs in this folder."""
        return {}
