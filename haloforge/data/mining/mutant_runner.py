"""Runs trials: a mutant against the few tests that are likeliest to catch it, which is cheaper than a verdict."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Container, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from haloforge.core import records as r
from haloforge.core.records import Place
from haloforge.data.mining.mutating import Mutation, list_stub_functions
from haloforge.data.mining.prompts import MIN_REJECTING_TESTS
from haloforge.data.mining.sources import Sources
from haloforge.data.mining.switches import MUTANT_VARIABLE, Switches
from haloforge.data.mining.syntax import Function, SourceFile
from haloforge.judge.api.projects import (
    CompiledSuite,
    Edit,
    FileSuite,
    Suite,
    SuiteRun,
    TimeLimit,
    compute_time_limit,
    replace_lines,
)

MAX_TRIAL_TESTS = 20
"""The most tests that a trial runs on a mutant. A full verdict runs all tests that reach the place."""
MAX_TRIAL_S = 0.5
"""The limit of those tests' total recorded time."""
MIN_TIME_LIMIT_S = 0.3
"""The floor of a mutant's time limit, which is short because many planted bugs cause endless loops."""
TIME_MULTIPLE = 3.0


class _TestRank(NamedTuple):
    """A sort key: the test that is likeliest to catch a mutant has the lowest."""

    missed_last_mutant: bool
    omits_function_name: bool
    case_number: int
    """Counts the cases of a parametrised test, so that one case of each comes before any second."""
    negated_size: int
    """Prefers the test file with more tests, which `MutantRunner.choose_names` narrows."""
    seconds: float


@dataclass
class Findings:
    """What the trials of a part have found, kept for its other functions and for later rounds."""

    passes_alone: dict[str, bool] = field(default_factory=dict)
    """Whether each test passes when it runs alone on the original code."""
    runs: dict[Function, dict[Mutation, SuiteRun]] = field(default_factory=lambda: defaultdict(dict))


class MutantRunner:
    """Runs mutants against one suite, and caches the results in `findings`. Not thread-safe."""

    def __init__(self, suite: Suite, sources: Sources, stored: str, findings: Findings) -> None:
        self._suite = suite
        self._part = suite.part
        self._sources = sources
        self._stored = stored
        self._passes_alone = findings.passes_alone
        self._runs = findings.runs
        self._switches: Switches | None = None
        self._last_failed_test = ""
        self._chosen_names: dict[tuple[Function | str, ...], Sequence[str]] = {}
        """Maps a function and its test files to the tests in those files that its mutants are tried on."""

    def build_mutants(
        self, suite: CompiledSuite, files: dict[str, SourceFile], mutants: dict[Function, list[Mutation]]
    ) -> str:
        """Compile all mutants into the test binaries. Return why the build failed, or ""."""
        numbers = {number for function in mutants for number in self.find_tests(function, function.body)}
        self._switches = Switches(files, mutants)
        return self._switches.install(suite, {self._part.tests[number].rpartition(" ")[0] for number in numbers})

    def begin_function(self) -> None:
        """Stop preferring the test that caught the previous function's last mutant."""
        self._last_failed_test = ""

    def forget_runs(self, function: Function) -> None:
        """Discard the function's results, and undo the narrowing of all test files."""
        self._runs[function] = {}
        self._chosen_names = {}

    def run(self, function: Function, mutant: Mutation) -> SuiteRun:
        if mutant not in self._runs[function]:
            tests, limit = self.choose_tests(function, mutant.lines)
            run = self._confirm(self._run_tests(function, mutant, tests, limit), limit)
            self._runs[function][mutant] = run
            self._last_failed_test = run.failed or self._last_failed_test
        return self._runs[function][mutant]

    def predict_status(self, function: Function, mutant: Mutation) -> str | None:
        """Return a mutant's status if a trial settles it: some of its tests reject it, or all of them accept it."""
        if self._switches and (function, mutant) not in self._switches.wanted:
            return None
        run = self.run(function, mutant)
        is_narrowed = any(function in key for key in self._chosen_names)
        numbers = self.find_tests(function, mutant.lines)

        if run.status != r.PASSED or (not is_narrowed and run.passed == len(numbers)):
            return run.status
        if not self._switches:
            return None
        # cheaper than a verdict, which rebuilds
        return self._run_tests(function, mutant, *self._select_tests(numbers)).status

    def count_rejections(self, function: Function, mutant: Mutation) -> int:
        """Count the tests that reject the mutant, until there are enough. The function's doctest does not count."""
        run = self.run(function, mutant)
        seen = set()
        count = 0
        if run.failures:
            return len(run.failures)

        # Each run reports one failing test, so run again without the tests that have failed so far.
        while run.failed and run.status == r.TESTS_FAILED:
            name = run.failed.partition("[")[0]
            if name in seen:
                break
            seen.add(name)
            is_own_doctest = name.endswith(f".{function.name}")
            if not is_own_doctest:
                count += 1

            tests, limit = self.choose_tests(function, mutant.lines, other_than=seen)
            if tests and count < MIN_REJECTING_TESTS:
                run = self._confirm(self._run_tests(function, mutant, tests, limit), limit)
        return count

    def find_tests(self, function: Function, lines: tuple[int, int]) -> list[int]:
        return self._part.find_tests(function.path, range(lines[0], lines[1] + 1))

    def choose_tests(
        self, function: Function, lines: tuple[int, int], other_than: Container[str] = ()
    ) -> tuple[list[str], TimeLimit]:
        """Choose tests that are likely to catch a mutant, and return them with their time limit.

        Args:
            other_than: the names of tests to leave out, whatever their parameters.
        """
        part = self._part
        cases_seen = Counter[str]()
        function_word = function.public_name.replace("_", "").lower()
        ranks = {}
        for number in self.find_tests(function, lines):
            test = part.tests[number]
            name = test.partition("[")[0]
            cases_seen[name] += 1
            if name in other_than:
                continue

            is_in_title = function_word in name.replace("_", "").lower()
            is_named = is_in_title or self._sources.context.list_tests_mentioning(test, function)
            size = len(part.setup["passing"][test]) if isinstance(self._suite, FileSuite) else 1
            ranks[number] = _TestRank(
                missed_last_mutant=test != self._last_failed_test,
                omits_function_name=not is_named,
                case_number=cases_seen[name],
                negated_size=-size,
                seconds=part.seconds[number],
            )

        chosen = list[int]()
        spent_s = 0.0
        for number in sorted(ranks, key=ranks.__getitem__)[:MAX_TRIAL_TESTS]:
            if not chosen or spent_s + part.seconds[number] <= MAX_TRIAL_S:
                chosen.append(number)
                spent_s += part.seconds[number]
        return self._select_tests(chosen)

    def _select_tests(self, numbers: Sequence[int]) -> tuple[list[str], TimeLimit]:
        limit = compute_time_limit(self._part, numbers, MIN_TIME_LIMIT_S, TIME_MULTIPLE)
        return [self._part.tests[number] for number in numbers], limit

    def choose_names(self, suite: FileSuite, function: Function) -> None:
        """Narrow a large test file to the tests that fail when the function throws, if they pass without the others."""
        files, limit = self.choose_tests(function, function.body)
        if sum(len(self._part.setup["passing"][file]) for file in files) > MAX_TRIAL_TESTS:
            throwing = list_stub_functions(self._sources.parse(function.path), function)[0]
            failures = self.run(function, throwing).failures
            names = failures[:: 1 + len(failures) // MAX_TRIAL_TESTS]
            if names and suite.run_trial(files, None, limit, names).status == r.PASSED:
                self._chosen_names[function, *files] = names

    def make_place(self, function: Function, lines: tuple[int, int]) -> Place:
        return Place(self._stored, function.path, function.name, function.first, function.body, lines)

    def _make_edit(self, function: Function, mutant: Mutation) -> Edit:
        source = self._sources.parse(function.path).text
        return replace_lines(source, self.make_place(function, mutant.lines), *mutant.lines, mutant.text)

    def _confirm(self, run: SuiteRun, limit: TimeLimit) -> SuiteRun:
        """Return the run, or a pass if its failing test also fails by itself on the original code."""
        if not run.failed or self._suite.records_tests_alone:
            return run
        if run.failed not in self._passes_alone:
            self._passes_alone[run.failed] = self._suite.run([run.failed], None, limit).status == r.PASSED
        return run if self._passes_alone[run.failed] else SuiteRun(r.PASSED)

    def _run_tests(self, function: Function, mutant: Mutation, tests: list[str], limit: TimeLimit) -> SuiteRun:
        if isinstance(self._suite, FileSuite):
            names = self._chosen_names.get((function, *tests), ())
            return self._suite.run_trial(tests, self._make_edit(function, mutant), limit, names)
        if not isinstance(self._suite, CompiledSuite):
            return self._suite.run(tests, self._make_edit(function, mutant), limit)

        number = self._switches.numbers.get((function, mutant)) if self._switches else None
        if not number:
            return SuiteRun(r.COMPILE_ERROR)
        run, _ = self._suite.run_built(tests, limit, {MUTANT_VARIABLE: str(number)})
        return run
