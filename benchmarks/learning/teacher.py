"""SmolLM2-1.7B teaches 135M on MBPP's training split: `python -m benchmarks.learning.teacher FOLDER`."""

from __future__ import annotations

import sys
from pathlib import Path

from benchmarks.learning import mbpp
from benchmarks.learning.studies import STUDENT, Study, format_gain, format_rate, print_table, read_greedy_scores
from haloforge.data.files import read_all_rows
from haloforge.judge.tasks.files import Row
from haloforge.judge.tasks.prompts import name_function, read_prompts

TEACHER = "HuggingFaceTB/SmolLM2-1.7B-Instruct"


def list_first_answers(tasks: Path, taught: Path) -> list[Row]:
    """Right or wrong, as a teacher without a verifier gives them; but none that was cut off."""
    replies = {row["id"]: row["messages"][-1]["content"] for row in read_all_rows(taught)}
    failed = read_all_rows(taught.with_name(f"{taught.stem}.rejected.jsonl"))
    replies |= {row["id"]: row["reply"] for row in reversed(failed) if "failure" in row}
    asked = (task for task in read_prompts(tasks) if task.id in replies)
    return [{"prompt": name_function(task).text, "completion": replies[task.id]} for task in asked]


def main(folder: Path) -> None:
    study, taught = Study(folder), folder / "teacher.jsonl"
    train, test = (mbpp.write_tasks(folder, split) for split in ("train", "test"))
    asking = ("--backend", "local", "--model", TEACHER, "--held-out", test)
    study.run("ask the teacher", "data", "answer", train, *asking, "--output", taught)
    measuring = ("--prompts", test, "--samples", "0", "--config", mbpp.CONFIG)
    start = read_greedy_scores(study.measure("start", "--model", STUDENT, *measuring))
    table: list[list[object]] = [["start", "", format_rate(start), ""]]
    arms = {"verified": read_all_rows(taught), "unfiltered": list_first_answers(train, taught)}
    for name, rows in (arms | {"solutions": mbpp.list_solutions("train")}).items():
        scores = read_greedy_scores(study.measure(name, "--model", mbpp.fine_tune(study, name, rows), *measuring))
        table.append([name, len(rows), format_rate(scores), format_gain(start, scores)])
    print_table(["fine-tuned on", "rows", f"greedy on {len(start)} tasks", "gain"], table)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
