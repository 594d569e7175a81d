"""A trained model of any release is asked as it was trained, and its folder stays as it is."""

from __future__ import annotations

import pytest

from haloforge.config import SftConfig
from haloforge.core.errors import BadInput
from haloforge.data.history import TaskHistory
from haloforge.model.checkpoint import StartPoint
from haloforge.model.project_form import read_form
from haloforge.model.prompt_format import read_prompt_format, record_prompt_format
from tests.support.migrations import copy_sample, read_tree


def open_model(release, tmp_path):
    output = copy_sample(f"sft/{release}", tmp_path) / "sft"
    settings = output / "resolved_config.yaml"
    settings.write_text(settings.read_text().replace("system_prompt: null", "system_prompt: Be brief."))
    return StartPoint(str(tmp_path / "base"), str(output / "final_model"))


@pytest.mark.parametrize(("release", "form"), [("0.1", "quoted"), ("0.6", "auto")])
def test_a_model_without_records_gets_them_from_its_output_folder(tmp_path, release, form):
    start = open_model(release, tmp_path)
    before = read_tree(tmp_path)

    assert (read_prompt_format(start).system_prompt, read_form(start)) == ("Be brief.", form)
    assert read_tree(tmp_path) == before


def test_a_model_of_today_needs_nothing_from_its_output_folder(tmp_path):
    start = open_model("0.1", tmp_path)
    record_prompt_format(start.folders[-1], SftConfig())

    assert (read_prompt_format(start).system_prompt, read_form(start)) == (None, "auto")


def test_a_model_in_a_newer_format_is_refused(tmp_path):
    start = open_model("0.6", tmp_path)
    (start.folders[-1] / "prompt_format.json").write_text('{"schema": 99}')

    with pytest.raises(BadInput, match=r"prompt_format.json belongs to a trained model in format 99"):
        read_prompt_format(start)


def test_the_released_task_history_is_read_and_a_newer_one_refused(tmp_path):
    output = copy_sample("sft/0.6", tmp_path) / "sft"
    roles = [role for role, _ in TaskHistory.read(output).entries.values()]
    assert (roles.count("training"), roles.count("validation")) == (22, 2)

    (output / "task_history.json").write_text('{"schema": 99, "tasks": []}')
    with pytest.raises(BadInput, match="a task history in format 99"):
        TaskHistory.read(output)
