"""Leaves out the imported tasks that a run must not train on: evaluation data, and SQL tasks that test nothing."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from typing import NamedTuple

from haloforge.config import RaftConfig
from haloforge.config.blocks import format_sources
from haloforge.core.records import Task
from haloforge.jobs.preparation.leaks import drop_benchmark_tasks, drop_leaks, find_distant_relatives
from haloforge.judge.api.verifiers import drop_unusable, find_unusable, format_reasons, is_custom
from haloforge.run.folders.statistics import RunRecord

log = logging.getLogger("haloforge")

TaskSets = Mapping[str, Mapping[str, Task]]


class Earlier(NamedTuple):
    """What a resumed run has decided about its tasks."""

    ids: set[str]
    """The tasks that it began with."""
    is_reworded: bool
    """Whether one of their prompts has changed."""
    record: RunRecord


def drop_unfit_tasks(
    tasks: dict[str, Task], held_out: TaskSets, config: RaftConfig, checks_leaks: bool, earlier: Earlier | None = None
) -> dict[str, Task]:
    """Return the tasks that the run may use. Raises BadInput if none is left.

    A resumed run keeps its decisions, so that a better rule in haloforge does not add or remove its tasks.
    """
    initial_ids = earlier.ids if earlier else set()
    fit = drop_unusable_queries(tasks, held_out, config, initial_ids)
    if checks_leaks:
        fit = drop_benchmark_tasks(drop_leaks(fit, held_out), format_sources(config.prompts))
    if not earlier:
        return fit

    dropped = set(earlier.record["dropped"])
    if earlier.record.get("has_wide_leak_rule"):
        dropped |= find_distant_relatives(tasks, held_out) - initial_ids

    # Only a reworded prompt can make a leak of a task that the run has used.
    kept = fit.keys() if earlier.is_reworded else fit.keys() | initial_ids
    return {id_: task for id_, task in tasks.items() if id_ in kept and id_ not in dropped}


def drop_unusable_queries(
    tasks: dict[str, Task], held_out: TaskSets, config: RaftConfig, initial_ids: set[str]
) -> dict[str, Task]:
    """Return the prompts without SQL tasks whose reference fails, or that any empty result would pass.

    Such held-out tasks only get a warning, so that results stay comparable with published ones.

    Args:
        initial_ids: the tasks that a resumed run began with, which it keeps.

    Raises:
        BadInput: no prompt is left.
    """
    if is_custom(config.verifier.type):
        return tasks

    # A resumed run may have left out a task that only the changed copies of its database make usable.
    copies = config.verifier.args.get("copies", True) and not initial_ids
    settings = {"copies": copies, "memory_mb": config.limits.memory_mb, "allow_weak": config.allow_weak}
    if initial_ids:
        dropped = find_unusable([task for id_, task in tasks.items() if id_ not in initial_ids], **settings)
        return {id_: task for id_, task in tasks.items() if id_ not in dropped}

    usable = drop_unusable([*tasks.values()], format_sources(config.prompts), **settings)
    for name, group in held_out.items():
        if unusable := find_unusable([*group.values()], **settings):
            log.warning(
                "in the held-out set %s, these tasks have unusable reference queries: %s",
                name,
                format_reasons(unusable),
            )
    return {task.id: task for task in usable}
