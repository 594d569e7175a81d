"""The closing advice of whole runs on list-backed fakes, and the commands that it offers."""

import pytest

from haloforge.config.deadline import TimeIsUp
from haloforge.core.errors import LossNotFinite, RunStopped
from haloforge.run.reports.status import read_status
from tests.support.fake_runs import Following, make_scored, make_small, make_tasks, play, read_ending
from tests.support.fakes import FakeTrainer, prompt


def end_after(run, updates):
    async def end_in_time(cycle, display):
        if len(cycle.done) == updates:
            raise TimeIsUp

    run.checkpoints.validate_update = end_in_time
    return run


def test_the_steps_of_a_first_cycle_that_the_deadline_ended_are_counted(tmp_path):
    run = make_small(tmp_path, held_out={"test": {f"t{n}": prompt(f"t{n}") for n in range(60)}})
    play(end_after(run, updates=2))
    steps = sum(len(examples) for _, examples, _ in run.trainer.updates)
    assert f"likely cause: {steps} optimizer steps hardly" in read_ending(tmp_path, state="stopped")


@pytest.mark.parametrize(
    ("usual", "rare", "cause"),
    [
        ("good", "bad", "most tasks already earn the highest reward seen, -1: add harder ones"),
        ("bad", "good", "the samples of most tasks all get the same reward: "),
        ("good", "good", "every sample gets the reward -1: "),
    ],
)
def test_equal_rewards_are_not_called_unsolved_tasks(tmp_path, usual, rare, cause):
    run = make_scored(tmp_path, Following(lambda request, _: rare if request.id == "1/p0/0" else usual), num_cycles=1)
    run.tasks = make_tasks("p", 20)
    run.held_out = {"test": make_tasks("t", 60)}
    play(run)
    assert f"likely cause: {cause}" in read_ending(tmp_path)


def offers_a_command(path):
    status = read_status(path)
    return "continues it" in status.headline or "raft train" in read_ending(path, state=status.state)


def test_no_command_is_offered_after_a_collapse_without_a_rollback_left(tmp_path):
    generator = Following(lambda request, _: "bad" if generator.adapter else "good")
    run = make_small(tmp_path, generator, max_undos=0, prompts_per_update=32)
    run.tasks = {str(n): prompt(str(n)) for n in range(96)}
    with pytest.raises(RunStopped, match="has broken the model"):
        play(run)

    assert not offers_a_command(tmp_path)
    assert "continue the run" not in read_ending(tmp_path, state="stopped")
    assert "the pass rate has fallen from 100% to 0%" in read_ending(tmp_path, state="stopped")


def test_no_command_is_offered_after_a_loss_that_is_not_finite_unless_the_run_gets_past_it(tmp_path):
    class Diverging(FakeTrainer):
        async def update(self, *_):
            raise LossNotFinite("loss is nan")

    with pytest.raises(LossNotFinite):
        play(make_small(tmp_path, trainer=Diverging()))
    assert not offers_a_command(tmp_path)

    play(end_after(make_small(tmp_path), updates=1))
    assert offers_a_command(tmp_path)


@pytest.mark.parametrize("updates", [2, None], ids=["within a cycle", "at the end"])
def test_a_control_that_has_caught_up_with_its_run_is_offered_no_command(tmp_path, updates):
    play(end_after(make_small(tmp_path / "run", num_cycles=1), updates))
    control = make_small(tmp_path / "control", num_cycles=1, selection="uniform", control_of=str(tmp_path / "run"))
    control.control_of = tmp_path / "run"
    control.folder.statistics["run"]["identity"] = control.config.model_dump(mode="json")
    play(control)
    assert (offers_a_command(tmp_path / "run"), offers_a_command(tmp_path / "control")) == (True, False)
