"""What a model can do without training: `python -m benchmarks.learning.nearest MODEL FOLDER`.

The model answers FOLDER/train.jsonl once. Each task of FOLDER/test.jsonl is then asked behind the most similar of those
that it solved, with its own code as their answers.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from benchmarks.learning.studies import Study, format_rate, read_greedy_scores
from haloforge.benchmark.samples_folder import find_samples_folder
from haloforge.core.files import RowFile
from haloforge.core.records import PASSED, Task, Turn
from haloforge.data.likeness import jaccard_similarity, list_ngrams
from haloforge.evaluation.rows import RolloutRows
from haloforge.jobs.preparation.leaks import drop_leaks
from haloforge.judge.answers.extract import extract_code
from haloforge.judge.importers.foreign_rows import write_prompts
from haloforge.judge.kinds import get_subject
from haloforge.judge.tasks.prompts import read_prompts
from haloforge.run.loop.policy import END_OF_BLOCK

EXAMPLES = 3
SHORT_ANSWERS = ("--set", "generation.max_new_tokens=384", "--set", f"generation.stop={json.dumps([END_OF_BLOCK])}")


def add_nearest(task: Task, solved: Mapping[str, str]) -> Task:
    """Put the nearest questions of `solved` and their answers before the task. Its schema comes first, and once."""
    words = list_ngrams(get_subject(task), 1)
    nearest = sorted(solved, key=lambda text: (jaccard_similarity(words, list_ngrams(text, 1)), text))[-EXAMPLES:]
    turns = [turn for text in nearest for turn in (Turn("user", text), Turn("assistant", solved[text]))]
    turns[0] = Turn("user", task.text.removesuffix(get_subject(task)) + turns[0].text)
    return replace(task, text=get_subject(task), before=(*task.before, *turns))


def read_solutions(result: Path, tasks: Mapping[str, Task]) -> dict[str, str]:
    """Return the code of a benchmark's right answers, by their question."""
    files = (RowFile(find_samples_folder(result) / name) for name in ("samples.jsonl", "verified.jsonl"))
    right = [
        (tasks[answer.sample.prompt_id], answer)
        for answer in RolloutRows(*files).select()
        if answer.result.status == PASSED
    ]
    return {get_subject(task): extract_code(one.sample.text, task.language).code.strip() for task, one in right}


def main(model: str, folder: Path) -> None:
    study, options = Study(folder / "nearest"), ("--model", model, "--samples", "0", *SHORT_ANSWERS)
    train, test = ({task.id: task for task in read_prompts(folder / name)} for name in ("train.jsonl", "test.jsonl"))
    write_prompts(file := study.folder / "train.jsonl", drop_leaks(train, {"test": test}).values())
    solved = read_solutions(study.measure("train", "--tasks", file, *options), train)
    write_prompts(file := study.folder / "test.jsonl", [add_nearest(task, solved) for task in test.values()])
    scores = read_greedy_scores(study.measure("test", "--tasks", file, *options))
    print(f"with the {EXAMPLES} nearest of {len(solved)} own answers: {format_rate(scores)}")


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
