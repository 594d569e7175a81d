"""How many held-out tasks a time limit leaves to evaluate, on fakes with a simulated clock."""

from __future__ import annotations

import pytest

from haloforge.config.deadline import Deadline
from haloforge.config.raft import EvaluationBlock
from haloforge.progress.time_sheet import TimeSheet
from haloforge.run.folders.run import TEST_SET, VALIDATION_SET
from haloforge.run.folders.statistics import Checkpoint, find_test_figures, make_split
from tests.support.fake_runs import FakeClock, Following, make_small, play
from tests.support.fakes import CutOff, prompt

HOUR = 3600
SIZE = 120


def make_tasks(name, count):
    return {f"{name}{number}": prompt(f"{name}{number}") for number in range(count)}


class Clock(FakeClock):
    def make_run(self, path, answer_s, hours=1, names_test=False, cut_off_after=None, raft=None, **evaluation):
        """Make a run that has drawn SIZE tasks for validation, and as many for the test."""

        def answer(request, _):
            if len(engine.from_adapter) == cut_off_after:
                raise CutOff
            self.now += answer_s
            is_right = request.seed % 3 if request.temperature else engine.adapter
            return "good" if is_right else "bad"

        engine = Following(answer)
        run = make_small(path, engine, **{"num_cycles": 1} | (raft or {}))
        run.validation = make_tasks("v", SIZE)
        run.held_out = {TEST_SET: make_tasks("t", SIZE)}
        drawn = {"validation": list(run.validation), "test": [] if names_test else list(run.held_out[TEST_SET])}
        run.folder.statistics["run"]["split"] = make_split() | drawn

        run.config.evaluation = EvaluationBlock(**evaluation)
        run.sheet = TimeSheet(lambda: self.now)
        run.deadline = hours and Deadline.after(hours * HOUR)
        return run


@pytest.fixture
def clock(monkeypatch):
    return Clock(monkeypatch)


def list_answered(run):
    """Return the ids of the validation and test tasks, which must be the same for the starting and the final model."""
    answered = []
    for find_files in (run.folder.validation_rows, run.folder.evaluation_rows):
        before, after = (find_files(checkpoint)[0].read() for checkpoint in (Checkpoint(0), run.folder.best))
        answered.append({row["prompt_id"] for row in before})
        assert {row["prompt_id"] for row in after} == answered[-1]
    assert run.folder.best.cycle
    return answered


def count_answered(run):
    play(run)
    return [len(ids) for ids in list_answered(run)]


@pytest.mark.parametrize(("answer_s", "count"), [(0.125, SIZE), (0.5, 108), (0.75, 72), (4, 50)])
def test_a_drawn_set_gets_the_tasks_that_fit_into_its_share_of_the_time(tmp_path, clock, answer_s, count):
    run = clock.make_run(tmp_path, answer_s)

    assert count_answered(run) == [count, count]
    assert find_test_figures(run.folder.statistics, run.folder.best)["eval"][TEST_SET]["prompts"] == count


def test_a_slower_machine_evaluates_a_part_of_the_same_tasks_at_the_same_moments(tmp_path, clock):
    quick = clock.make_run(tmp_path / "quick", answer_s=0.5)
    play(quick)
    slow = clock.make_run(tmp_path / "slow", answer_s=4)
    play(slow)

    for of_slow, of_quick in zip(list_answered(slow), list_answered(quick), strict=True):
        assert of_slow < of_quick
    assert slow.folder.statistics["run"]["interval"] == quick.folder.statistics["run"]["interval"]
    assert slow.trainer.history == quick.trainer.history


def test_without_a_deadline_all_tasks_are_evaluated(tmp_path, clock):
    assert count_answered(clock.make_run(tmp_path, answer_s=4, hours=None)) == [SIZE, SIZE]


@pytest.mark.parametrize(("share", "counts"), [({"validation_share": 0.2}, [SIZE, 50]), ({"holdout": 0.1}, [50, SIZE])])
def test_a_share_that_the_user_typed_stays_whole(tmp_path, clock, share, counts):
    assert count_answered(clock.make_run(tmp_path, answer_s=2, **share)) == counts


def test_a_named_test_set_stays_whole_and_its_cost_is_said_before_it_is_begun(tmp_path, clock, caplog):
    caplog.set_level("INFO")
    assert count_answered(clock.make_run(tmp_path, answer_s=3, names_test=True)) == [50, SIZE]

    announcement = caplog.text.index("all 120 tasks of heldout, before and after training, will take about 12")
    assert "20% of the time" in caplog.text
    assert announcement < caplog.text.index("held-out prompts before training")


def test_a_test_set_is_timed_itself_where_there_is_no_validation(tmp_path, clock):
    run = clock.make_run(tmp_path, answer_s=0.75)
    run.validation = {}
    statistics = play(run)

    assert statistics["run"]["evaluated"] == {TEST_SET: 72}
    # The time that is kept back for the final test follows from this, so it must include the timed answers.
    assert statistics["cycles"][0]["seconds"]["evaluate"] == 72 * 0.75


def test_sampled_answers_count_towards_the_time_of_a_test_set(tmp_path, clock):
    assert count_answered(clock.make_run(tmp_path, answer_s=0.25, samples=2)) == [SIZE, 72]


def test_a_later_command_and_a_control_keep_the_counts(tmp_path, clock):
    play(clock.make_run(tmp_path / "run", answer_s=0.75))
    later = clock.make_run(tmp_path / "run", answer_s=0.125, hours=None, raft={"num_cycles": 2})
    assert count_answered(later) == [72, 72]
    assert later.folder.best.cycle == 2

    control = clock.make_run(tmp_path / "control", answer_s=4, raft={"selection": "uniform"})
    control.control_of = tmp_path / "run"
    play(control)
    assert list_answered(control) == list_answered(later)


def test_a_run_that_began_without_a_deadline_is_not_cut_later(tmp_path, clock):
    play(clock.make_run(tmp_path, answer_s=4, hours=None))
    assert count_answered(clock.make_run(tmp_path, answer_s=4, raft={"num_cycles": 2})) == [SIZE, SIZE]


def test_answers_of_an_interrupted_command_do_not_make_the_model_seem_quick(tmp_path, clock):
    interrupted = clock.make_run(tmp_path, answer_s=4, cut_off_after=45)
    with pytest.raises(CutOff):
        play(interrupted)
    stored = len(list(interrupted.folder.validation_rows(Checkpoint(0))[0].read()))
    assert stored > 40

    run = clock.make_run(tmp_path, answer_s=4)
    assert count_answered(run) == [run.folder.statistics["run"]["evaluated"][VALIDATION_SET], 50]
    assert len(run.checkpoints.tasks) < SIZE
