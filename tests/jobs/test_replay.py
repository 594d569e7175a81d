"""Replay: which answers SFT and RAFT mix in, and how many."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from haloforge.config import RaftConfig, SftConfig
from haloforge.core.errors import BadInput
from haloforge.core.records import TrainingExample
from haloforge.jobs.preparation.replay import make_replay_examples, mix_in_replay, read_replay_rows
from haloforge.judge.tasks.sft_rows import SftRow
from tests.support.fake_runs import make_run, play
from tests.support.tiny_models import build_model


@pytest.fixture
def verified(tmp_path):
    """A benchmark's file of verdicts, with five right answers and five wrong ones."""
    rows = [
        {"prompt": f"task {n}", "completion": "right" if n % 2 else "wrong", "success": bool(n % 2)} for n in range(10)
    ]
    (tmp_path / "verified.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    return str(tmp_path / "verified.jsonl")


@pytest.mark.parametrize(("rows", "share", "replayed"), [(40, 0.2, 10), (9, 0.25, 3), (400, 0.2, 20), (40, 0, 0)])
def test_sft_gets_its_share_of_right_answers_but_none_more_than_four_times(verified, rows, share, replayed):
    mixed = mix_in_replay([SftRow("own", "own")] * rows, SftConfig(replay={"file": verified, "share": share}))
    assert [row.completion for row in mixed] == ["own"] * rows + ["right"] * replayed


def test_raft_refuses_a_file_that_it_cannot_replay(verified, tmp_path):
    model, config = str(build_model(tmp_path / "model")), RaftConfig(replay={"file": verified})
    assert len(make_replay_examples(config, read_replay_rows(config), model, 200)) == 5
    with pytest.raises(BadInput, match="longer than the run's 2 tokens"):
        make_replay_examples(config, read_replay_rows(config), model, 2)
    with pytest.raises(BadInput, match=r"replay\.file 'absent' not found"):
        read_replay_rows(RaftConfig(replay={"file": "absent"}))


def test_every_update_of_raft_gets_its_share_and_the_same_one_in_a_second_run(tmp_path):
    answers = [TrainingExample(f"replay {n}", (1,), (2,)) for n in range(50)]
    runs = [replace(make_run(tmp_path / name), replay=answers) for name in "ab"]
    for run in runs:
        play(run)
    assert runs[0].trainer.updates == runs[1].trainer.updates
    for _, ids, _ in runs[0].trainer.updates:
        replayed = sum(id_.startswith("replay") for id_ in ids)
        assert 0 < replayed == pytest.approx((len(ids) - replayed) / 4, abs=0.99)
