"""Asks a teacher model about the training tasks of `haloforge improve` that the model never solves."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path

from haloforge.config.deadline import Deadline
from haloforge.core.paths import format_path
from haloforge.data.generating.teacher import Teacher, choose_tasks, find_teacher
from haloforge.evaluation.verified import group_by_prompt, is_solved
from haloforge.improve.folder import ImproveFolder, count_rows
from haloforge.improve.job import Job
from haloforge.improve.request import TeacherRequest
from haloforge.improve.steps import allow_failure
from haloforge.jobs import raft
from haloforge.judge.api.importers import narrow_to_own_rows, read_prompts, write_prompts
from haloforge.judge.api.verdicts import Judge
from haloforge.progress.terminal import show
from haloforge.run.folders.run import FORECAST_FILES
from haloforge.run.loop.forecast import make_requests_until
from haloforge.run.loop.run import RaftRun

SEARCH_SHARE = 1 / 8
TEACHER_SHARE = 1 / 3
"""Finding the unsolved tasks and asking the teacher each get at most this share of the time left."""


def ask_teacher(job: Job) -> None:
    """Give the run the teacher's verified answers, if there is a teacher and the run has not begun."""
    folder = job.folder
    teacher = job.request.teacher
    if not teacher or folder.has_run_begun:
        return
    if job.request.docs:
        return  # each task that it has written has its solution

    with allow_failure():
        search_s = SEARCH_SHARE * job.training_deadline.seconds_left
        job.steps.run("find unsolved tasks", partial(_search, folder, search_s), job.add_slack())

        if count_rows(folder.unsolved):
            deadline = Deadline.after(TEACHER_SHARE * job.training_deadline.seconds_left)
            teacher = replace(teacher, budget=replace(teacher.budget, deadline=deadline))
            columns = narrow_to_own_rows(job.config.columns)
            job.steps.run("ask the teacher", partial(_ask, teacher, folder, columns), job.add_slack())

    if count_rows(folder.teacher_answers):
        job.change_settings({"raft.teacher_answers": str(folder.teacher_answers)})


def _search(folder: ImproveFolder, seconds: float) -> None:
    """Sample the training tasks in a run of its own, because the teacher's answers are a setting of the real one."""
    resolved = raft.resolve_config(str(folder.settings), {"output_dir": str(folder.search)})
    raft.run_job(resolved, loop=partial(_write_unsolved, seconds=seconds, file=folder.unsolved))


async def _write_unsolved(run: RaftRun, seconds: float, file: Path) -> None:
    """Try as many tasks as the time allows, starting with those that have no reference answer."""
    with_reference = run.references.texts if run.references else {}
    ids = sorted(run.training_tasks.shuffle(1, run.tasks), key=lambda id_: id_ in with_reference)

    await run.weights.check_start(run.merged)
    requests = make_requests_until(time.monotonic() + seconds, run.training_tasks, ids)
    files = [run.folder.rows(1, name) for name in FORECAST_FILES]
    rollout = await run.sample_and_verify(requests, files, run.monitor.make_stage("forecast", 1))

    tried = [(run.tasks[id_], answers) for id_, answers in group_by_prompt(rollout.verified).items()]
    write_prompts(file, [task for task, answers in tried if not any(is_solved(answer, task) for answer in answers)])


def _ask(request: TeacherRequest, folder: ImproveFolder, columns: dict[str, str]) -> None:
    tasks = choose_tasks(read_prompts(folder.unsolved, "allow", columns=columns), (), Counter())
    service = find_teacher(request.backend, request.model, request.url)
    with closing(Judge()) as judge:
        teacher = Teacher(service, judge, folder.teacher_answers, request.budget)
        asyncio.run(teacher.answer(tasks, service.at_once))
    show(f"{teacher.kept} new answers: {format_path(folder.teacher_answers)}", f"used: {request.budget}")
