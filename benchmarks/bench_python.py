"""CPU time and samples per second of Python verdicts, beside other checkers and beside fresh processes.

Every way judges the same right answers on one core, as side_by_side says: HumanEval's canonical solutions by their
`check`, a small answer by 8 tests of pytest, and by 4 of unittest.

    make bench-verify, or python -m benchmarks.bench_python [--rounds 5] [--tasks 40] [--ours] [--no-pool]

human-eval and EvalPlus are installed from PyPI into a folder of this run; where that fails their row says so. HumanEval
is read from HALOFORGE_TEST_DATA. Who accepts what is wrong: bench_forging.
"""

from __future__ import annotations

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial

from benchmarks import other_checkers, ray_pool
from benchmarks.machine import machine
from benchmarks.python_answers import PYTEST, UNITTEST, Answer, human_eval, with_suite
from benchmarks.side_by_side import measured, one_core, ratio
from haloforge.judge.kinds.python.verifier import SPLIT, PythonTests
from haloforge.judge.verifiers import Verifier
from tests.support.forgeries import InOneProcess

SUITE_RUNS = 10
"""Per round, of an answer that stands for its kind alone."""
WITHIN_S = 30.0
REFUSED_BY_EVALPLUS = "HumanEval/32"
"""Its right solution."""
Way = Callable[[Answer], None]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--tasks", type=int, default=40, help="of HumanEval, at most")
    parser.add_argument("--ours", action="store_true", help="leave out everybody else")
    parser.add_argument("--no-pool", action="store_true", help="leave out the comparison through Ray")
    options = parser.parse_args()
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # a fresh Python finds its modules compiled
    print(machine())
    answers = [answer for answer in human_eval(options.tasks) if answer.task.id != REFUSED_BY_EVALPLUS]
    with one_core(), tempfile.TemporaryDirectory(prefix="haloforge-bench-") as folder:
        split, in_process = PythonTests(max_workers=1), InOneProcess(max_workers=1)
        ours: dict[str, Way] = {"ours, split": judged_by(split), "ours, in process": judged_by(in_process)}
        answers = [answer for answer in answers if split.mode(answer.task).trust == SPLIT]
        for answer in answers:
            in_process.mode(answer.task)  # found out once, as `split` just did, and not counted
        print(f"level {split.level}; 1 core, {options.rounds} rounds")
        print(f"{'':44}CPU ms  samples/s  CPU ÷ ours, split", flush=True)
        with checkers(folder, () if options.ours else ("human-eval", "EvalPlus")) as theirs:
            ways = {**ours, **({} if options.ours else FRESH), **theirs}
            compare("HumanEval", ways, answers, options.rounds)
        for kind, answer, fresh in (
            ("pytest, 8 tests", with_suite(PYTEST, *AS_PYTEST), ("fresh pytest",)),
            ("unittest, 4 tests", with_suite(UNITTEST, "-m", "unittest"), FRESH),
        ):
            ways = {**ours, **({} if options.ours else {name: FRESH[name] for name in fresh})}
            compare(kind, ways, [answer] * SUITE_RUNS, options.rounds)
        split.cleanup()
    if not options.no_pool:
        works = [(answer.code, answer.task) for answer in answers[:8]]
        ray_pool.compare("HumanEval", "asserts", works, options.rounds, samples=240)


def compare(kind: str, ways: dict[str, Way], answers: Sequence[Answer], rounds: int) -> None:
    for way in ways.values():
        way(answers[0])  # what a way does once is not counted
    cpu_ms, per_s = measured(ways, answers, rounds)
    for name in ways:
        figures = f"{statistics.median(cpu_ms[name]):8.1f}{statistics.median(per_s[name]):11.1f}"
        print(f"{f'{kind}: {name}':42}{figures}{ratio(cpu_ms[name], cpu_ms['ours, split']):10.2f}", flush=True)


def judged_by(verifier: Verifier) -> Way:
    def way(answer: Answer) -> None:
        result = verifier.verify(answer.code, answer.task, as_it_stands=True)
        if result.status != "passed":
            raise SystemExit(f"{answer.task.id}: {result.status}: {result.details} {result.error}")

    return way


def fresh_python(answer: Answer) -> None:
    """halo-forge's way."""
    expect(other_checkers.exit_status(answer.code, answer.problem, WITHIN_S), answer)


def fresh_pytest(answer: Answer) -> None:
    problem = answer.problem
    program = problem["program"]
    if problem["check"]:
        program = f"{problem['check']}\n\ndef test_all():\n    check({problem['entry_point']})\n"
    expect(
        other_checkers.exit_status(answer.code, {**problem, "program": program, "command": AS_PYTEST}, WITHIN_S), answer
    )


def expect(accepted: bool, answer: Answer) -> None:
    if not accepted:
        raise SystemExit(f"{answer.task.id}: a right answer was not accepted")


AS_PYTEST = ("-m", "pytest", "-q")
FRESH: dict[str, Way] = {"fresh pytest": fresh_pytest, "fresh python": fresh_python}


@contextmanager
def checkers(folder: str, names: Sequence[str]) -> Iterator[dict[str, Way]]:
    """Those of other_checkers, in a process of their own, as they fork the one that they are in."""
    absent = other_checkers.installed(folder) if names else {}
    for name, why in absent.items():
        print(f"{name} did not install from PyPI and is left out: {why}", flush=True)
    environment = {**os.environ, "PYTHONPATH": folder}
    with subprocess.Popen(
        [sys.executable, other_checkers.__file__], stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment
    ) as process:
        asked, said = process.stdin, process.stdout
        assert asked
        assert said

        def way(name: str, answer: Answer) -> None:
            asked.write(other_checkers.request("it", name, answer.code, [answer.problem], WITHIN_S))
            asked.flush()
            said.readline()
            expect(said.readline() == b"it True\n", answer)

        yield {name: partial(way, name) for name in names if name not in absent}


if __name__ == "__main__":
    main()
