"""The schedule of rate and temperature: whose values stay, that a run keeps its own, and what is printed."""

from __future__ import annotations

import logging

import pytest

from haloforge import config as schema
from haloforge.config import RaftConfig, select_identity
from haloforge.config.schedule import Schedule, resolve_schedule
from haloforge.run.folders.run import RunFolder
from haloforge.run.loop.sources.curriculum import choose_curriculum
from haloforge.run.loop.training_tasks import TrainingTasks
from tests.support.fake_references import FakeReferences
from tests.support.fake_runs import make_small, play

TYPED_DEFAULTS = {"training.learning_rate": 2e-4, "generation.temperature": 0.7, "generation.max_new_tokens": 1024}
UNSET = Schedule(2e-4, 5e-5, lowers_rate=True, refining_temperature=1.0, shortens_last_answers=True)
CONSTANT = Schedule(2e-4, 2e-4, lowers_rate=False, refining_temperature=None, shortens_last_answers=False)


def make_curriculum(path, typed, control_of=None, references=None):
    tasks = TrainingTasks({}, schema.load(RaftConfig, None, typed), RunFolder.read(path))
    return choose_curriculum(tasks, references, control_of)


def begin_run(path, typed, stores_schedule=True):
    folder = RunFolder(path)
    config = schema.load(RaftConfig, None, typed)
    if stores_schedule:
        choose_curriculum(TrainingTasks({}, config, folder), None, None).store_schedule()
    else:
        folder.statistics["schema"] = 1
    folder.statistics["run"]["identity"] = select_identity(config)
    folder.save()


@pytest.mark.parametrize(
    ("typed", "expected"),
    [
        ({}, UNSET),
        (TYPED_DEFAULTS, CONSTANT),
        ({"method": "full"}, Schedule(2e-5, 5e-6, True, 1.0, True)),
        ({"training.learning_rate": 2e-4, "training.refining_rate": 1e-4}, Schedule(2e-4, 1e-4, True, 1.0, True)),
    ],
)
def test_only_what_the_user_left_unset_changes(typed, expected):
    assert resolve_schedule(schema.load(RaftConfig, None, typed)) == expected


@pytest.mark.parametrize("name", ["raft_example.yaml", "two_machines.yaml"])
def test_shipped_configs_that_have_the_default_values_leave_them_unset(name):
    assert resolve_schedule(schema.load(RaftConfig, schema.find_config(name))) == UNSET


@pytest.mark.parametrize(("first", "then", "expected"), [(TYPED_DEFAULTS, {}, CONSTANT), ({}, TYPED_DEFAULTS, UNSET)])
def test_a_resumed_run_and_its_control_keep_the_schedule_that_it_began_with(tmp_path, first, then, expected):
    begin_run(tmp_path, first)
    assert make_curriculum(tmp_path, then).schedule == expected
    assert make_curriculum(tmp_path / "control", then, control_of=tmp_path).schedule == expected


def test_a_control_with_a_rate_of_its_own_trains_at_that(tmp_path):
    begin_run(tmp_path, {})
    control = make_curriculum(tmp_path / "control", {"training.learning_rate": 1e-3}, control_of=tmp_path)
    assert (control.schedule.learning_rate, control.schedule.lowers_rate) == (1e-3, False)


@pytest.mark.parametrize(
    ("typed", "expected"),
    [(TYPED_DEFAULTS, UNSET), ({"training.learning_rate": 4e-4}, Schedule(4e-4, 1e-4, False, 1.0, True))],
)
def test_in_a_run_of_an_earlier_release_only_changed_values_stay(tmp_path, typed, expected):
    begin_run(tmp_path, typed, stores_schedule=False)
    assert make_curriculum(tmp_path, typed).schedule == expected


@pytest.mark.parametrize("objective", ["raft", "rloo", "grpo"])
def test_a_run_trains_at_the_typed_rate_and_prints_it(tmp_path, caplog, objective):
    caplog.set_level(logging.INFO, "haloforge")
    run = make_small(tmp_path, num_cycles=1, objective=objective)
    play(run)
    assert {used for _, _, used in run.trainer.updates} == {0.001}
    assert f"learning rate of {objective}: 0.001 (training.learning_rate)" in caplog.messages
    assert RunFolder.read(tmp_path).statistics["run"]["schedule"]["refining_rate"] == 0.001


def test_a_typed_rate_also_holds_after_sft(tmp_path):
    curriculum = make_curriculum(tmp_path, {"training.learning_rate": 1e-5}, references=FakeReferences())
    assert curriculum.describe_schedule(is_from_adapter=False)[:2] == [
        "learning rate of SFT: 1e-05 (training.learning_rate)",
        "learning rate of raft: 1e-05 (training.learning_rate)",
    ]


def test_every_rate_and_temperature_is_named_with_its_key(tmp_path):
    curriculum = make_curriculum(tmp_path, {}, references=FakeReferences())
    assert curriculum.describe_schedule(is_from_adapter=False) == [
        "learning rate of SFT: 0.0002 (training.learning_rate)",
        "learning rate of raft: 0.0002 (training.learning_rate), and after 640 samples 5e-05 (training.refining_rate); "
        "if the run goes on from SFT, 5e-05 (training.refining_rate) throughout",
        "temperature: 0.7 (generation.temperature), and after 640 samples 1 (raft.refine)",
    ]
