"""A run on a project's tasks resumes although its keys have left their prompts."""

from __future__ import annotations

from dataclasses import replace

from haloforge.core.files import format_json_line
from haloforge.core.records import Place, Task
from haloforge.jobs.preparation.initial_tasks import InitialTasks
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.task_excerpts import EXCERPTS_FILE


def test_a_mined_task_is_the_stored_one_whatever_its_prompt_shows(tmp_path):
    place = Place("shop.zip", "pay.py", "headers", 1, (2, 3), (2, 3))
    task = Task("shop/pay.py/headers/function-2", 'PASSWORD = "aaaaaa1"', place=place)
    row = {"id": task.id, "prompt": 'PASSWORD = "hunter2"', "held_out": None}
    (tmp_path / EXCERPTS_FILE).write_text(format_json_line(row))

    stored = InitialTasks(RunFolder(tmp_path))
    assert stored.are_versions_of({task.id: task}, {})
    assert not stored.have_prompts_of([task])
    assert not stored.are_versions_of({task.id: replace(task, place=None, tests_kind="")}, {})
