"""Makes tasks of the places whose mutants the tests notice. mutant_runner.py runs those tests."""

from __future__ import annotations

import re
from collections.abc import Container, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from haloforge.core import records as r
from haloforge.core.records import Answer, Task
from haloforge.data.mining.cheats import list_cheats, write_table
from haloforge.data.mining.gate import ACCEPTS_TABLE, Gate
from haloforge.data.mining.kinds import Candidate, Round, list_candidates
from haloforge.data.mining.mutant_runner import Findings, MutantRunner
from haloforge.data.mining.mutating import Mutation, garble_unshown_texts, list_stub_functions
from haloforge.data.mining.prompts import MIN_REJECTING_TESTS
from haloforge.data.mining.sources import Sources
from haloforge.data.mining.syntax import Function
from haloforge.judge.api.projects import (
    STAND_INS_NOTE,
    TRUST,
    CompiledSuite,
    FileSuite,
    Suite,
    SuiteBroken,
    place_answer,
)

MAX_COMPILED_LINES = 120
"""The length limit of a Rust or Go function, because each mutant is a copy of it."""
MAX_STUBBED_FUNCTIONS = 5


class Refusal(NamedTuple):
    """Why a function or a place in it gives no task."""

    id: str
    reason: str
    where: str


class Trials:
    """Makes tasks with one suite. Not thread-safe. `stored` is the stored project's path, which tasks refer to."""

    def __init__(self, suite: Suite, sources: Sources, test_s: float, stored: str, findings: Findings) -> None:
        self._suite = suite
        self._project = suite.project
        self._part = suite.part
        self._sources = sources
        self._test_s = test_s
        self._runner = MutantRunner(suite, sources, stored, findings)

    def check_stub_fails(self) -> None:
        """Raise SuiteBroken unless the tests fail when a failing stub is placed like an answer."""
        reached = [
            function
            for function in self._sources.functions
            if not self._explain_unusable_place(function, function.body)
        ]
        reached.sort(key=lambda function: -len(self._runner.find_tests(function, function.body)))
        for function in reached[:MAX_STUBBED_FUNCTIONS]:
            file = self._sources.parse(function.path)
            failing = list_stub_functions(file, function)[0]
            tests, limit = self._runner.choose_tests(function, function.body)
            task = Task("", "", self._part.language, place=self._runner.make_place(function, function.body))
            placed = place_answer(Answer(failing.text, task, as_it_stands=True), file.text)
            if placed and self._suite.run(tests, placed.edit, limit).status == r.TESTS_FAILED:
                return

        if reached:
            raise SuiteBroken(
                f"the tests of {self._project.name} pass although the functions that they run were made to fail, so "
                "they test another copy of it; name the command that tests the folder itself by --test-command"
            )

    def try_functions(
        self,
        functions: Sequence[Function],
        kinds: Container[str],
        round_: Round,
        gate: Gate,
        known: Container[str],
        refused: Container[str],
    ) -> Iterator[Task | Refusal]:
        """Yield the tasks and refusals of a round. `known` and `refused` have the ids of earlier ones."""
        # List the candidates that this round should try.
        candidates = dict[Function, list[Candidate]]()
        made_kinds = {}
        for function in functions:
            if reason := self._explain_unusable_function(function):
                yield Refusal(f"{function.path}:{function.first}", reason, function.name)
                continue

            file = self._sources.parse(function.path)
            possible = list(list_candidates(file, function, partial(self._runner.find_tests, function)))
            made_kinds[function] = [candidate.kind for candidate in possible if self._name(candidate) in known]
            for candidate in possible:
                name = self._name(candidate)
                is_untried = name not in known and name not in refused
                if is_untried and candidate.kind.name in kinds and round_.wants(candidate, made_kinds[function]):
                    candidates.setdefault(function, []).append(candidate)

        build_error = ""
        if candidates and isinstance(self._suite, CompiledSuite):
            build_error = self._build(self._suite, candidates)
        if build_error:
            reason = "functions whose wrong versions cannot be built"
            for function in candidates:
                yield Refusal(f"{function.path}:{function.first}", reason, f"{function.name}: {build_error}")
            return

        for function, function_candidates in candidates.items():
            self._runner.begin_function()
            if isinstance(self._suite, FileSuite) and not self._explain_unusable_place(function, function.body):
                self._runner.choose_names(self._suite, function)
            for candidate in function_candidates:
                if self._name(candidate) in known or not round_.wants(candidate, made_kinds[function]):
                    continue
                outcome = self.try_candidate(candidate, gate)
                if isinstance(outcome, Task):
                    made_kinds[function].append(candidate.kind)
                    yield outcome
                else:
                    reason, _, details = outcome.partition(": ")
                    where = ": ".join(filter(None, [f"{function.path}:{candidate.lines[0]}", details]))
                    yield Refusal(self._name(candidate), reason, where)

    def try_candidate(self, candidate: Candidate, gate: Gate) -> Task | str:
        """Return the candidate's task, or the reason why it gives none."""
        outcome = self._pass_gate(candidate, gate)
        if isinstance(self._suite, FileSuite) and not self._suite.confirm_trials():
            self._runner.forget_runs(candidate.function)
            return self._pass_gate(candidate, gate)
        return outcome

    def _pass_gate(self, candidate: Candidate, gate: Gate) -> Task | str:
        """Write a task and check it. If the values that its prompt shows suffice to pass, rewrite it without them."""
        function = candidate.function
        shortcut = partial(self._runner.predict_status, candidate.function)
        if fault := self._explain_unusable_place(function, candidate.lines):
            return fault
        code = self._sources.parse(function.path).read_lines(candidate.lines)
        if any(stand_in in code for stand_in in self._project.notes.get(STAND_INS_NOTE, ())):
            return "places that hold a key or password"

        def screen(cheat: Mutation) -> str | None:
            """Return a cheat's status. A whole-body cheat rules out all tasks of its function, so only that is worth a
            full verdict when its trial passes."""
            return shortcut(cheat) if cheat.lines == function.body else self._runner.run(function, cheat).status

        # Try the cheats first, on a prompt without tests.
        prompt = self._sources.writer.write_prompt(self._sources.parse(function.path), candidate, ())
        minimal_task = Task(
            "",
            prompt,
            self._part.language,
            tests_kind="project",
            place=self._runner.make_place(function, candidate.lines),
        )
        if fault := gate.find_cheat(minimal_task, screen):
            return fault

        for shows_values in (True, False):
            task = self.draft_task(candidate, shows_values)
            fault = task if isinstance(task, str) else gate.find_fault(task, shortcut)
            if fault != ACCEPTS_TABLE:
                break
        return fault or task

    def draft_task(self, candidate: Candidate, shows_values: bool = True) -> Task | str:
        """Return the candidate's task before the gate has seen it, or the reason why there is none."""
        function = candidate.function
        file = self._sources.parse(candidate.function.path)
        run_of = partial(self._runner.run, function)

        def is_caught(mutant: Mutation) -> bool:
            return run_of(mutant).status == r.TESTS_FAILED and bool(run_of(mutant).message)

        def compiles(mutant: Mutation) -> bool:
            return run_of(mutant).status != r.COMPILE_ERROR

        bug = next(filter(is_caught, candidate.bugs), None)
        # Where no planted bug even compiles, a stub stands in for one, unless the prompt has to show the bug.
        if bug is None and not candidate.kind.shows_bug and not any(map(compiles, candidate.bugs)):
            stubs = (cheat for cheat in list_cheats(file, function, candidate.lines) if cheat.lines == candidate.lines)
            bug = next(filter(compiles, stubs), None)
        if bug is None:
            return "places where the tests notice no planted bug"

        run = run_of(bug)
        tests = self._runner.choose_tests(function, candidate.lines)[0]
        shown_bug = ""
        message = ""
        if candidate.kind.shows_bug:
            tests = [run.failed]
            shown_bug = bug.text
            message = _tidy_message(run.message)

        rejections = self._runner.count_rejections(function, bug) if shows_values else 0
        text = self._sources.writer.write_prompt(file, candidate, tests, shown_bug, message, rejections, run.failures)
        prefill = self._sources.writer.write_prefill(file, candidate, shown_bug, rejections)
        return self._make_task(candidate, text, prefill, bug) if text else "places that do not fit --prompt-tokens"

    def _make_task(self, candidate: Candidate, text: str, prefill: str, bug: Mutation) -> Task:
        function = candidate.function
        file = self._sources.parse(candidate.function.path)
        lines = candidate.lines
        if lines == function.body and not candidate.kind.shows_bug:
            lines = file.find_whole_lines(function)

        metadata = {"source": self._project.name, "category": candidate.kind.name, "trust": TRUST}
        if candidate.kind.shows_bug:
            metadata["bug"] = bug.kind
        return Task(
            id=self._name(candidate),
            text=text,
            language=self._part.language,
            tests_kind="project",
            reference=file.read_lines(lines) + "\n",
            place=replace(self._runner.make_place(function, candidate.lines), prefill=prefill),
            metadata=metadata,
        )

    def _name(self, candidate: Candidate) -> str:
        function = candidate.function
        return f"{self._project.name}/{function.path}/{function.name}/{candidate.kind.name}-{candidate.lines[0]}"

    def _explain_unusable_function(self, function: Function) -> str:
        start, end = function.body
        if not self._runner.find_tests(function, function.body):
            return "functions that no test runs"
        called_at_import = self._part.setup.get("defined", {}).get(function.path, ())
        if any(start <= line <= end for line in called_at_import):
            return "functions that run while the tests are imported"
        is_long = isinstance(self._suite, CompiledSuite) and end - start >= MAX_COMPILED_LINES
        return f"functions of more than {MAX_COMPILED_LINES} lines" if is_long else ""

    def _explain_unusable_place(self, function: Function, lines: tuple[int, int]) -> str:
        """Return why these lines cannot be verified, or "".

        Test processes are forked after the imports, so code that ran during the imports cannot be replaced.
        """
        start, end = lines
        run_at_import = self._part.setup.get("at_import", {}).get(function.path, ())
        if any(start <= line <= end for line in run_at_import):
            return "places that run while the tests are imported"

        tests = self._runner.find_tests(function, lines)
        if not tests:
            return "places that no test runs"
        if sum(self._part.seconds[number] for number in tests) > self._test_s:
            return "places whose tests take more than --test-seconds"
        return self._explain_unusable_function(function)

    def _build(self, suite: CompiledSuite, candidates: dict[Function, list[Candidate]]) -> str:
        """Build the candidates' mutants, all at once. Return why the build failed, or ""."""
        files = {path: self._sources.parse(path) for path in {function.path for function in candidates}}
        mutants: dict[Function, list[Mutation]] = {function: [] for function in candidates}
        for function, function_candidates in candidates.items():
            for candidate in function_candidates:
                file = files[function.path]
                tests = self._runner.choose_tests(function, candidate.lines)[0]
                mutants[function] += [*list_cheats(file, function, candidate.lines), *candidate.bugs]
                if candidate.kind.shows_bug:
                    continue

                # These mutants depend on the prompt, which may show the tests' expected values or hide them.
                for rejections in (MIN_REJECTING_TESTS, 0):
                    text = self._sources.writer.write_prompt(file, candidate, tests, rejections=rejections)
                    garbled = garble_unshown_texts(file, function, candidate.lines, text)
                    mutants[function] += filter(None, [garbled, write_table(file, function, text)])

        return self._runner.build_mutants(suite, files, mutants)


def _tidy_message(message: str) -> str:
    """Remove Rust and Go line numbers, which the switches shift, and the names of temporary folders."""
    message = re.sub(r"(\.(?:rs|go)):\d+(?::\d+)?", r"\1", message)
    return re.sub(r"/tmp/[\w.-]+", "/tmp/...", message).strip()
