"""A model cannot gain by making the user's own reward abstain."""

import json
from dataclasses import replace

import pytest

from haloforge.core.records import UNKNOWN
from haloforge.evaluation.abstention import choose_floor
from haloforge.judge.provenance import Changes, Provenance
from haloforge.run.loop.remeasuring import keep_provenance
from haloforge.run.reports.tables import markdown
from tests.support.fake_runs import Following, make_scored, make_small, make_tasks, play, read_ending, validate_on
from tests.support.fakes import FakeVerifier, prompt


class Abstaining(FakeVerifier):
    """Has no score for an `unparsable` answer, and adds `offset` to the other rewards."""

    def __init__(self, offset=0):
        super().__init__()
        self.offset = offset

    async def verify(self, sample, prompt):
        return self.abstain(await super().verify(sample, prompt))

    async def score_batch(self, answers):
        return [self.abstain(result) for result in await super().score_batch(answers)]

    def abstain(self, result):
        if result.code.startswith("unparsable"):
            return replace(result, success=False, reward=None, status=UNKNOWN, trust="custom")
        return replace(result, reward=result.reward + self.offset)


def get_worse(request, served):
    """After cycle 2, only a quarter of the held-out answers can be parsed. All that can are good."""
    if request.for_training:
        return "good" if request.seed % 2 else "bad"
    return "unparsable" if served > 1 and int(request.task.id[1:]) % 4 else "good"


@pytest.mark.parametrize(("offset", "after"), [(2, 0.25), (0, -1.75)], ids=["reward 1", "reward -1"])
def test_a_checkpoint_from_before_the_damage_is_selected(tmp_path, offset, after):
    run = make_scored(tmp_path, Following(get_worse), Abstaining(offset))
    statistics = play(validate_on(run, make_tasks("v", 20).values()))

    assert run.folder.best.cycle == 1
    damaged = statistics["checkpoints"][-1]
    assert (damaged["validation"], damaged["unscored"]) == (after, 0.75)
    assert statistics["cycles"][2]["eval"]["test"]["greedy"] == after
    assert "| test no score |" in markdown(statistics)


def test_without_validation_the_ending_shows_the_loss_and_the_share_without_a_score(tmp_path):
    play(validate_on(make_scored(tmp_path, Following(get_worse), Abstaining(2)), ()))
    ending = read_ending(tmp_path)
    assert ending.startswith("Worse: the mean reward on 12 held-out tasks is 0.250 after cycle 2, 1.000 before")
    assert "75% of the answers have no score after cycle 2, 0% before training; an abstention counts as 0." in ending


def test_a_pass_or_fail_verifier_that_abstains_has_not_passed_the_answer(tmp_path):
    run = make_small(tmp_path, Following(get_worse), Abstaining(), held_out={"test": {"t1": prompt("t1")}})
    statistics = play(validate_on(run, [prompt(f"v{n}") for n in range(20)]))
    assert (run.folder.best.cycle, statistics["checkpoints"][-1]["validation"]) == (1, 0.25)


def test_a_run_of_an_earlier_release_gets_its_means_recomputed_from_the_stored_answers(tmp_path):
    statistics = play(make_scored(tmp_path, Following(get_worse), Abstaining(2)))
    statistics["checkpoints"][-1]["validation"] = 1.0
    (tmp_path / "raft_statistics.json").write_text(json.dumps(statistics))

    run = make_scored(tmp_path, verifier=Abstaining(2))
    with keep_provenance(run.folder, Provenance(), Changes({"judge": []})):
        assert (play(run)["checkpoints"][-1]["validation"], run.generator.requests) == (0.25, [])


@pytest.mark.parametrize(("rewards", "floor"), [([], 0), ([0.5, 1], 0), ([0, 1], 0), ([-7, 2], -7), ([0, 0], -1)])
def test_the_floor_is_below_the_starting_models_mean_and_not_above_any_of_its_rewards(rewards, floor):
    assert choose_floor(rewards) == floor
