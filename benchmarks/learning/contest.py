"""halo-forge's headline with a small model: SFT on contest programs in C++, then five cycles of RAFT with gcc.

    python -m benchmarks.learning.contest FOLDER

RAFT's prompts have no tests, so whatever compiles is kept. The held-out ones have theirs.
"""

from __future__ import annotations

import re
import statistics
import sys
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

from benchmarks.learning.studies import STUDENT, Study, format_gain, format_rate, print_table, read_public_set
from haloforge.core import records as r
from haloforge.data.files import write_rows
from haloforge.data.overlap import find_leaks
from haloforge.judge.answers.lexing import mask_literals
from haloforge.judge.importers.foreign_rows import read_all_rows
from haloforge.judge.tasks.values import Row

CONFIG, SFT_CONFIG = (Path(__file__).with_name(name) for name in ("contest.yaml", "contest_sft.yaml"))
TRAINING_TASKS, HELD_OUT_TASKS, CYCLES = 100, 150, 5
MEASURED_TOKENS = 512
"""Twice RAFT's limit, which cuts off half of the first programs: a gain should be more than ending in time."""
REQUEST = "Write a C++ program that solves this problem.\n\n"
_READS = re.compile(r"\bcin\s*>>|\b(?:scanf|getline|getchar|fgets)\s*\(")
_PRINTS = re.compile(r"\bcout\s*<<|\b(?:printf|puts|putchar)\s*\(")
_BUILT = {
    r.PASSED,
    r.COMPILED,
    r.WRONG_ANSWER,
    r.TESTS_FAILED,
    r.RUNTIME_ERROR,
    r.TIMEOUT,
    r.MEMORY_LIMIT,
    r.OUTPUT_LIMIT,
}


def write_tasks(folder: Path) -> None:
    """The shortest problems that have no program to fine-tune on. Two of five are for RAFT."""
    programs, problems = read_public_set("codeforces_cpp_r1_compile"), read_public_set("stdio_prompts")
    solved = [(row["id"], row["prompt"].replace("$$$", "$")) for row in programs]
    leaks = {leak.text_index for leak in find_leaks([row["prompt"] for row in problems], solved, one_author=True)}
    print(f"{len(leaks)} of {len(problems)} problems are like one that has a program")
    rest = sorted((row for at, row in enumerate(problems) if at not in leaks), key=lambda row: len(row["prompt"]))
    contest = {"language": "cpp", "compare": "tokens"}
    tasks = [row | contest | {"prompt": REQUEST + row["prompt"].strip()} for row in rest]
    tasks = tasks[: TRAINING_TASKS + HELD_OUT_TASKS]
    rows = [
        {"prompt": REQUEST + row["prompt"], "completion": f"```cpp\n{row['code'].strip()}\n```"} for row in programs
    ]
    write_rows(folder / "programs.jsonl", rows, folder)
    untested = [row | {"tests_kind": "compile_only", "tests": []} for at, row in enumerate(tasks) if at % 5 < 2]
    write_rows(folder / "prompts.jsonl", untested, folder)
    write_rows(folder / "heldout.jsonl", (row for at, row in enumerate(tasks) if at % 5 >= 2), folder)


def find_real_programs(verdicts: Sequence[Row]) -> list[Row]:
    """Those that compile, read input and print. Of programs that differ only in white space and literals, the first."""
    real: dict[str, Row] = {}
    for row in verdicts:
        code = mask_literals(row["code"] or "", "cpp")
        if row["status"] in _BUILT and _READS.search(code) and _PRINTS.search(code):
            real.setdefault("".join(code.split()), row)
    return list(real.values())


def score(verdicts: Sequence[Row], counted: Sequence[Row]) -> dict[str, float]:
    """The share of each task's samples that is counted."""
    drawn, good = (Counter(row["id"].rpartition("/")[0] for row in rows) for rows in (verdicts, counted))
    return {id_: good[id_] / count for id_, count in drawn.items()}


def main(folder: Path) -> None:
    study, sft, raft, control = Study(folder), folder / "sft", folder / "raft", folder / "control"
    if not (folder / "heldout.jsonl").exists():
        write_tasks(folder)
    data = ("--data", folder / "programs.jsonl", "--epochs", "1", "--config", SFT_CONFIG)
    study.run("fine-tune", "sft", "train", "--model", STUDENT, *data, "--output", sft)
    loop = ("raft", "train", "--checkpoint", sft / "final_model", "--prompts", folder / "prompts.jsonl")
    options = ("--verifier", "gcc", "--cycles", str(CYCLES), "--config", CONFIG)
    unverified = ("--set", "raft.selection=uniform", "--set", f"raft.control_of={raft}")
    tasks: list[str | Path] = ["--prompts", folder / "heldout.jsonl", "--verifier", "gcc", "--samples", "1"]
    tasks += ["--config", CONFIG, "--set", f"generation.max_new_tokens={MEASURED_TOKENS}"]
    results = {"fine-tuned": study.measure("fine-tuned", "--model", sft, *tasks)}
    for arm, output, more in (("RAFT", raft, ()), ("control", control, unverified)):
        study.run(arm, *loop, *options, *more, "--output", output)
        results[arm] = study.measure(f"after-{output.name}", "--model", output / f"cycle_{CYCLES}_final", *tasks)
    print_results(results)


def read_answers(result: Path, name: str, index: str) -> list[Row]:
    """The rows of a benchmark's file whose id ends with `index`."""
    rows = read_all_rows(result.with_suffix(".samples") / f"{name}.jsonl")
    return sorted((row for row in rows if row["id"].endswith(index)), key=lambda row: row["id"])


def print_results(results: dict[str, Path]) -> None:
    """Of the samples, and of the greedy answers."""
    for title, index in (("sampled", "/1"), ("greedy", "/0")):
        rows, first = [], None
        for arm, result in results.items():
            samples, verdicts = (read_answers(result, name, index) for name in ("samples", "verified"))
            real, built = find_real_programs(verdicts), [row for row in verdicts if row["status"] in _BUILT]
            scores = score(verdicts, real)
            rows.append([arm, format_rate(score(verdicts, built)), format_rate(scores)])
            rows[-1] += [
                format_gain(first, scores) if first else "",
                f"{statistics.median([len(row['code'].splitlines()) for row in real] or [0]):.0f}",
                str(sum(row["finish_reason"] == "length" for row in samples)),
                f"{sum(row['status'] == r.PASSED for row in verdicts)} of {len(verdicts)}",
            ]
            first = first or scores
        head = [title, "compile", "and are distinct, read and print", "gain", "their lines", "cut off", "pass"]
        print_table(head, rows)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
