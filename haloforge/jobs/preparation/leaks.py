"""Keeps evaluation data out of the training data."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping, Sequence

from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text
from haloforge.core.records import Task
from haloforge.data.grouping import find_near_duplicates, group_tasks, join_turns, write_question
from haloforge.data.likeness import normalise_text
from haloforge.data.overlap import find_leaks
from haloforge.data.splitting import ShownCode
from haloforge.judge.api.tasks import SftRow, get_subject

log = logging.getLogger("haloforge")

MIN_LEAK_CHARACTERS = 40
"""A shorter text may be in the few-shot context by chance, and does not count as a leak."""


def drop_benchmark_tasks(tasks: Mapping[str, Task], file: str) -> dict[str, Task]:
    """Drop the prompts that are test tasks of a public benchmark. Raises BadInput if none is left."""
    benchmark_tasks = [task for task in tasks.values() if task.origin.is_measured]
    if benchmark_tasks:
        summary = f"prompts of {file} are test tasks of {benchmark_tasks[0].origin.set_name}"
        if len(benchmark_tasks) == len(tasks):
            raise BadInput(
                f"all {summary}, for evaluation only. Take other rows, or set train_on_evaluation_data: true"
            )
        log.warning(
            "%d of %d %s, and are not trained on; train_on_evaluation_data: true trains on them",
            len(benchmark_tasks),
            len(tasks),
            summary,
        )
    return {id_: task for id_, task in tasks.items() if not task.origin.is_measured}


def drop_leaks(tasks: Mapping[str, Task], held_out: Mapping[str, Mapping[str, Task]]) -> dict[str, Task]:
    """Drop the prompts that are near-duplicates of held-out ones, or show the same images.

    Raises BadInput if none are left.
    """
    ids = list(tasks)
    leaks = find_near_duplicates(list(tasks.values()), [task for group in held_out.values() for task in group.values()])
    if leaks:
        example = (
            f"{quote_text(ids[leaks[0].text_index])} resembles {quote_text(leaks[0].measured_name)} ({leaks[0].reason})"
        )
        if len(leaks) == len(ids):
            raise BadInput(
                f"every prompt is a near-duplicate of a held-out one; {example}. Hold out other tasks (haloforge data "
                "split), or set train_on_evaluation_data"
            )
        log.warning(
            "%d of %d prompts are not trained on, because they are near-duplicates of held-out ones: %s; "
            "train_on_evaluation_data: true trains on them",
            len(leaks),
            len(ids),
            example,
        )

    leaked_indices = {leak.text_index for leak in leaks}
    return {id_: tasks[id_] for index, id_ in enumerate(ids) if index not in leaked_indices}


def find_distant_relatives(tasks: Mapping[str, Task], held_out: Mapping[str, Mapping[str, Task]]) -> set[str]:
    """Return the ids of the tasks that share much with a held-out one, be it only boilerplate or the last message."""
    ids = list(tasks)
    related = set()
    for write in (write_question, get_subject):
        held_out_texts = [(id_, write(task)) for members in held_out.values() for id_, task in members.items()]
        leaks = find_leaks(list(map(write, tasks.values())), held_out_texts, one_author=True, skips_boilerplate=False)
        related |= {ids[leak.text_index] for leak in leaks}
    return related


def find_shown_tasks(tasks: Iterable[Task], candidates: Iterable[Task]) -> list[Task]:
    """Return the candidates whose text or solution is in the few-shot context of one of the prompts."""
    contexts = {task.few_shot for task in tasks if task.few_shot}
    if not contexts:
        return []
    context_index = ShownCode(normalise_text("\n".join(turn.text for turn in turns)) for turns in contexts)

    def is_shown(text: str) -> bool:
        normalised = normalise_text(text)
        return len(normalised) >= MIN_LEAK_CHARACTERS and context_index.has(normalised)

    def is_asked(task: Task) -> bool:
        return is_shown(task.text) and is_shown(join_turns(task.before, task.text))

    return [task for task in candidates if is_asked(task) or is_shown(task.reference or "")]


def find_tasks_like_examples(tasks: Sequence[Task]) -> list[Task]:
    """Return the tasks that are near-duplicates of a question in the few-shot context of any of them."""
    contexts = {task.few_shot for task in tasks}
    examples = {turn.text for turns in contexts for turn in turns if turn.role == "user"}
    if not examples:
        return []

    # One text may hold a schema, or many examples.
    paragraphs = {paragraph for example in examples for paragraph in example.split("\n\n")}

    # One other word breaks most long n-grams of a short question, which grouping still recognises.
    example_tasks = [Task("", text) for text in sorted(examples | paragraphs)]
    groups = group_tasks([*tasks, *example_tasks])
    example_groups = set(groups[len(tasks) :])

    # Grouping misses an example that is only a part of a task.
    questions = [write_question(task) for task in tasks]
    leaks = find_leaks(questions, [(text, text) for text in sorted(paragraphs)], one_author=True)
    leaked_indices = {leak.text_index for leak in leaks}
    return [task for index, task in enumerate(tasks) if groups[index] in example_groups or index in leaked_indices]


def refuse_leaked_answers(tasks: Iterable[Task], held_out: Iterable[Task]) -> None:
    """Raise BadInput if a prompt's few-shot context contains the text or the solution of a held-out task."""
    if leaked := find_shown_tasks(tasks, held_out):
        raise BadInput(
            f"the few-shot context contains the text or the solution of the held-out task {leaked[0].id}: remove it"
        )


def drop_leaked_rows(rows: Sequence[SftRow], held_out: Sequence[Task]) -> list[SftRow]:
    """Drop the replay rows that answer a held-out task or a near-duplicate of one."""
    # A row may have the prompt as it was asked, with an instruction or a schema around the question.
    held_out_texts = [
        (task.id, text) for task in held_out for text in {join_turns(task.before, task.text), write_question(task)}
    ]
    questions = [join_turns(row.before, row.prompt or row.completion) for row in rows]
    leaks = find_leaks(questions, held_out_texts, one_author=True)
    if leaks:
        log.warning(
            "%d of %d rows of replay.file are left out, because they answer held-out tasks such as %r",
            len(leaks),
            len(rows),
            leaks[0].measured_name,
        )
    leaked = {leak.text_index for leak in leaks}
    return [row for index, row in enumerate(rows) if index not in leaked]
