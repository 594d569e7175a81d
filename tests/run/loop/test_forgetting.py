"""A run replays the model's own answers to general tasks, and measures what it has forgotten of others."""

from __future__ import annotations

import pytest

from haloforge.config import RaftConfig
from haloforge.demo import functions
from haloforge.jobs.preparation.general import choose_general_tasks
from haloforge.run.folders.statistics import find_checkpoint_entry
from haloforge.run.loop.forgetting import GeneralTasks
from tests.support.fake_runs import Scaling, make_small, play, validate_on
from tests.support.fakes import FakeTrainer, prompt
from tests.support.tiny_models import build_model


class RecordingTrainer(FakeTrainer):
    def __init__(self):
        super().__init__()
        self.example_ids = set()

    async def update(self, examples, *more):
        self.example_ids |= {example.id for example in examples}
        await super().update(examples, *more)


def make(path, lost_by_alpha, gains_from_alpha=0):
    """The starting model solves all 20 general tasks, no validation task, and the replay task r0."""

    def answer(request, _):
        kind, number = request.task.id[0], request.task.id[1:]
        if request.for_training or kind not in "gvr":
            return "good"
        if kind == "g":
            return "bad" if generator.adapter and int(number) < lost_by_alpha[generator.alpha] else "good"
        if kind == "v":
            return "good" if generator.adapter and generator.alpha >= gains_from_alpha else "bad"
        return "good" if number == "0" else "bad"

    generator = Scaling(answer)
    run = make_small(path, generator, trainer=RecordingTrainer())
    run.general = GeneralTasks([prompt("r0"), prompt("r1")], [prompt(f"g{number}") for number in range(20)])
    return validate_on(run, [prompt(f"v{number}") for number in range(8)])


@pytest.mark.parametrize(
    ("lost_by_alpha", "gains_from_alpha", "expected"),
    [
        ({10: 1}, 0, {"after": 19, "has_forgotten": False}),
        ({10: 2, 7.5: 1}, 0, {"after": 18, "has_forgotten": True, "scaled_to": 75}),
        ({10: 9, 7.5: 5, 5: 0}, 7, {"after": 11, "has_forgotten": True}),
    ],
)
def test_a_weaker_adapter_must_keep_both_skill_and_gain(tmp_path, lost_by_alpha, gains_from_alpha, expected):
    run = make(tmp_path, lost_by_alpha, gains_from_alpha)
    statistics = play(run)
    assert find_checkpoint_entry(statistics, run.folder.best)["general"] == {"tasks": 20, "before": 20, **expected}
    assert [path.name for path in tmp_path.glob("scaled_*")] == ["scaled_75"] * ("scaled_to" in expected)


def test_only_right_answers_are_replayed_and_a_resumed_run_samples_none_again(tmp_path):
    play(make(tmp_path, {10: 0}))
    run = make(tmp_path, {10: 0})
    run.config = run.config.with_values({"raft.num_cycles": 3})
    play(run)
    assert {id_ for id_ in run.trainer.example_ids if "eval" in id_} == {"0/eval/r0/0"}
    assert all(request.cycle for request in run.generator.requests)


def test_the_general_tasks_are_off_by_default_and_share_no_family_with_each_other_or_the_run(tmp_path):
    own = functions.make_tasks(held_out=False)[:1]
    assert choose_general_tasks(RaftConfig(), "unread", own) == GeneralTasks()

    config = RaftConfig().with_values({"replay.own_answers": True, "evaluation.forgetting": True})
    general = choose_general_tasks(config, str(build_model(tmp_path)), own)
    assert (len(general.replay), len(general.check)) == (16, 40)
    families = [{task.metadata["category"] for task in tasks} for tasks in (general.replay, general.check, own)]
    assert sum(map(len, families)) == len(set.union(*families))
