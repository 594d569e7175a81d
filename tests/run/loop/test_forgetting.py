"""A run replays the model's own answers to general tasks, and measures what it has forgotten of others."""

from __future__ import annotations

import json
from collections import Counter

import pytest

from haloforge.config import RaftConfig
from haloforge.data.general import list_check_tasks, list_replay_tasks
from haloforge.jobs.preparation.general import choose_general_tasks
from haloforge.run.folders.statistics import Checkpoint
from haloforge.run.loop import forgetting
from haloforge.run.loop.forgetting import GeneralTasks
from haloforge.run.loop.replay import MAX_ANSWER_TOKENS, PROBE_TASKS, count_replay_tasks, take_in_turn
from tests.support import fake_references
from tests.support.fake_runs import Scaling, make_small, play, read_ending, validate_on
from tests.support.fakes import FakeTrainer, prompt
from tests.support.tiny_models import build_model

ON = {"replay.own_answers": True, "evaluation.forgetting": True}


class RecordingTrainer(FakeTrainer):
    def __init__(self):
        super().__init__()
        self.replayed = []
        """The tasks whose answers each update has replayed."""

    async def update(self, examples, *more):
        self.replayed.append([example.id.split("/")[2] for example in examples if "/eval/" in example.id])
        await super().update(examples, *more)


def make(path, count_lost=lambda alpha, cycle: 0, gains_from_alpha=0, settings=ON, knows_python=True):
    """The starting model solves all 20 general tasks, no held-out task, and every other task for replay."""

    def answer(request, _):
        kind, number = request.task.id[0], request.task.id[1:]
        if request.for_training or kind not in "gvtr":
            return "good"
        if kind in "vt":
            return "good" if generator.adapter and generator.alpha >= gains_from_alpha else "bad"
        if kind == "g":
            is_lost = generator.adapter and int(number) < count_lost(generator.alpha, request.cycle)
            return "good" if knows_python and not is_lost else "bad"
        return "bad" if int(number) % 2 else "good"

    def number_tasks(kind, count):
        return [prompt(f"{kind}{number}") for number in range(count)]

    generator = Scaling(answer)
    held_out = {"test": {task.id: task for task in number_tasks("t", 8)}}
    run = make_small(path, generator, trainer=RecordingTrainer(), held_out=held_out)
    run.config = run.config.with_values(settings)
    run.general = GeneralTasks(number_tasks("r", 8), number_tasks("g", 20))
    return validate_on(run, number_tasks("v", 8))


def list_general_requests(run):
    return [request for request in run.generator.requests if "/eval/g" in request.id or "/eval/r" in request.id]


def test_a_small_loss_gets_one_plain_line(tmp_path):
    play(make(tmp_path, lambda alpha, cycle: 1))
    verdict, skill, *_ = read_ending(tmp_path).splitlines()
    assert verdict.startswith("Better: ")
    assert "general" not in verdict
    assert skill == "General skill: 20 → 19 of 20 general Python tasks (95% interval: -35 to +25 points)"


def test_a_loss_that_the_tasks_cannot_prove_stands_in_the_line_of_the_gain(tmp_path):
    play(make(tmp_path, lambda alpha, cycle: 4))
    verdict, *others = read_ending(tmp_path).splitlines()
    assert verdict.startswith("Better: ")
    assert "It may have lost general skill: 20 → 16 of 20" in verdict
    assert not any("General skill" in line for line in others)


@pytest.mark.parametrize(("lost", "tasks", "word"), [(1, 4, "Better: "), (12, 20, "Better here, but worse in general")])
def test_a_check_that_the_time_limit_has_cut_goes_on_only_if_it_is_in_doubt(tmp_path, monkeypatch, lost, tasks, word):
    monkeypatch.setattr(forgetting, "count_affordable", lambda *_: 4)
    run = make(tmp_path, lambda alpha, cycle: lost)
    assert play(run)["run"]["general"]["check_tasks"] == tasks
    assert read_ending(tmp_path).startswith(word)
    assert f"{tasks} → {tasks - lost} of {tasks}" in read_ending(tmp_path)


def test_a_weaker_adapter_that_keeps_skill_and_gain_is_delivered_and_tested(tmp_path):
    def count_lost(alpha, cycle):
        return {10: 12, 7.5: 8, 5: 1}[alpha]

    run = make(tmp_path, count_lost)
    play(run)
    assert json.loads((tmp_path / "final_model/adapter_config.json").read_text())["lora_alpha"] == 5
    assert run.generator.from_alpha["2/eval/t0/0"] == 5
    verdict, skill, *_ = read_ending(tmp_path).splitlines()
    assert verdict.startswith("Better: 100% of 8 held-out tasks are solved after cycle 2 at 50% strength")
    assert skill.startswith("General skill: 20 → 19 of 20")
    assert skill.endswith("points); the model after cycle 2 was passed over, because it solves only 8")

    # Further training goes on from the whole adapter, and may be delivered as it is.
    resumed = make(tmp_path, lambda alpha, cycle: 0, settings=ON | {"raft.num_cycles": 3})
    play(resumed)
    assert resumed.folder.best == Checkpoint(3)


def test_an_earlier_checkpoint_is_delivered_if_no_weaker_adapter_keeps_the_gain(tmp_path):
    run = make(tmp_path, lambda alpha, cycle: 12 * (alpha == 10 and cycle == 2), gains_from_alpha=10)
    play(run)
    assert (tmp_path / "final_model").resolve().name == "cycle_1_final"


def test_a_clear_loss_stands_in_the_line_of_the_gain(tmp_path):
    run = make(tmp_path, lambda alpha, cycle: 12 * (alpha > 5), gains_from_alpha=7)
    play(run)
    assert run.folder.best == Checkpoint(2)
    verdict = read_ending(tmp_path).splitlines()[0]
    assert verdict.startswith("Better here, but worse in general: 100% of 8")
    assert verdict.endswith(
        "It has lost general skill: 20 → 8 of 20 general Python tasks (95% interval: -92 to -30 points)."
    )


def test_a_loss_that_is_only_just_insignificant_is_no_reason_for_a_weaker_adapter(tmp_path):
    run = make(tmp_path, lambda alpha, cycle: 6 if alpha == 10 else 5)
    play(run)
    assert run.folder.best == Checkpoint(2)
    assert read_ending(tmp_path).startswith("Better here, but worse in general")


def test_right_and_wrong_answers_take_turns_from_the_first_update_also_across_a_resume(tmp_path):
    settings = ON | {"raft.num_cycles": 3}
    whole = make(tmp_path / "whole", settings=settings)
    play(whole)
    stream = [id_ for update in whole.trainer.replayed for id_ in update]
    assert all(whole.trainer.replayed)
    assert len(stream) > 8
    assert stream == [f"r{position % 8}" for position in range(len(stream))]
    assert {request.max_new_tokens for request in list_general_requests(whole)} == {MAX_ANSWER_TOKENS}

    first = make(tmp_path / "resumed")
    play(first)
    second = make(tmp_path / "resumed", settings=settings)
    play(second)
    assert first.trainer.replayed + second.trainer.replayed == whole.trainer.replayed
    assert all(request.cycle for request in second.generator.requests)


def test_a_model_that_solves_no_general_task_is_asked_only_a_few(tmp_path, caplog):
    caplog.set_level("INFO")
    run = make(tmp_path, knows_python=False)
    play(run)
    assert len(list_general_requests(run)) == PROBE_TASKS
    assert caplog.text.count("no replay and no check") == 1
    assert not any(run.trainer.replayed)
    assert "general" not in read_ending(tmp_path).splitlines()[0]


def test_a_run_without_references_gets_no_general_task_by_default(tmp_path):
    run = make(tmp_path, settings={})
    play(run)
    assert not list_general_requests(run)


def make_with_references(path, skills=(0.1, 0.6, 0.9), **raft):
    """The starting model solves the general tasks whose numbers end in 00 to 09."""
    run = fake_references.make(path, skills, **raft)
    replay, check = ([prompt(str(first + number)) for number in range(20)] for first in (2000, 3000))
    run.general = GeneralTasks(replay, check)
    return run


def list_replayed(run):
    return [[id_ for id_ in ids if "/eval/" in id_] for _, ids, _ in run.trainer.updates]


def test_a_run_on_references_replays_by_default_and_its_control_replays_the_same(tmp_path):
    run = make_with_references(tmp_path / "run")
    play(run)
    assert all(list_replayed(run))
    assert "General skill: 10 → 20 of 20" in read_ending(tmp_path / "run")

    control = make_with_references(tmp_path / "control", selection="uniform")
    control.control_of = tmp_path / "run"
    play(control)
    assert list_replayed(control) == list_replayed(run)


def test_a_run_that_skips_its_references_replays_nothing(tmp_path):
    run = make_with_references(tmp_path, skills=(0.1, 0.6))
    assert "general" not in play(run)["run"]
    assert not any(list_replayed(run))


@pytest.mark.parametrize(("seconds", "expected"), [(None, 200), (3000, 150), (10, 32)])
def test_the_tasks_for_replay_follow_the_need_and_the_time(seconds, expected):
    assert count_replay_tasks(replayed_rows=200, seconds=seconds, answer_s=2.0) == expected


def test_small_updates_get_their_share_of_replay_together():
    replayed = Counter(answer for before in range(0, 120, 3) for answer in take_in_turn("abcde", 0.25, before, 3))
    assert replayed == dict.fromkeys("abcde", 6)


def test_the_general_tasks_are_for_code_and_share_nothing_with_each_other_or_the_run(tmp_path):
    assert choose_general_tasks(RaftConfig(), "unread", [], is_code=False) == GeneralTasks()

    model = str(build_model(tmp_path))
    own = [list_replay_tasks()[0], list_check_tasks()[0]]
    general = choose_general_tasks(RaftConfig(), model, [task.text for task in own], is_code=True)
    assert (general.replay, general.check) == (list_replay_tasks()[1:], list_check_tasks()[1:])
    replayed, checked = ({task.metadata["category"] for task in tasks} for tasks in (general.replay, general.check))
    assert (len(replayed), len(checked), replayed & checked) == (32, 8, set())

    with_file = choose_general_tasks(RaftConfig().with_values({"replay.file": "own.jsonl"}), model, [], is_code=True)
    assert (len(with_file.replay), len(with_file.check)) == (0, 80)
