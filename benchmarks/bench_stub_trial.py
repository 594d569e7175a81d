"""What it costs to try a task's tests on stubs before a run, beside one verdict on a right answer.

    python -m benchmarks.bench_stub_trial [--tasks 1000]

The tasks come from HALOFORGE_TEST_DATA. They have no references, so their check runs nothing but the trial.
"""

from __future__ import annotations

import argparse
import json
import os
import tempfile
import time
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

from benchmarks.machine import machine
from benchmarks.side_by_side import one_core
from haloforge.core.records import Answer
from haloforge.judge.importers.answer_files import parse_answer
from haloforge.judge.judge import Judge
from haloforge.judge.tasks.bad_rows import BadRows

SETS = ("mbpp", "humanevalx_javascript", "humanevalx_java", "humanevalx_go", "humanevalx_cpp", "multiple_gpt_rust")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--tasks", type=int, default=1000, help="the most tasks of each set")
    options = parser.parse_args()
    if not (folder := os.environ.get("HALOFORGE_TEST_DATA")):
        raise SystemExit("set HALOFORGE_TEST_DATA to the folder with mbpp.jsonl")

    print(f"{machine()}\n{'ms for each task':24}tasks  refused  first check  next check  verdict")
    with tempfile.TemporaryDirectory() as home, one_core():
        os.environ["HALOFORGE_HOME"] = home  # no trial is cached yet
        for name in SETS:
            answers = read_right_answers(Path(folder, f"{name}.jsonl"))[: options.tasks]
            measure(name, answers)


def read_right_answers(file: Path) -> list[Answer]:
    rows = map(json.loads, file.read_text().splitlines())
    return [parse_answer(row | {"completion": None}) for row in rows if row["verdict"] == "pass"]


def measure(name: str, answers: Sequence[Answer]) -> None:
    """Print the times of two commands' checks, of which the second finds the trials on the disk, and of verdicts."""
    tasks = [answer.task for answer in answers]
    with closing(Judge("auto", {"max_workers": 1})) as judge:
        judge.verify(answers[0])  # starts the compile server, and builds what each machine builds once
        start = time.monotonic()
        refused = judge.check(tasks, BadRows(skip=True))
        first_s = time.monotonic() - start

    with closing(Judge("auto", {"max_workers": 1})) as judge:
        judge.verify(answers[0])
        start = time.monotonic()
        judge.check(tasks, BadRows(skip=True))
        next_s = time.monotonic() - start

        start = time.monotonic()
        for answer in answers:
            judge.verify(answer)
        verdicts_s = time.monotonic() - start

    first_ms, next_ms, verdict_ms = (1000 * seconds / len(tasks) for seconds in (first_s, next_s, verdicts_s))
    print(f"{name:24}{len(tasks):5}{len(refused):9}{first_ms:13.0f}{next_ms:12.1f}{verdict_ms:9.0f}", flush=True)


if __name__ == "__main__":
    main()
