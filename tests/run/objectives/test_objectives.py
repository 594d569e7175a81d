"""Which samples each objective trains on, and with which weights."""

import sys

import pytest
import torch

from haloforge.config import RaftBlock
from haloforge.core.errors import BadInput
from haloforge.core.records import REWARD_KIND, SCORED, UNKNOWN, Sample, Task, VerifiedSample, VerifyResult
from haloforge.run import objectives
from haloforge.run.objectives import find_objective

SCORED_TASK = Task("p", "Say it.", tests_kind=REWARD_KIND)
TESTED_TASK = Task("p", "Say it.", tests_kind="python")


def scored(reward):
    return VerifyResult(reward is not None, reward, status=UNKNOWN if reward is None else SCORED, trust="custom")


def select(results, task=SCORED_TASK, **settings):
    raft = RaftBlock(**{"keep_top_percent": 1.0, **settings})
    verified = [
        VerifiedSample(Sample(str(index), "p", 1, index, f"answer {index}", (1,), (2,), "stop"), result)
        for index, result in enumerate(results)
    ]
    return find_objective(raft).select(verified, {"p": task}, raft, 0)


def list_kept(*arguments, **settings):
    return [kept.result.reward for kept in select(*arguments, **settings).kept]


def test_raft_keeps_the_rewards_above_the_mean_whatever_their_range():
    costs = [*map(scored, (-30, -10, None, -12, -28))]
    assert list_kept(costs) == [-10, -12]
    assert select(costs).left_out == {"not_above_mean": 2, "unknown": 1}
    assert list_kept(costs, reward_threshold=-11) == [-10]
    assert list_kept([scored(0.7)] * 3) == [], "their rounded mean is below 0.7"


def test_the_passes_of_a_class_are_kept_whatever_their_reward_and_its_failures_never():
    results = [VerifyResult(True, -4.0, trust="custom"), VerifyResult(False, 9.0, trust="custom")]
    assert list_kept(results, TESTED_TASK) == [-4]
    assert list_kept(results, TESTED_TASK, reward_threshold=0) == []


def test_advantages_follow_their_formulas():
    results = [*map(scored, (9, 2, 1, None))]
    assert select(results, objective="rloo").weights == {"0": 7.5, "1": -3, "2": -4.5}

    rewards = torch.tensor([9.0, 2.0, 1.0])
    standardised = (rewards - rewards.mean()) / (rewards.std() + 1e-4)
    assert [*select(results, objective="grpo").weights.values()] == pytest.approx(standardised.tolist())


@pytest.mark.parametrize("objective", ["rloo", "grpo"])
def test_equal_rewards_a_lone_sample_and_programs_that_merely_compile_teach_nothing(objective):
    assert select([scored(3), scored(3)], objective=objective).left_out == {"all_alike": 2}
    assert not select([scored(3), scored(None)], objective=objective).kept

    failures = [VerifyResult(False, 0.7, status="wrong_answer"), VerifyResult(False, 0.0, status="compile_error")]
    assert not select(failures, TESTED_TASK, objective=objective).kept


def test_the_clipping_bounds_reach_the_loss():
    raft = RaftBlock(objective="rloo", clip_low=0.5, clip_high=1, clip_cap=5)
    assert vars(find_objective(raft).make_loss(raft)) == {"low": 0.5, "high": 2, "cap": 5}


def test_a_further_objective_is_one_file(tmp_path, monkeypatch):
    with pytest.raises(BadInput, match=r"choose one of grpo, raft, rloo$"):
        find_objective(RaftBlock(objective="centred"))

    (tmp_path / "centred.py").write_text(
        "from haloforge.run.objectives._advantages import make_objective\n"
        "OBJECTIVE = make_objective(lambda rewards: [r - sum(rewards) / len(rewards) for r in rewards])\n"
    )
    monkeypatch.setattr(objectives, "__path__", [*objectives.__path__, str(tmp_path)])
    assert select([scored(1), scored(5)], objective="centred").weights == {"0": -2, "1": 2}
    del sys.modules["haloforge.run.objectives.centred"]
