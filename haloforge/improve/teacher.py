"""Asks a teacher model about the training tasks of `haloforge improve` that the model never solves."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise

from haloforge.benchmark.results import read_result
from haloforge.benchmark.steps import Steps
from haloforge.config import RaftConfig
from haloforge.config.deadline import Deadline
from haloforge.improve.folder import ImproveFolder, Measurement, count_rows
from haloforge.judge.tasks.prompts import add_solution, read_prompts, write_prompts
from haloforge.processes.engine_link import release_engine

SEARCH_SHARE = 1 / 8
TEACHER_SHARE = 1 / 3
"""Finding the unsolved tasks and asking the teacher each get at most this share of the time left."""


def ask_teacher(
    options: Sequence[str], folder: ImproveFolder, config: RaftConfig, steps: Steps, deadline: Deadline
) -> None:
    """Write the teacher's verified answers to `folder.teacher_answers`. `options` are those of `data answer`."""
    tasks = [task for task in read_prompts(folder.train, "allow") if not task.images]
    tasks = [task for task in tasks if config.train_on_evaluation_data or not task.origin.is_measured]

    tried_file = folder.path / "tried.jsonl"
    result_file = folder.path / "tried.json"
    unsolved_file = folder.path / "unsolved.jsonl"
    samples = config.raft.samples_per_prompt
    if not tried_file.exists():
        # Try as many tasks as the time allows, starting with those that have no reference answer.
        measured_s = read_result(folder.locate_result(Measurement.START))["timing"]["total_time"]
        task_s = (1 + samples) * measured_s / count_rows(folder.held_out)
        count = max(1, int(SEARCH_SHARE * deadline.seconds_left / task_s))
        write_prompts(tried_file, sorted(tasks, key=lambda task: bool(add_solution(task).reference))[:count])
    file_options = ("--config", folder.settings, "--prompts", tried_file)
    search_options = (*file_options, "--samples", str(samples), "--output", result_file)
    steps.run("find unsolved tasks", "benchmark", "run", *search_options)

    problems = read_result(result_file)["problems"]
    unsolved_ids = {id_ for id_, problem in problems.items() if not (problem["greedy"] or problem["passed"])}
    if unsolved_ids:
        write_prompts(unsolved_file, [task for task in tasks if task.id in unsolved_ids])
        # A local teacher needs the memory that the running engine holds.
        if dict(pairwise(options)).get("--backend") == "local":
            release_engine()
        deadline_options = Deadline.after(TEACHER_SHARE * deadline.seconds_left).format_option()
        answer_options = (*options, *deadline_options, "--output", str(folder.teacher_answers))
        steps.run("ask the teacher", "data", "answer", unsolved_file, *answer_options)
