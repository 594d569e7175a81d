"""Records in the results which tasks are related, so that the verdict and the report count them once."""

from __future__ import annotations

import json

from haloforge.benchmark.experiment import Experiment
from haloforge.core.files import write_text
from haloforge.data.grouping import group_tasks
from haloforge.improve.folder import ImproveFolder, Measurement
from haloforge.judge.tasks.prompts import read_prompts


def store_groups(folder: ImproveFolder, experiment: Experiment) -> None:
    """Add each task's group to the base model's results, from which every comparison takes the groups.

    A benchmark cannot do so itself: it sees one set, and templates and labels can be recognised only across all tasks.
    """
    files = {Measurement.START: folder.held_out, Measurement.VALIDATION_START: folder.validation}
    sets = {name: read_prompts(file, "allow") for name, file in files.items() if file.exists()}
    measured = [task for tasks in sets.values() for task in tasks]
    numbers = iter(group_tasks([*measured, *read_prompts(folder.train, "allow")]))

    for name, tasks in sets.items():
        group_of = {task.id: next(numbers) for task in tasks}
        result = experiment.read(name)
        if result is None:
            continue
        for id_ in group_of.keys() & result["problems"].keys():
            result["problems"][id_]["group"] = f"group {group_of[id_]}"
        write_text(folder.locate_result(name), json.dumps(result, indent=1) + "\n")
