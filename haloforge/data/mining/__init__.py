"""Mines tasks from a project, to be judged by its own tests. No model is asked, and nothing leaves the machine.

    preparing.py    finds the project's files, parts and environments; recording.py runs its tests, to record which
                    tests reach which lines; passes.py spreads those runs over the cores
    kinds.py        the kinds of tasks, at the places that syntax.py finds
    trials.py       a place becomes a task if the tests notice its mutants (mutating.py, mutant_runner.py, switches.py)
    prompts.py      what the model is shown, of the declarations and tests that context.py finds
    gate.py         the verifier must accept a task's reference, and reject its cheats (cheats.py)
    output.py       the task file, which the same command resumes; summary.py describes it

haloforge/judge/kinds/project judges the answers.
"""

from __future__ import annotations

import random
import threading
from collections import defaultdict
from collections.abc import Iterable, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.data.mining import preparing
from haloforge.data.mining.gate import Gate
from haloforge.data.mining.kinds import EASY_ROUND, KIND_NAMES, LAST_ROUND, ROUNDS
from haloforge.data.mining.mutant_runner import Findings
from haloforge.data.mining.output import Output
from haloforge.data.mining.sources import Sources
from haloforge.data.mining.summary import describe_mining
from haloforge.data.mining.syntax import Function
from haloforge.data.mining.trials import Refusal, Trials
from haloforge.data.sets import offer_sets
from haloforge.judge.api.machine import sandbox
from haloforge.judge.api.projects import (
    IDLE_PER_WORKER,
    CompiledSuite,
    Options,
    Part,
    Project,
    ProjectVerifier,
    Suite,
    SuitePool,
    find_suite,
)
from haloforge.judge.api.verifiers import Verifier, get_verifier
from haloforge.progress.stages import ListenerGroup, Stage

__all__ = ["Options", "mine_project"]

FUNCTIONS_PER_BUILD = 40
"""The batch size for Rust and Go."""
BATCHES_PER_TURN = 10
"""How many batches of one part run in a row, if a project has more parts than a worker keeps in memory."""


@dataclass(frozen=True)
class _Batch:
    part: Part
    sources: Sources
    functions: list[Function]

    @property
    def name(self) -> str:
        return f"{self.functions[0].path}:{self.functions[0].first}"


def mine_project(
    folder: Path,
    file: Path,
    options: Options,
    limit: int | None = None,
    workers: int = 1,
    listeners: ListenerGroup | None = None,
    kinds: Sequence[str] = KIND_NAMES,
    is_easy: bool = False,
) -> list[str]:
    """Write the tasks of a project to `file`, or resume that file. Return the lines of the summary.

    Raises BadInput, with the reasons, if the project gives no task.
    """
    listeners = listeners or ListenerGroup()
    request = preparing.make_request(folder, options, leave_out=file)
    unrecorded = preparing.open_project(request)

    with closing(Output(file, kinds, is_easy)) as output, ExitStack() as stack:
        verifier = get_verifier("auto", max_workers=workers)
        stack.callback(verifier.cleanup)
        suites = stack.enter_context(closing(SuitePool(IDLE_PER_WORKER * workers)))

        # Resume if the same request was recorded before. Otherwise run the tests first.
        if project := output.find_recorded(unrecorded.notes["request"]):
            output.resume(limit)
        else:
            with output.open_journal(unrecorded.notes["request"]) as journal:
                project = preparing.record_project(request, unrecorded, suites, listeners, journal, workers)
            output.store(project)

        batches_by_part = [_list_batches(part, Sources(request, project, part)) for part in project.parts]
        batches_per_turn = 1 if len(batches_by_part) <= IDLE_PER_WORKER else BATCHES_PER_TURN
        batches = _interleave(batches_by_part, batches_per_turn)
        search = _Search(project, output, suites, verifier, options.test_seconds, limit)

        if not limit:
            first_round = LAST_ROUND
        elif is_easy:
            first_round = EASY_ROUND
        else:
            first_round = 0
        for round_index in range(first_round, len(ROUNDS)):
            search.run(round_index, batches, workers, listeners)

        summary = describe_mining(project, output, file)
        if not output.ids:
            languages = [part.language for part in project.parts]
            raise BadInput("\n".join([f"no place in {folder} became a task", *summary[1:], offer_sets(languages)]))
    return summary


def _interleave[T](groups: Iterable[list[T]], size: int = 1) -> list[T]:
    """Interleave the groups, taking `size` items from each in turn."""
    by_turn: dict[int, list[T]] = {}
    for group in groups:
        for index, member in enumerate(group):
            by_turn.setdefault(index // size, []).append(member)
    return [member for members in by_turn.values() for member in members]


def _list_batches(part: Part, sources: Sources) -> list[_Batch]:
    """Split a part's functions into batches, taking one function from each file in turn."""
    by_file: dict[str, list[Function]] = {}
    for function in random.Random(0).sample(sources.functions, len(sources.functions)):
        by_file.setdefault(function.path, []).append(function)
    functions = _interleave(by_file.values())
    size = FUNCTIONS_PER_BUILD if issubclass(find_suite(part.language), CompiledSuite) else 1
    return [_Batch(part, sources, functions[start : start + size]) for start in range(0, len(functions), size)]


class _Search:
    """Looks for tasks in all functions, one round at a time, until the limit is reached."""

    def __init__(
        self, project: Project, output: Output, suites: SuitePool, verifier: Verifier, test_s: float, limit: int | None
    ) -> None:
        self._project = project
        self._output = output
        self._suites = suites
        self._test_s = test_s
        self._findings: dict[tuple[str, str], Findings] = defaultdict(Findings)
        self._gate = Gate(verifier.judge_answer)
        self._verifier = ProjectVerifier(verifier)
        self._limit = limit
        self._round = 0
        self._lock = threading.Lock()
        self._errors: list[BaseException] = []

    @property
    def _should_stop(self) -> bool:
        return bool(self._errors) or len(self._output.ids) >= (self._limit or float("inf"))

    def run(self, round_: int, batches: list[_Batch], workers: int, listeners: ListenerGroup) -> None:
        self._round = round_
        pending = [batch for batch in reversed(batches) if self._output.get_last_round(batch.name) < round_]
        if not pending or self._should_stop:
            return

        total = sum(len(batch.functions) for batch in pending)
        stage = Stage("find tasks", unit="functions", total=total, found=len(self._output.ids), limit=self._limit)
        # Daemon threads, so that Ctrl-C does not wait for a compiler. The sandboxes end with this process.
        threads = [threading.Thread(target=self._work, args=(pending, stage), daemon=True) for _ in pending[:workers]]

        with listeners.during(stage):
            for thread in threads:
                thread.start()
            for thread in threads:
                thread.join()
            if self._errors:
                raise self._errors[0]

    def _work(self, pending: list[_Batch], stage: Stage) -> None:
        try:
            while batch := self._take(pending):
                with self._suites.borrow(self._project, batch.part, sandbox.level()) as suite:
                    findings = self._findings[batch.part.folder, batch.part.language]
                    trials = Trials(suite, batch.sources, self._test_s, self._output.stored, findings)
                    self._try(batch, trials, self._choose_gate(suite), stage)
        except BaseException as e:  # `run` raises it
            self._errors.append(e)

    def _choose_gate(self, suite: Suite) -> Gate:
        """Return the gate for a suite. Rust and Go reuse mining's suite, since a new one would rebuild everything."""
        return Gate(partial(self._verifier.judge, lent=suite)) if isinstance(suite, CompiledSuite) else self._gate

    def _take(self, pending: list[_Batch]) -> _Batch | None:
        with self._lock:
            return pending.pop() if pending and not self._should_stop else None

    def _try(self, batch: _Batch, trials: Trials, gate: Gate, stage: Stage) -> None:
        output = self._output
        refusals = []
        finished_round = self._round
        kinds = output.wanted_kinds
        refused = output.get_refused(batch.name)
        for outcome in trials.try_functions(batch.functions, kinds, ROUNDS[finished_round], gate, output.ids, refused):
            with self._lock:
                if isinstance(outcome, Refusal):
                    refusals.append(outcome)
                elif not self._should_stop:
                    output.add_task(outcome)
                    stage.found = len(output.ids)
                if self._should_stop:
                    finished_round = output.get_last_round(batch.name)  # this round is incomplete
                    break

        with self._lock:
            output.end_batch(batch.name, finished_round, refusals)
            stage.done += len(batch.functions)
