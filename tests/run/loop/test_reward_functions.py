"""A run whose samples a reward function scores, on list-backed fakes."""

import json

import pytest

from haloforge.core.errors import RunStopped
from haloforge.page.watched import watch_runs
from haloforge.run.loop.collapse import find_collapse
from haloforge.run.reports.overview import format_rates
from haloforge.run.reports.tables import markdown
from tests.support.fake_runs import (
    Following,
    learn,
    make_scored,
    play,
    read_ending,
    read_updates,
    results,
)
from tests.support.fakes import CutOff, FakeTrainer, FakeVerifier


def test_it_learns_from_rewards_below_zero_and_reports_their_mean(tmp_path):
    run = make_scored(tmp_path / "run")
    statistics = play(run)

    assert all(len(batch) == 4 for batch in run.verifier.batches if "/eval/" not in batch[0])
    kept = [json.loads(line) for line in (tmp_path / "run/cycle_1_kept.jsonl").read_text().splitlines()]
    assert {row["reward"] for row in kept} == {-1}
    assert [entry["validation"] for entry in statistics["checkpoints"]][:2] == [-5, -1]

    assert read_ending(tmp_path / "run").startswith("Better: the mean reward on 12 held-out tasks is -1.000 after")
    assert "mean reward: -1.000" in format_rates(run.folder)
    assert "| mean reward |" in markdown(statistics)
    assert -5 < statistics["cycles"][1]["mean_reward"] < -1


def test_the_page_gets_the_mean_reward_of_each_task_and_cycle(tmp_path):
    generator = Following(lambda request, _: "good" if request.index == 0 else "bad")
    play(make_scored(tmp_path / "run", generator, num_cycles=1))

    (watched,) = watch_runs([tmp_path / "run"])
    watched.refresh(samples=1000)
    newest = {watched.samples.tasks.rows[row.task].id: row for row in watched.samples.rows if row.cycle == 1}
    assert newest["p0"].mean_reward == (-1 + 3 * -5) / 4


def test_each_step_is_logged_with_its_updates_rewards(tmp_path):
    generator = Following(lambda request, _: "good" if request.index == 0 and request.task.id != "p0" else "bad")
    run = make_scored(tmp_path / "run", generator, num_cycles=1, prompts_per_update=9, objective="grpo")
    play(run)

    (update,) = read_updates(tmp_path / "run", 1)
    assert update["kept"] == 32
    for row in update["report"]["log"]:
        assert row["reward"] == pytest.approx((8 * -1 + 28 * -5) / 36)
        assert row["equal_reward_share"] == pytest.approx(1 / 9)
    assert update["report"]["log"]


@pytest.mark.parametrize("generated", [46, 50, 63])
def test_a_run_that_was_cut_off_within_a_batch_ends_the_same(tmp_path, generated):
    play(make_scored(tmp_path / "whole"))

    generator, verifier, trainer = Following(learn), FakeVerifier(), FakeTrainer()
    generator.fail_after = generated
    with pytest.raises(CutOff):
        play(make_scored(tmp_path / "cut", generator, verifier, trainer))
    play(make_scored(tmp_path / "cut", verifier=verifier))

    assert results(tmp_path / "cut") == results(tmp_path / "whole")
    assert all(len(batch) == 4 for batch in verifier.batches if "/eval/" not in batch[0])


def test_a_collapse_is_seen_in_rewards_below_zero_and_their_noise_is_none():
    healthy = [-10.0, -14.0] * 16
    assert find_collapse([healthy, healthy, healthy]) is None
    assert find_collapse([healthy, healthy, [-30.0, -34.0] * 16]).after == -32


def test_a_run_whose_samples_all_earn_the_best_reward_is_told_of_harder_prompts(tmp_path):
    with pytest.raises(RunStopped, match=r"(?s)nothing was kept.*add harder prompts"):
        play(make_scored(tmp_path / "run", Following(lambda *_: "good"), num_cycles=2))
