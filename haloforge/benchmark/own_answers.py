"""Turns a run's own verified answers into few-shot examples, to show how much of its gain needed no training."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import accumulate
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.files import RowFile
from haloforge.core.records import PASSED, SCORED, Task
from haloforge.data.overlap import find_leaks
from haloforge.judge.api.tasks import remove_language_hint
from haloforge.run.folders.run import STATISTICS_FILE, RunFolder
from haloforge.run.folders.task_excerpts import EXCERPTS_FILE


def has_run_statistics(path: Path) -> bool:
    """Whether this is a RAFT run's folder with statistics. A run that is still starting has none yet."""
    return (path / STATISTICS_FILE).is_file()


def read_own_answers(path: Path, measured: Collection[Task]) -> list[Task]:
    """Return the training tasks that a run solved, each with its first passing, kept sample as the reference.

    Tasks that are in `measured`, or are near-duplicates of one, are left out.

    Raises:
        BadInput: no task is left.
    """
    categories = {row["id"]: row["kind"] or None for row in RowFile(path / EXCERPTS_FILE).read()}
    solved: dict[str, Task] = {}
    for id_, prompt, completion in _read_passing_samples(RunFolder.read(path)):
        metadata = {"category": categories.get(id_)}
        solved.setdefault(id_, Task(id_, prompt, reference=completion.strip(), metadata=metadata))
    if not solved:
        raise BadInput(f"--few-shot: the run {path} has kept no sample of its own that passed")

    # Samples are written as they arrive, so only their ids give the same order in every run.
    examples = [solved[id_] for id_ in sorted(solved)]
    usable = _drop_measured(examples, measured)
    if not usable:
        raise BadInput(f"--few-shot: the run {path} solved only tasks that are measured here; measure with others")
    return usable


def _read_passing_samples(run: RunFolder) -> Iterator[tuple[str, str, str]]:
    """Yield the task's id, the prompt and the completion of each sample that passed and was trained on."""
    # A cycle that a deadline interrupted has samples, but is not in the statistics yet.
    last_recorded = max((entry["cycle"] for entry in run.statistics["cycles"]), default=0)
    interrupted = last_recorded + 1

    # Skip the SFT cycles, whose samples are the tasks' reference solutions.
    cycles = run.list_sampled_cycles(before=interrupted + 1)
    passing = _find_passing(row for cycle in cycles for row in run.rows(cycle, "kept").read())

    for cycle in cycles:
        # A prefilled answer begins with a part of the reference, so it is not the model's own.
        prefilled = {id_ for update in run.read_updates([cycle]) for id_ in update["openings"]}

        for row in run.rows(cycle, "samples").read():
            has_images = bool(row.get("seen"))
            if row["id"] in passing and row["prompt_id"] not in prefilled and not has_images:
                yield row["prompt_id"], row["prompt"], row["completion"]


def _find_passing(kept_rows: Iterable[Mapping[str, Any]]) -> set[str]:
    """Return the ids of the kept samples that passed. Advantage-based objectives and control runs also keep failures.

    A reward function has no notion of passing, so samples with the run's highest reward count as passed.
    """
    passed = set()
    rewards = {}
    for row in kept_rows:
        if row["status"] == PASSED:
            passed.add(row["id"])
        elif row["status"] == SCORED:
            rewards[row["id"]] = row["reward"]

    highest = max(rewards.values(), default=None)
    return passed | {id_ for id_, reward in rewards.items() if reward == highest}


def _drop_measured(examples: list[Task], measured: Collection[Task]) -> list[Task]:
    named_texts = [(task.id, task.text) for task in measured]
    leaks = find_leaks([example.text for example in examples], named_texts, one_author=True)
    leaked = {examples[leak.text_index].id for leak in leaks}

    # Either prompt may have a language, a context or a signature that the other lacks, after the same question.
    measured_texts = {id_: remove_language_hint(text).strip() for id_, text in named_texts}
    beginnings = {beginning for text in measured_texts.values() for beginning in _list_beginnings(text)}
    for example in examples:
        has_same_id = example.id in measured_texts and measured_texts[example.id] in example.text
        if has_same_id or remove_language_hint(example.text).strip() in beginnings:
            leaked.add(example.id)
    return [example for example in examples if example.id not in leaked]


def _list_beginnings(text: str) -> Iterator[str]:
    """Yield the text up to the end of each of its paragraphs."""
    return map(str.strip, accumulate(text.split("\n\n"), "{}\n\n{}".format))
