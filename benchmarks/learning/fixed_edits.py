"""The baseline without a model for line repairs: `python -m benchmarks.learning.fixed_edits TASKS [ANSWERS ...]`.

Seven common edits are tried on each broken line, and the first that gcc accepts is the answer. So the baseline may ask
gcc several times, where a model answers once.

ANSWERS are a model's greedy answers to the same tasks: a benchmark's result file, its folder NAME.samples, or a run's
cycle_N_eval_verified.jsonl. Each gets a row, with its rates on the tasks that the edits miss. Gains are paired, and
counted from the first ANSWERS, so name the base model's first.
"""

from __future__ import annotations

import argparse
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from benchmarks.learning.studies import format_gain, format_rate, print_table
from haloforge.benchmark.samples_folder import find_samples_folder
from haloforge.core.errors import BadInput, HaloforgeError
from haloforge.core.files import RowFile
from haloforge.core.records import COMPILE_ERROR, PASSED, UNDECIDED, Task, VerifyResult
from haloforge.evaluation.rows import RolloutRows
from haloforge.judge.kinds.line_repair.verifier import LineRepairVerifier, split_tokens
from haloforge.judge.tasks.prompts import read_prompts


class Score(NamedTuple):
    """What one answer achieved."""

    passed: bool = False
    is_human_fix: bool = False


def list_edits(tokens: list[str]) -> Iterator[list[str]]:
    """Yield the line after each edit that applies to it."""
    *start, last = tokens

    # A semicolon is missing, or mistyped.
    yield [*tokens, ";"]
    if last in (",", ":", "."):
        yield [*start, ";"]

    # A comma is missing after a string.
    for index, token in enumerate(start):
        is_string = len(token) > 1 and token.startswith('"')
        if is_string and tokens[index + 1] not in (",", ")"):
            yield [*tokens[: index + 1], ",", *tokens[index + 1 :]]

    # A closing parenthesis is missing, or one too many.
    if tokens.count("(") > tokens.count(")"):
        yield [*start, ")", last] if last in (";", "{") else [*tokens, ")"]
    if tokens.count("(") < tokens.count(")"):
        surplus = max(index for index, token in enumerate(tokens) if token == ")")
        yield tokens[:surplus] + tokens[surplus + 1 :]

    # Commas separate the parts of a loop's head, or a condition assigns.
    if "for" in tokens and "," in tokens:
        yield [";" if token == "," else token for token in tokens]
    if ("if" in tokens or "while" in tokens) and "=" in tokens:
        yield ["==" if token == "=" else token for token in tokens]


def try_edits(task: Task, verifier: LineRepairVerifier) -> Score:
    """Score the first edit of the task's line that compiles."""
    assert task.repair is not None
    tokens = split_tokens(task.repair.line)
    if not tokens:
        return Score()

    for edited in list_edits(tokens):
        result = verifier.verify(" ".join(edited), task, as_it_stands=True)
        if result.status in UNDECIDED:
            raise BadInput(f"{task.id} could not be verified: {result.error}")
        if result.status != COMPILE_ERROR:
            return _score(result)
    return Score()


def read_scores(path: Path, tasks: Sequence[Task]) -> dict[str, Score]:
    """Score a model's greedy answers by their stored verdicts. Raises BadInput if a task has none."""
    if path.suffix == ".json":
        path = find_samples_folder(path)
    verdicts = path / "verified.jsonl" if path.is_dir() else path
    samples = verdicts.with_name(verdicts.name.replace("verified", "samples"))
    if samples == verdicts or not (samples.is_file() and verdicts.is_file()):
        raise BadInput(f"{path} is no benchmark result, and no file of verdicts beside its samples")

    scores = {}
    for answer in RolloutRows(RowFile(samples), RowFile(verdicts)).select():
        # A run also measures its base model with the few-shot context, if it has one.
        is_plain_greedy = answer.sample.temperature == 0 and not answer.sample.bare_prompt_token_ids
        if is_plain_greedy and answer.result.status not in UNDECIDED:
            scores[answer.sample.prompt_id] = _score(answer.result)

    missing = [task.id for task in tasks if task.id not in scores]
    if missing:
        raise BadInput(f"{path} has no greedy answer to {len(missing)} of the tasks, such as {missing[0]}")
    return {task.id: scores[task.id] for task in tasks}


def _score(result: VerifyResult) -> Score:
    return Score(result.status == PASSED, bool(result.metadata.get("human_fix")))


def format_row(scores: Mapping[str, Score], baseline: Mapping[str, Score], edits: Mapping[str, Score]) -> list[str]:
    """Return three cells for each figure: the rate, its gain over `baseline`, and the rate where the edits miss."""
    cells = []
    for figure in Score._fields:
        own = {id_: float(getattr(score, figure)) for id_, score in scores.items()}
        before = {id_: float(getattr(score, figure)) for id_, score in baseline.items()}
        on_missed = [own[id_] for id_ in own if not getattr(edits[id_], figure)]
        cells += [_format_rate(list(own.values())), format_gain(before, own), _format_rate(on_missed)]
    return cells


def _format_rate(values: Sequence[float]) -> str:
    if not values:
        return "no tasks"
    scores = {str(number): value for number, value in enumerate(values)}
    return f"{format_rate(scores)} ({sum(values):.0f} of {len(values)})"


def compare(task_file: Path, answer_files: Sequence[Path]) -> None:
    """Print the table of the edits and of each model's answers."""
    tasks = read_prompts(task_file)
    if not all(task.repair and task.repair.human_fix for task in tasks):
        raise BadInput(f"{task_file} has tasks without a human_fix; expected the split dev or test of repairs")
    models = {str(file): read_scores(file, tasks) for file in answer_files}

    verifier = LineRepairVerifier()
    edits = {task.id: try_edits(task, verifier) for task in tasks}
    baseline = next(iter(models.values()), edits)

    head = ["", "passed", "gain", "where the edits fail", "human fix", "gain", "where the edits miss it"]
    rows = {"fixed edits": edits, **models}
    print_table(head, ([name, *format_row(scores, baseline, edits)] for name, scores in rows.items()))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("tasks", type=Path)
    parser.add_argument("answers", type=Path, nargs="*")
    arguments = parser.parse_args()
    try:
        compare(arguments.tasks, arguments.answers)
    except HaloforgeError as e:
        raise SystemExit(str(e)) from e


if __name__ == "__main__":
    main()
