"""CPU time of verdicts in this checkout, beside another checkout of haloforge.

    git worktree add ../before COMMIT
    python -m benchmarks.bench_versions ../before [--rounds 5] [--tasks 20] [--only KIND …]

Each checkout has a process of its own, and the two take turns at each answer on one core. So a change in the machine's
speed meets both. The public datasets are read from HALOFORGE_TEST_DATA.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

from benchmarks import python_answers
from benchmarks.bench_sandbox import cpu_s
from benchmarks.machine import machine
from benchmarks.side_by_side import one_core
from haloforge.judge.importers.answer_files import parse_answer
from haloforge.judge.verifiers import get_verifier

Row = dict[str, Any]

DATASETS = {
    "humaneval": "humaneval.jsonl",
    "mbpp": "mbpp_sanitized.jsonl",
    "exercism": "exercism_python.jsonl",
    "cpp": "humanevalx_cpp.jsonl",
    "javascript": "humanevalx_javascript.jsonl",
    "java": "humanevalx_java.jsonl",
}
MADE_UP = {
    "pytest": (python_answers.ANSWER, python_answers.PYTEST),
    "unittest": (python_answers.ANSWER, python_answers.UNITTEST),
    "small-lists": (
        "def f(rows): return [sum(row) for row in rows]",
        "inputs = [[[n, 1, 2], [3, 4]] for n in range(500)]\n"
        "for rows in inputs:\n    assert f(rows) == [sum(row) for row in rows]",
    ),
    "grids": (
        "def f(grid): return [list(column) for column in zip(*grid)]",
        "for n in range(20):\n    grid = [[n] * 60 for _ in range(60)]\n    assert f(grid) == grid",
    ),
    "pairs": (
        "def f(pairs): return sorted(pairs)",
        "for n in range(10):\n    pairs = [[-k, n] for k in range(500)]\n    assert f(pairs) == pairs[::-1]",
    ),
    "in-place": (
        "def f(pairs): pairs.sort()",
        "for n in range(10):\n    pairs = [[-k, n] for k in range(500)]\n    f(pairs)\n    assert pairs[0][0] == -499",
    ),
    "records": (
        "def f(records): return sum(record['sizes'][0] for record in records)",
        "for n in range(10):\n    assert f([{'id': k, 'sizes': [n]} for k in range(300)]) == 300 * n",
    ),
}
"""Kind → an answer and its tests. Those after `unittest` pass nested containers, which costs two sandboxes most."""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("other", type=Path, help="the folder of the other checkout")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--tasks", type=int, default=20, help="verdicts of each kind in a round")
    parser.add_argument("--only", nargs="+", choices=[*DATASETS, *MADE_UP], default=[*DATASETS, *MADE_UP])
    options = parser.parse_args()

    print(f"{machine()}\n{'':14}this, CPU ms  other, CPU ms  this ÷ other: median (lowest, highest) of the rounds")
    with one_core(), ExitStack() as stack:
        checkouts = (Path(__file__).parents[1], options.other)
        workers = [stack.enter_context(closing(Worker(checkout))) for checkout in checkouts]
        for kind in options.only:
            rows = list_rows(kind, options.tasks)
            measure_round(workers, rows)  # starts the sandboxes, and runs the references
            rounds = [measure_round(workers, rows) for _ in range(options.rounds)]

            this, other = map(statistics.median, zip(*rounds, strict=True))
            ratios = [this_ms / other_ms for this_ms, other_ms in rounds]
            spread = f"({min(ratios):.2f}, {max(ratios):.2f})"
            print(f"{kind:14}{this:12.1f}{other:15.1f}{statistics.median(ratios):14.2f} {spread}", flush=True)


def list_rows(kind: str, count: int) -> list[Row]:
    """Return rows with right answers. Those of a dataset are spread over it."""
    if kind in MADE_UP:
        code, tests = MADE_UP[kind]
        return [{"language": "python", "prompt": kind, "tests": tests, "code": code}] * count
    lines = Path(os.environ["HALOFORGE_TEST_DATA"], DATASETS[kind]).read_text(encoding="utf-8").splitlines()
    return [json.loads(line) for line in lines[:: max(1, len(lines) // count)][:count]]


def measure_round(workers: Sequence[Worker], rows: Sequence[Row]) -> list[float]:
    """Return each worker's CPU milliseconds a verdict."""
    before = [worker.ask(None) for worker in workers]
    for number, row in enumerate(rows):
        order = workers if number % 2 else workers[::-1]
        if len({worker.ask(row) for worker in order}) > 1:
            raise SystemExit(f"the checkouts give different verdicts, so their times say nothing: {row}")
    return [1000 * (worker.ask(None) - start) / len(rows) for worker, start in zip(workers, before, strict=True)]


class Worker:
    """A process that runs `serve` of this file with the haloforge of one checkout."""

    def __init__(self, checkout: Path) -> None:
        self._home = tempfile.TemporaryDirectory(prefix="haloforge-bench-")
        environment = {**os.environ, "PYTHONPATH": str(checkout.resolve()), "HALOFORGE_HOME": self._home.name}
        command = [sys.executable, "-P", "-c", f"import runpy; runpy.run_path({__file__!r})['serve']()"]
        self._process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment, text=True
        )

    def ask(self, row: Row | None) -> Any:
        """Return the status of a row's verdict; without a row, the CPU seconds so far."""
        assert self._process.stdin
        assert self._process.stdout
        print(json.dumps(row), file=self._process.stdin, flush=True)
        return json.loads(self._process.stdout.readline())

    def close(self) -> None:
        self._process.communicate()
        self._home.cleanup()


def serve() -> None:
    verifier = get_verifier("auto", max_workers=1, cpu_s=10)
    for line in sys.stdin:
        row = json.loads(line)
        reply = verifier.judge_answer(parse_answer(row)).status if row else cpu_s()
        print(json.dumps(reply), flush=True)
    verifier.cleanup()


if __name__ == "__main__":
    main()
