"""Splits a run's tasks into training, validation and test, keeping related tasks together.

The split is drawn when the run first starts, and stored. It follows the starting model's task history.
"""

from __future__ import annotations

import logging
from collections import Counter, defaultdict
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import replace

from haloforge.config import RaftConfig
from haloforge.core.escapes import quote_text
from haloforge.core.records import Task
from haloforge.data.grouping import group_tasks
from haloforge.data.history import TaskHistory
from haloforge.data.lineage import InheritedRole, inherit_roles
from haloforge.data.overlap import assign_groups
from haloforge.data.splitting import LEFT_OUT, SURPLUS, split_mined_tasks
from haloforge.jobs.preparation.leaks import drop_leaks, find_shown_tasks, find_tasks_like_examples
from haloforge.judge.api.tasks import get_family
from haloforge.run.folders.run import TEST_SET, VALIDATION_SET
from haloforge.run.folders.statistics import Split, make_split

log = logging.getLogger("haloforge")

VALIDATION_SHARE = 0.2
REFERENCE_VALIDATION_SHARE = 0.1
"""A held-out reference is a lesson that the model never gets, and what references teach shows in few tasks."""
MIN_REFERENCE_VALIDATION = 50
"""The smaller share leaves at least this many tasks, if the larger one has them."""
TEST_SHARE = 0.1
MAX_HELD_OUT = 400
"""This many tasks detect a difference of four points. More would only take time from training."""
MIN_VALIDATION = 10
"""Fewer validation tasks would pick a checkpoint at random, so they are trained on instead."""

TaskSets = Mapping[str, Mapping[str, Task]]
RolesBySet = dict[str, dict[str, InheritedRole]]


def draw_split(
    config: RaftConfig, tasks: Mapping[str, Task], named_sets: TaskSets, history: TaskHistory | None = None
) -> Split:
    """Draw the validation and test tasks, unless the user has named such sets.

    Args:
        history: that of the starting model. The tasks in it keep their roles, and only the others are drawn.
    """
    split = make_split()
    groups = _number_groups({"": tasks, **named_sets})
    roles = _inherit_by_set(history or TaskHistory(), {"": tasks, **named_sets}, groups)
    group_of = groups.pop("")
    role_of = roles.pop("")
    split["groups"] = groups
    split["validation_set"] = _name_validation_set(roles)

    ids_by_role: dict[InheritedRole, list[str]] = defaultdict(list)
    for id_ in sorted(tasks):
        ids_by_role[role_of[id_]].append(id_)
    new_ids = ids_by_role[None]

    # Each set keeps its earlier tasks, and grows by its share of the new ones.
    settings = config.evaluation
    validation_size = 0
    if not split["validation_set"] and settings.validation_share != 0:
        kept = ids_by_role["validation"]
        default_share = _choose_validation_share(config, tasks)
        size = _choose_size(settings.validation_share, default_share, len(tasks), len(kept), len(new_ids))
        if settings.validation_share is not None or len(kept) + size >= MIN_VALIDATION:
            validation_size = size
            split["validation"] = ids_by_role.pop("validation")
    test_size = 0
    if not named_sets.keys() - {VALIDATION_SET} and settings.holdout != 0:
        split["test"] = ids_by_role.pop("test", [])
        test_size = _choose_size(settings.holdout, TEST_SHARE, len(tasks), len(split["test"]), len(new_ids))

    drawn_ids = _drop_shown(new_ids, tasks, group_of)
    if settings.functions and drawn_ids and all(map(get_family, tasks.values())):
        test, validation, left_out = _draw_mined([tasks[id_] for id_ in drawn_ids], test_size, validation_size, config)
    else:
        test, validation = _draw(drawn_ids, group_of, test_size, validation_size, config.seed)
        left_out = []
    split["test"] = sorted(split["test"] + test)
    split["validation"] = sorted(split["validation"] + validation)
    split["unused"] = sorted(_list_unused(config, ids_by_role) + left_out)

    for name, set_ids in ((TEST_SET, split["test"]), (VALIDATION_SET, split["validation"])):
        if set_ids:
            split["groups"][name] = {id_: group_of[id_] for id_ in set_ids}
    if len(new_ids) < len(tasks):
        _report_inherited(role_of, split, wants_test_set=not named_sets and settings.holdout != 0)
    return split


def _list_unused(config: RaftConfig, ids_by_role: Mapping[InheritedRole, Sequence[str]]) -> list[str]:
    """List the earlier held-out tasks that are in none of this run's sets, unless the user asks to train on them."""
    shares: dict[InheritedRole, float | None] = {
        "test": config.evaluation.holdout,
        "validation": config.evaluation.validation_share,
        "unused": 0,
    }
    protected = [role for role, share in shares.items() if share != 0 or not config.train_on_evaluation_data]
    return sorted(id_ for role in protected for id_ in ids_by_role.get(role, ()))


def _drop_shown(ids: Sequence[str], tasks: Mapping[str, Task], group_of: Mapping[str, int]) -> list[str]:
    """A task that the few-shot context shows would be an unfair test, so its group stays in training."""
    all_tasks = list(tasks.values())
    shown_tasks = [*find_shown_tasks(all_tasks, all_tasks), *find_tasks_like_examples(all_tasks)]
    few_shot_groups = {group_of[task.id] for task in shown_tasks}
    return [id_ for id_ in ids if group_of[id_] not in few_shot_groups]


def _draw(
    ids: Sequence[str], group_of: Mapping[str, int], test_size: int, validation_size: int, seed: int
) -> tuple[list[str], list[str]]:
    """Return the ids of the test tasks and of the validation tasks."""
    if not ids:
        return [], []

    # A group is named after its first id, so that the order of the file does not matter.
    names: dict[int, str] = {}
    families = [names.setdefault(group_of[id_], id_) for id_ in ids]
    # Part 0 is training, 1 is test and 2 is validation.
    shares = [1, (test_size + 0.5) / len(ids), (validation_size + 0.5) / len(ids)]
    part_of = dict(zip(ids, assign_groups(families, shares, seed), strict=True))
    return [id_ for id_ in ids if part_of[id_] == 1], [id_ for id_ in ids if part_of[id_] == 2]


def _draw_mined(
    tasks: Sequence[Task], test_size: int, validation_size: int, config: RaftConfig
) -> tuple[list[str], list[str], list[str]]:
    """Like `_draw`, and also return the tasks of held-out functions that are in neither set."""
    shares = [(size + 0.5) / len(tasks) if size else 0.0 for size in (test_size, validation_size)]
    parts = split_mined_tasks(tasks, [1 - sum(shares), *shares], config.seed, config.evaluation.functions or 0)

    ids_by_part = defaultdict(list)
    for task, part in zip(tasks, parts, strict=True):
        ids_by_part[part].append(task.id)
    return ids_by_part[1], ids_by_part[2], ids_by_part[LEFT_OUT] + ids_by_part[SURPLUS]


def _inherit_by_set(history: TaskHistory, sets: TaskSets, groups: Mapping[str, Mapping[str, Hashable]]) -> RolesBySet:
    """Return the role of each task. The set "" is the run's own file."""
    tasks = [task for name, members in sets.items() for task in (drop_ids(members) if name else members).values()]
    numbers = [groups[name][id_] for name, members in sets.items() for id_ in members]
    roles = iter(inherit_roles(history, tasks, numbers))
    return {name: {id_: next(roles) for id_ in members} for name, members in sets.items()}


def drop_ids(named_set: Mapping[str, Task]) -> dict[str, Task]:
    """Files number their tasks independently of each other, so an id of a named set means nothing in a history."""
    return {id_: replace(task, id="") for id_, task in named_set.items()}


def _name_validation_set(named_sets: RolesBySet) -> str | None:
    """Return the named set that selects the checkpoint. One that did so in the earlier runs is no test set."""
    if VALIDATION_SET in named_sets:
        return VALIDATION_SET
    return next((name for name, roles in named_sets.items() if set(roles.values()) == {"validation"}), None)


def _report_inherited(role_of: Mapping[str, InheritedRole], split: Split, wants_test_set: bool) -> None:
    counts = Counter(role_of.values())
    log.info(
        "of %d tasks, %d are new to the starting model; %d were trained on and are not held out, and %d stay held out",
        len(role_of),
        counts[None],
        counts["training"],
        counts["test"] + counts["validation"] + counts["unused"],
    )
    if wants_test_set and not split["test"]:
        log.warning(
            "there is no test set, because the starting model has learnt from nearly all of these tasks: add tasks, or "
            "name others with evaluation.prompts"
        )


def find_seen_tasks(
    history: TaskHistory | None, tasks: Mapping[str, Task], named_sets: TaskSets
) -> dict[str, list[str]]:
    """Return, by named set, the tasks that the starting model was trained on, and test tasks that selected it."""
    if not (history and named_sets):
        return {}

    # The user's sets need not respect groups, so each task stands alone.
    sets = {"": tasks, **named_sets}
    groups = {name: {id_: (name, id_) for id_ in members} for name, members in sets.items()}
    roles = _inherit_by_set(history, sets, groups)
    del roles[""]

    validation_set = _name_validation_set(roles)
    seen = {}
    for name, role_of in roles.items():
        allowed = (None, "test", "validation") if name == validation_set else (None, "test")
        ids = [id_ for id_, role in role_of.items() if role not in allowed]
        if ids:
            seen[name] = ids
            log.warning(
                "%d of the %d tasks of the set %s are left out of it, such as %s: the starting model was trained%s on "
                "them or on near-duplicates",
                len(ids),
                len(role_of),
                name,
                quote_text(ids[0]),
                "" if name == validation_set else " or validated",
            )
    return seen


def drop_seen_tasks(named_sets: TaskSets, seen: Mapping[str, Sequence[str]]) -> dict[str, dict[str, Task]]:
    """Return the named sets without these tasks. A set of which nothing is left counts as not named."""
    remaining = {}
    for name, members in named_sets.items():
        seen_ids = set(seen.get(name, ()))
        unseen = {id_: task for id_, task in members.items() if id_ not in seen_ids}
        if unseen or not seen_ids:
            remaining[name] = unseen
    return remaining


def add_test_set(split: Split, tasks: Mapping[str, Task], named_sets: TaskSets) -> dict[str, dict[str, Task]]:
    """Return the named sets, and the split's own test set if it has one."""
    sets = {name: dict(members) for name, members in named_sets.items()}
    test = {id_: tasks[id_] for id_ in split["test"] if id_ in tasks}
    if test and not sets.keys() - {VALIDATION_SET}:
        sets[TEST_SET] = test
    return sets


def find_unused(split: Split, tasks: Mapping[str, Task]) -> list[str]:
    """Return the ids of the training tasks that are near-duplicates of the split's validation tasks."""
    validation = {id_: tasks[id_] for id_ in split["validation"] if id_ in tasks}
    training = {id_: task for id_, task in tasks.items() if id_ not in validation}
    if not (validation and training):
        return []
    return sorted(training.keys() - drop_leaks(training, {VALIDATION_SET: validation}).keys())


def separate_validation(
    split: Split, tasks: Mapping[str, Task], held_out: TaskSets
) -> tuple[dict[str, Task], dict[str, Task]]:
    """Return the tasks to train on, and those to validate with."""
    not_trained = {*split["validation"], *split["unused"]}
    training = {id_: task for id_, task in tasks.items() if id_ not in not_trained}
    if split["validation_set"]:
        return training, dict(held_out.get(split["validation_set"], {}))
    return training, {id_: tasks[id_] for id_ in split["validation"] if id_ in tasks}


def add_missing_groups(split: Split, validation: Mapping[str, Task], held_out: TaskSets) -> None:
    """Group the held-out tasks, if the stored split has no groups."""
    if not split["groups"]:
        split["groups"] = _number_groups({VALIDATION_SET: validation, **held_out})


def _choose_validation_share(config: RaftConfig, tasks: Mapping[str, Task]) -> float:
    """Return the default share, which is smaller if the run will learn from the tasks' references."""
    have_references = bool(tasks) and all(task.reference for task in tasks.values())
    if config.raft.references is False or not have_references:
        return VALIDATION_SHARE
    return min(VALIDATION_SHARE, max(REFERENCE_VALIDATION_SHARE, (MIN_REFERENCE_VALIDATION + 0.5) / len(tasks)))


def _choose_size(share: float | None, default_share: float, tasks: int, kept: int, new: int) -> int:
    """Return how many of the new tasks a set gets."""
    if share is None:
        return count_new_held_out(min(MAX_HELD_OUT, int(default_share * tasks)), default_share, kept, new)
    return count_new_held_out(int(share * tasks), share, kept, new)


def count_new_held_out(full_size: int, share: float, kept: int, new: int) -> int:
    """Return how many new tasks join a set's kept ones. It takes only its share, or none might be trained on."""
    return max(0, min(full_size - kept, round(share * new)))


def _number_groups(sets: TaskSets) -> dict[str, dict[str, int]]:
    """Group the tasks of all sets together, because templates and labels can be recognised only across all tasks."""
    numbers = iter(group_tasks([task for members in sets.values() for task in members.values()]))
    return {name: {id_: next(numbers) for id_ in members} for name, members in sets.items()}
