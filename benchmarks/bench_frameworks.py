"""Exercism's C and C++ exercises, judged by haloforge and by their own make or CMake build: verdicts and CPU time.

    python -m benchmarks.bench_frameworks FOLDER [--every 5]

Each exercise gets its example solution, its stub and a mutant of the example. The own build runs in a sandbox, so it
has no network. It is timed from scratch, and again after the example was written anew. haloforge's time is that of a
verdict on the example, once the framework is compiled.
"""

from __future__ import annotations

import argparse
import difflib
import json
import re
import statistics
from collections import Counter
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from benchmarks.machine import machine
from haloforge.core.records import Task
from haloforge.data.mutants import list_mutants
from haloforge.judge.importers.folders.exercism import EXERCISE_CONFIG, find_exercises, read_exercise
from haloforge.judge.languages.gnu.precompiled import MIN_USES
from haloforge.judge.sandbox import MIB, Limits, Sandbox
from haloforge.judge.tasks.prompts import parse_task
from haloforge.judge.verifiers import GCCVerifier

Files = Mapping[str, str]

_BUILD_LIMITS = Limits(
    cpu_s=120, wall_s=600, memory_bytes=2048 * MIB, output_bytes=256 * MIB, processes=64, disk_bytes=512 * MIB
)
_RUN_LIMITS = Limits(cpu_s=10, wall_s=60, memory_bytes=2048 * MIB, processes=1100, reserved_bytes=1 << 38)
"""One exercise starts a thousand threads."""
_SCRIPTS = {
    "c": ("make -s tests.out", "./tests.out"),
    "cpp": ("{ [ -d build ] || cmake -B build -DEXERCISM_RUN_ALL_TESTS=1; } && make -s -C build NAME", "build/NAME"),
}
"""Language → the commands that build and run an exercise called NAME."""


def list_answers(folder: Path, language: str) -> dict[str, Files]:
    """Return the solution's files of the example, the stub and one mutant."""
    listed = json.loads((folder / EXERCISE_CONFIG).read_text())["files"]
    stub = {name: (folder / name).read_text() for name in listed["solution"]}
    examples = {Path(name).suffix: (folder / name).read_text() for name in listed.get("example") or listed["exemplar"]}
    example = {name: examples.get(Path(name).suffix, text) for name, text in stub.items()}

    longest = max(example, key=lambda name: len(example[name]))
    mutants = list(list_mutants(example[longest], language))
    answers: dict[str, Files] = {"example": example, "stub": stub}
    if mutants:
        answers["mutant"] = {**example, longest: mutants[len(mutants) // 2].code}
    return answers


def run_own_build(box: Sandbox, name: str, language: str, answer: Files) -> tuple[bool, float]:
    """Write the answer's files, then build and test. Return whether that passes, and its CPU seconds."""
    for file, text in answer.items():
        box.run(["/bin/sh", "-c", f"cat > {name}/{file}"], text.encode())

    cpu_s = 0.0
    for script, limits in zip(_SCRIPTS[language], (_BUILD_LIMITS, _RUN_LIMITS), strict=True):
        outcome = box.run(["/bin/sh", "-c", f"cd {name} && {script.replace('NAME', name)}"], b"", limits)
        cpu_s += outcome.cpu_s
        if not outcome.ok:
            return False, cpu_s
    return True, cpu_s


def format_reply(answer: Files, language: str) -> str:
    return "\n".join(f"{name}:\n```{language}\n{answer[name].rstrip()}\n```\n" for name in sorted(answer, reverse=True))


def format_change(example: Files, mutant: Files) -> str:
    before = "".join(example.values()).splitlines()
    after = "".join(mutant.values()).splitlines()
    _, _, *changes = difflib.unified_diff(before, after, n=0, lineterm="")  # the first two lines name the files
    return "\n".join(changes)


def compare(folder: Path, task: Task, verifier: GCCVerifier, counts: Counter[str]) -> tuple[float, float, float]:
    """Count the verdicts on an exercise's answers. Return the CPU seconds of clean build, rebuild and verdict."""
    language = task.language or ""
    answers = list_answers(folder, language)
    files = {
        f"{folder.name}/{file.relative_to(folder)}": re.sub(rb"TEST_IGNORE\(\);", b"", file.read_bytes())
        for file in folder.rglob("*")
        if file.is_file()
    }
    with verifier.box(files, _BUILD_LIMITS) as box:
        _, clean_s = run_own_build(box, folder.name, language, answers["example"])
        own = {kind: run_own_build(box, folder.name, language, answer) for kind, answer in answers.items()}

    ours = {kind: verifier.verify(format_reply(answer, language), task) for kind, answer in answers.items()}
    for kind, verdict in ours.items():
        passes, _ = own[kind]
        counts[f"{kind}s"] += 1
        counts[f"{kind}s that pass their own build"] += passes
        counts["different verdicts"] += verdict.success != passes
        if verdict.success != passes:
            print(f"{task.id}, {kind}: own build passes: {passes}; haloforge: {verdict.status}, {verdict.details}")
        elif passes and kind == "mutant":
            print(f"{task.id}: both pass the mutant\n{format_change(answers['example'], answers['mutant'])}")
    return clean_s, own["example"][1], ours["example"].cpu_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path, help="a folder with exercises of one track")
    parser.add_argument("--every", type=int, default=1, help="take only every Nth exercise")
    arguments = parser.parse_args()
    print(machine(), flush=True)

    verifier = GCCVerifier(max_workers=1)
    folders = find_exercises(arguments.folder)[:: arguments.every]
    tasks = [replace(parse_task(read_exercise(folder)), reference=None) for folder in folders]
    for _ in range(MIN_USES):  # compiles the framework, and precompiles its header
        verifier.verify("int unused;", tasks[0])

    counts = Counter[str]()
    seconds = [compare(folder, task, verifier, counts) for folder, task in zip(folders, tasks, strict=True)]
    print(*(f"{what}: {count}" for what, count in counts.items()), sep="\n")
    for way, column in zip(("clean build", "rebuild", "haloforge"), zip(*seconds, strict=True), strict=True):
        print(f"{way}: {statistics.median(column):.2f} CPU seconds (median)")


if __name__ == "__main__":
    main()
