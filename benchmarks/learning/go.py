"""The compiler and tests teach Go: `python -m benchmarks.learning.go FOLDER`.

RAFT trains on MBXP's tasks from 601 upward, and 200 of its tasks 11 to 510 are measured.
"""

from __future__ import annotations

import random
import shutil
import sys
from collections.abc import Mapping
from pathlib import Path

from benchmarks.learning.studies import (
    Study,
    format_gain,
    format_rate,
    print_table,
    read_benchmark_answers,
    read_cycle_answers,
    read_public_set,
    read_run_answers,
    score_answers,
)
from haloforge.config import RaftConfig, load
from haloforge.core.records import BUILT, VerifiedSample
from haloforge.data.files import write_rows
from haloforge.judge.answers.extract import extract_code
from haloforge.judge.tasks.prompts import format_prompt_row, read_prompts
from haloforge.run.folders.run import EVALUATION_FILES, TRAINING_FILES, RunFolder

CONFIG = Path(__file__).with_suffix(".yaml")
MEASURED_TASKS = 200


def write_tasks(folder: Path) -> tuple[Path, Path]:
    """Write the training and the test rows as they are published."""
    published = read_public_set("mbxp/mbgp_release_v1.1", ".jsonl.gz")
    rows = {int(row["task_id"].partition("/")[2]): row for row in published}
    measured = random.Random(0).sample([row for number, row in rows.items() if 11 <= number <= 510], MEASURED_TASKS)
    write_rows(train := folder / "train.jsonl", [row for number, row in rows.items() if number >= 601], folder)
    write_rows(test := folder / "test.jsonl", measured, folder)
    return train, test


def write_examples(train: Path, run: Path) -> Path:
    """Write the training tasks that the untrained model has solved, with its answers as their references."""
    tasks, kept = {task.text: task for task in read_prompts(train)}, RunFolder.read(run).rows(1, "kept").read()
    solved = {row["prompt"]: extract_code(row["completion"], "go").code.strip("\n") for row in kept}
    rows = [format_prompt_row(tasks[text]) | {"reference": code} for text, code in solved.items()]
    write_rows(file := train.with_name("solved.jsonl"), rows, train.parent)
    return file


def share_rollouts(run: Path, control: Path) -> None:
    """Give the control the untrained model's samples and verdicts, which it would only repeat."""
    if not control.exists():
        control.mkdir()
        for cycle, names in enumerate((EVALUATION_FILES, TRAINING_FILES)):
            for name in names:
                shutil.copy(RunFolder(run).rows(cycle, name).path, control)


def score_compiling(answers: Mapping[str, VerifiedSample]) -> dict[str, float]:
    return {id_: float(one.result.status in BUILT) for id_, one in answers.items()}


def main(folder: Path) -> None:
    study, (train, test) = Study(folder), write_tasks(folder)
    settings = ("--config", CONFIG, "--prompts", train, "--set", f"evaluation.prompts={test}")
    run = study.train("raft", *settings)
    share_rollouts(run, folder / "control")
    control = study.train("control", *settings, "--cycles", "2", control_of=run)
    model = load(RaftConfig, CONFIG).model.name
    assert model
    measuring = ("--config", CONFIG, "--model", model, "--prompts", test, "--samples", "0")
    few_shot = study.measure("few-shot", *measuring, "--few-shot", write_examples(train, run))
    start = read_run_answers(run, 0)
    arms = {"the start": start, "few-shot": read_benchmark_answers(few_shot)}
    arms |= read_cycle_answers({"control": control, "RAFT": run})
    table = []
    for name, answers in arms.items():
        pairs = [(score(start), score(answers)) for score in (score_answers, score_compiling)]
        table.append([name, *(cell for was, now in pairs for cell in (format_rate(now), format_gain(was, now)))])
    print_table(["arm", "pass", "points over the start", "compile", "points over the start"], table)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
