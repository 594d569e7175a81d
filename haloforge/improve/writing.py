"""Has the teacher of `haloforge improve` write the tasks, from the docs of a library or a language."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path

from haloforge.config import RaftConfig
from haloforge.config.deadline import Deadline
from haloforge.core.errors import RunStopped
from haloforge.core.paths import format_path
from haloforge.data.generating.from_docs.job import generate_from_docs
from haloforge.data.generating.from_docs.plan import DocsPlan, plan_from_docs
from haloforge.data.generating.from_docs.summary import describe_outcome, describe_plan
from haloforge.data.generating.from_docs.wishes import choose_request_size
from haloforge.data.generating.teacher import find_teacher
from haloforge.evaluation.verifier_settings import build_verifier_arguments
from haloforge.improve.folder import count_rows
from haloforge.improve.job import Job
from haloforge.improve.request import DocsRequest, TeacherRequest
from haloforge.judge.api.verdicts import Judge
from haloforge.progress.terminal import show

WRITING_STEP = "write tasks"
ASKING_SHARE = 0.2
WRITING_SHARE = 0.3
"""The teacher gets no request after the first share of the whole time. Checking its tasks stops after the second."""


def write_tasks(job: Job, docs: DocsRequest, teacher: TeacherRequest) -> Path:
    """Return the file of the tasks that have passed the checks. No reply that the folder has is asked for again.

    Raises:
        BadInput: before anything is sent.
        RunStopped: the teacher failed, or gave no usable task.
    """
    plan = plan_from_docs(
        docs.paths,
        build_verifier_arguments(job.config),
        library=docs.library,
        language=docs.language,
        count=docs.limit,
        size=choose_request_size(teacher.backend),
    )
    budget = replace(teacher.budget, deadline=Deadline.after(ASKING_SHARE * job.duration_s))
    file = job.folder.written_tasks
    work = partial(_write, plan, replace(teacher, budget=budget), job.config, file)
    job.steps.run_until(WRITING_STEP, work, Deadline.after(WRITING_SHARE * job.duration_s))

    if not count_rows(file):
        raise RunStopped(
            f"{teacher.model} wrote no task that passed the checks; its replies are beside {format_path(file)}. Give "
            "it more time or a higher limit, or take a stronger --teacher and another --output"
        )
    return file


def _write(plan: DocsPlan, teacher: TeacherRequest, config: RaftConfig, file: Path) -> None:
    backend = find_teacher(teacher.backend, teacher.model, teacher.url, stop=())
    show(*describe_plan(plan, f"{backend.model} at {backend.location}"))
    with closing(Judge(config.verifier.type, build_verifier_arguments(config))) as judge:
        outcome = generate_from_docs(plan, backend, judge, file, teacher.budget)
    show(*describe_outcome(outcome, plan, file), f"used: {teacher.budget}")
