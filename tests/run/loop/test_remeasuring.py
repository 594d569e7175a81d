"""A run whose reward or tool is edited between two commands, on list-backed fakes."""

import shutil
from dataclasses import replace

import pytest

from haloforge.core.records import PASSED, WRONG_ANSWER, VerifyResult
from haloforge.judge.provenance import Provenance
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import get_provenance
from haloforge.run.loop.remeasuring import keep_provenance
from haloforge.run.reports.report import compare_with_control, list_notes
from tests.support.fake_runs import Following, make_scored, make_small, make_tasks, play, read_ending, validate_on
from tests.support.fakes import CutOff, FakeVerifier


class Edited(FakeVerifier):
    """Gives `edit(reward)` in place of each reward."""

    def __init__(self, edit, fail_after=None):
        super().__init__()
        self.edit = edit
        self.fail_after = fail_after

    async def score_batch(self, answers):
        if len(self.batches) == self.fail_after:
            raise CutOff
        return [replace(result, reward=self.edit(result.reward)) for result in await super().score_batch(answers)]


def play_with(run, reward, tool="first"):
    current = Provenance(reward={"code": reward}, tools={"code": tool})
    stored = get_provenance(run.folder.statistics) if run.folder.statistics["run"]["provenance"] else current
    with keep_provenance(run.folder, current, stored.find_changes(current)):
        return play(run)


def never_learn():
    return Following(lambda request, _: "good" if request.for_training and request.seed % 2 else "bad")


def test_an_unchanged_model_is_not_called_better_after_its_reward_is_raised(tmp_path, caplog):
    play_with(make_scored(tmp_path, never_learn(), num_cycles=1), "first")
    run = make_scored(tmp_path, never_learn(), Edited(lambda reward: reward + 3), num_cycles=2)
    statistics = play_with(run, "second")

    assert "the reward has changed" in caplog.text
    assert "is -2.000 after cycle 2, -2.000 before training; 0 won and 0 lost" in read_ending(tmp_path)
    assert {entry["validation"] for entry in statistics["checkpoints"]} == {-2}
    assert {entry["eval"]["test"]["pass_at_1"] for entry in statistics["cycles"]} == {-2}
    assert {request.cycle for request in run.generator.requests} == {2}
    assert any("the reward changed before update 1 of cycle 2" in line for line in list_notes(statistics))
    assert '"reward": -5' in (tmp_path / "earlier_rewards/1/cycle_0_eval_verified.jsonl").read_text()


def test_nothing_is_scored_again_without_a_change(tmp_path):
    play_with(make_scored(tmp_path, num_cycles=1), "same")
    run = make_scored(tmp_path, num_cycles=2)
    play_with(run, "same")
    assert all(id_.startswith("2/") for id_ in run.verifier.asked)


def test_a_finished_run_selects_by_the_new_reward_also_if_the_scoring_is_interrupted(tmp_path):
    play_with(make_scored(tmp_path / "whole"), "first")
    assert read_ending(tmp_path / "whole").startswith("Better")
    shutil.copytree(tmp_path / "whole", tmp_path / "cut", symlinks=True)

    with pytest.raises(CutOff):
        play_with(make_scored(tmp_path / "cut", verifier=Edited(lambda reward: 99, fail_after=20)), "second")
    assert read_ending(tmp_path / "cut").startswith("Too early to say: the reward changed")

    for name in ("whole", "cut"):
        statistics = play_with(make_scored(tmp_path / name, verifier=Edited(abs)), "third")
        assert read_ending(tmp_path / name).startswith("No gain: final_model is the starting model")
        assert [entry["eval"]["test"]["greedy"] for entry in statistics["cycles"]] == [5, 1, 1]


def test_lower_rewards_after_an_edit_are_no_collapse_and_the_open_update_is_scored_anew(tmp_path):
    def make(edit, fail_after=None):
        run = make_scored(tmp_path, never_learn(), Edited(edit, fail_after), num_cycles=1, prompts_per_update=16)
        run.tasks = make_tasks("p", 64)
        run.held_out = {}
        return validate_on(run, ())

    with pytest.raises(CutOff):
        play_with(make(lambda reward: reward + 100, fail_after=40), "first")
    statistics = play_with(make(lambda reward: reward + 6), "second")

    assert statistics["rollbacks"] == []
    updates = RunFolder.read(tmp_path).read_updates([1])
    assert [max(update["rewards"]) > 6 for update in updates] == [True, True, False, False]


def test_an_edited_verifier_class_gets_no_verdict_of_the_earlier_one_from_the_cache(tmp_path):
    class Contrary(FakeVerifier):
        async def verify(self, sample, prompt):
            is_right = sample.text.startswith("bad")
            return VerifyResult(
                is_right, float(is_right), status=PASSED if is_right else WRONG_ANSWER, code=sample.text
            )

    def make(verifier, cycles):
        generator = Following(lambda request, _: "good" if request.index else "bad")
        return make_small(tmp_path, generator, verifier, num_cycles=cycles)

    play_with(make(FakeVerifier(), cycles=1), "first")
    statistics = play_with(make(Contrary(), cycles=2), "second")
    assert [entry["pass_rate"] for entry in statistics["cycles"][1:]] == [0.75, 0.25]
    assert statistics["cycles"][0]["eval"]["seen"]["greedy"] == 1


def test_a_control_is_not_compared_with_a_run_of_another_reward(tmp_path):
    run = play_with(make_scored(tmp_path / "run", num_cycles=1), "first")
    assert "with the verifier" in compare_with_control(run, run)[0]
    control = play_with(make_scored(tmp_path / "control", num_cycles=1), "second")
    assert "different rewards" in compare_with_control(run, control)[0]
    control = play_with(make_scored(tmp_path / "other", num_cycles=1), "first", tool="second")
    assert "different tools" in compare_with_control(run, control)[0]


def always_right():
    return Following(lambda request, _: "bad" if request.for_training and request.seed % 2 else "good")


def test_a_mended_tool_is_not_taken_for_a_gain_because_the_starting_model_answers_again(tmp_path, caplog):
    play_with(make_scored(tmp_path, never_learn(), num_cycles=1), "same")
    outdated = (tmp_path / "cycle_0_eval_samples.jsonl").read_text()
    statistics = play_with(make_scored(tmp_path, always_right(), num_cycles=2), "same", tool="mended")

    assert "a tool has changed" in caplog.text
    assert len({entry["validation"] for entry in statistics["checkpoints"]}) == 1
    assert "0 won and 0 lost" in read_ending(tmp_path)
    assert (tmp_path / "earlier_rewards/1/cycle_0_eval_samples.jsonl").read_text() == outdated


def test_a_checkpoint_without_weights_loses_its_figures_if_its_answers_are_outdated(tmp_path):
    play_with(make_scored(tmp_path, num_cycles=3), "same")
    folder = RunFolder.read(tmp_path)
    folder.cycle(1)["is_removed"] = folder.statistics["checkpoints"][1]["is_removed"] = True
    folder.remove_model(folder.final(1))
    folder.save()

    statistics = play_with(make_scored(tmp_path, num_cycles=3), "same", tool="mended")
    assert ["validation" in entry for entry in statistics["checkpoints"]] == [True, False, True]
    assert read_ending(tmp_path).startswith("Better")


def test_samples_of_an_earlier_tool_that_no_update_has_used_are_drawn_again(tmp_path):
    def make(generator, fail_after=None):
        run = make_scored(tmp_path, generator, Edited(abs, fail_after), num_cycles=1, prompts_per_update=16)
        run.tasks = make_tasks("p", 64)
        run.held_out = {}
        return validate_on(run, ())

    with pytest.raises(CutOff):
        play_with(make(never_learn(), fail_after=40), "same")
    run = make(never_learn())
    play_with(run, "same", tool="mended")
    assert len({request.task.id for request in run.generator.requests if request.for_training}) == 32
