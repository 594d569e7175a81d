"""CPU time of JavaScript and Java verdicts, beside `node`, and `javac` with `java`, started afresh for each answer.

Both ways judge HumanEval-X's canonical solutions on one core, each in a sandbox. The fresh one gets a sandbox that is
already open, and only its commands are counted; ours is counted whole, with the compiler that is kept running.

    make bench-verify, or python -m benchmarks.bench_runtimes [--rounds 3] [--tasks 20]

HumanEval-X is read from HALOFORGE_TEST_DATA.
"""

from __future__ import annotations

import argparse
import json
import os
import resource
import statistics
from collections.abc import Sequence
from pathlib import Path

from benchmarks.machine import machine
from benchmarks.side_by_side import one_core
from haloforge.core.records import Answer
from haloforge.judge import sandbox
from haloforge.judge.importers.answer_files import parse_answer
from haloforge.judge.languages.java.tools import find_jdk_program, list_settings
from haloforge.judge.verifiers import get_verifier
from haloforge.judge.verifiers.toolchain import find_tool_path, list_tool_folders

_ROOMY = sandbox.Limits(cpu_s=60, wall_s=60, memory_bytes=4 << 30, reserved_bytes=64 << 30, processes=256)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--tasks", type=int, default=20)
    options = parser.parse_args()
    if not (folder := os.environ.get("HALOFORGE_TEST_DATA")):
        raise SystemExit("set HALOFORGE_TEST_DATA to the folder with humanevalx_java.jsonl")
    print(f"{machine()}\n{'':12}ours, CPU ms  fresh, CPU ms  ours ÷ fresh")
    for language in ("javascript", "java"):
        rows = Path(folder, f"humanevalx_{language}.jsonl").read_text().splitlines()
        answers = [parse_answer(json.loads(row)) for row in rows[:: max(1, len(rows) // options.tasks)]][
            : options.tasks
        ]
        with one_core():
            rounds = [(measure_ours(answers), measure_fresh(answers)) for _ in range(options.rounds)]
        ours, fresh = (1000 * statistics.median(times) / len(answers) for times in zip(*rounds, strict=True))
        print(f"{language:12}{ours:12.0f}{fresh:15.0f}{statistics.median(a / b for a, b in rounds):14.2f}", flush=True)


def measure_ours(answers: Sequence[Answer]) -> float:
    """CPU seconds of the verdicts' commands and of this process, after one answer that starts what is kept running."""
    verifier = get_verifier("auto", max_workers=1, cpu_s=10)
    verifier.judge_answer(answers[0])
    began = _read_own_cpu_s()
    results = [verifier.judge_answer(answer) for answer in answers]
    spent = _read_own_cpu_s() - began
    verifier.cleanup()
    if wrong := [result for result in results if result.status != "passed"]:
        raise SystemExit(f"a right answer was not accepted: {wrong[0].details}")
    return spent + sum(result.cpu_s for result in results)


def measure_fresh(answers: Sequence[Answer]) -> float:
    spent = 0.0
    for answer in answers:
        if answer.task.language == "java":
            name, mounts = "Main.java", (*list_settings(), *list_tool_folders(["javac"]))
            commands = [[find_jdk_program("javac"), name], [find_jdk_program("java"), "Main"]]
        else:
            name, mounts, commands = "main.js", list_tool_folders(["node"]), [[find_tool_path("node"), "main.js"]]
        with sandbox.box({name: f"{answer.text}\n{answer.task.tests}"}, _ROOMY, mounts=mounts) as box:
            for outcome in map(box.run, commands):
                if not outcome.ok:
                    raise SystemExit(f"{answer.task.id} fails: {outcome.stderr[-300:]!r}")
                spent += outcome.cpu_s
    return spent


def _read_own_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_SELF)
    return usage.ru_utime + usage.ru_stime


if __name__ == "__main__":
    main()
