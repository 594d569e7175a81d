"""Finds tasks that leak each other's answers, so that a split keeps them together and a test counts them once."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from itertools import combinations, islice

from haloforge.core.progress import log_progress
from haloforge.core.records import Task, Turn
from haloforge.data.likeness import join_pairs, normalise_text
from haloforge.data.meaning import Meaning
from haloforge.data.overlap import Leak, find_leaks, group_problems
from haloforge.judge.api.importers import add_solution
from haloforge.judge.api.tasks import get_family, get_subject

MAX_WORDINGS = 16
"""A group with more distinct questions than this in one language shares a label or template, and not a problem."""
MAX_LATER_TASKS = 2000
"""The tasks beyond a limit that help to find groups. All of a large file would take minutes."""


def group_tasks(tasks: Sequence[Task], keeps_templates_together: bool = False) -> list[int]:
    """Return a group number for each task.

    Tasks share a group if their questions are equal or nearly equal, if they have the same reference, if they were
    mined from the same function, or if they are one problem in several languages. Nearly equal questions that
    ask for different things (meaning.py) do not.

    Args:
        keeps_templates_together: nearly equal questions form a group even if they are more than MAX_WORDINGS.
    """
    questions = [write_question(task) for task in tasks]
    plain_questions = [normalise_text(question) for question in log_progress(questions, "normalised", "texts")]
    functions = {index: family for index, family in enumerate(map(get_family, tasks)) if family}

    # Mined tasks share much of their text and many short answers, so they are grouped by their function alone.
    unmined = [index for index in range(len(tasks)) if index not in functions]
    equal = _collect((plain_questions[index], index) for index in unmined)
    similar = _collect(zip(group_problems([questions[index] for index in unmined]), unmined, strict=True))
    same_reference = _collect((flatten_reference(tasks[index]), index) for index in unmined)
    same_name = _collect((_flatten_entry_point(tasks[index]), index) for index in unmined)
    same_number = _collect((_find_problem_number(tasks[index]), index) for index in unmined)

    def count_languages(members: Sequence[int]) -> int:
        return len({tasks[index].language for index in members})

    translations = [members for members in same_name if count_languages(members) > 1]
    translations += [members for members in same_number if count_languages(members) == len(members)]

    def is_one_problem(members: Sequence[int]) -> bool:
        wordings = defaultdict(set)
        for index in members:
            wordings[tasks[index].language].add(plain_questions[index])
        return max(map(len, wordings.values())) <= MAX_WORDINGS

    mined = _collect((family, index) for index, family in functions.items())
    groups = [*mined, *equal, *filter(is_one_problem, [*same_reference, *translations])]
    for members in similar:
        if is_one_problem(members):
            one_per_question = {plain_questions[index]: index for index in members}
            groups += _pair_by_meaning({index: tasks[index] for index in one_per_question.values()})
        elif keeps_templates_together:
            groups.append(members)
    return join_pairs(len(tasks), _pair_up(groups))


def _pair_by_meaning(tasks: Mapping[int, Task]) -> list[list[int]]:
    """Return the pairs of these tasks, which are worded alike, that nothing shows to be different problems."""
    meanings = {index: Meaning(task) for index, task in tasks.items()}
    return [[a, b] for a, b in combinations(tasks, 2) if not meanings[a].differs_from(meanings[b])]


def find_near_duplicates(
    tasks: Sequence[Task], held_out: Iterable[Task], write: Callable[[Task], str] | None = None
) -> list[Leak]:
    """Find the tasks that are near-duplicates of held-out tasks from the same source.

    Args:
        write: returns the text by which tasks are compared. None: `write_question`.
    """
    write = write or write_question
    meanings = [Meaning(task) for task in tasks]
    held_out_texts = []
    held_out_meanings = defaultdict(list)  # tasks of two files may have one id
    for task in held_out:
        held_out_texts.append((task.id, write(task)))
        held_out_meanings[task.id].append(Meaning(task))

    def are_distinct(index: int, id_: str) -> bool:
        return all(map(meanings[index].differs_from, held_out_meanings[id_]))

    return find_leaks(list(map(write, tasks)), held_out_texts, one_author=True, are_distinct=are_distinct)


def name_groups(tasks: Mapping[str, Task], others: Iterable[Task] = ()) -> dict[str, str]:
    """Return, for each task that is related to another of these, the id of its group's first task.

    Args:
        others: further tasks of the same dataset. A few tasks that share a label or a template look like one problem,
            and only more of them show that they are not.
    """
    numbers = group_tasks([*tasks.values(), *others])
    members = defaultdict(list)
    for id_, number in zip(tasks, numbers, strict=False):
        members[number].append(id_)
    return {id_: ids[0] for ids in members.values() if len(ids) > 1 for id_ in ids}


def take_with_groups(
    tasks: Iterable[Task], limit: int | None, others: Iterable[Task] = ()
) -> tuple[dict[str, Task], dict[str, str]]:
    """Return the first `limit` tasks by id, and their groups as `name_groups` finds them beside the later tasks."""
    remaining = iter(tasks)
    taken = {task.id: task for task in islice(remaining, limit)}
    return taken, name_groups(taken, [*islice(remaining, MAX_LATER_TASKS), *others])


def write_question(task: Task) -> str:
    """Return the text by which tasks are compared. A last message such as "Fix it." does not identify a task."""
    return join_turns(task.before, get_subject(task))


def join_turns(before: Iterable[Turn], last_message: str) -> str:
    """Return a conversation as one text, without its system prompt."""
    earlier = [turn.text for turn in before if turn.role != "system"]
    return "\n".join([*earlier, last_message])


def flatten_reference(task: Task) -> str | None:
    return " ".join((add_solution(task).reference or "").split()) or None


def _flatten_entry_point(task: Task) -> str | None:
    """Normalise the entry point: the same function is `max_sum` in Python, `maxSum` in Java and `MaxSum` in Go."""
    return (task.entry_point or "").replace("_", "").lower() or None


def _find_problem_number(task: Task) -> str | None:
    """Return the numbers in the id. Translated datasets keep them: `CPP/4` is `Go/4`, and `MBJP/4` is `MBJSP/4`."""
    return "/".join(re.findall(r"\d+", task.id)) or None


def _collect(keyed: Iterable[tuple[Hashable, int]]) -> list[list[int]]:
    """Group the indices by key. Those with the key None are left out."""
    members = defaultdict(list)
    for key, index in keyed:
        if key is not None:
            members[key].append(index)
    return list(members.values())


def _pair_up(groups: Iterable[Sequence[int]]) -> Iterator[tuple[int, int]]:
    for first, *rest in groups:
        for index in rest:
            yield first, index
