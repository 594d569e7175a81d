"""Deadlines within a cycle, hourly figures and evaluation's share of the time, on fakes with a simulated clock."""

from __future__ import annotations

import asyncio
import time
from itertools import pairwise

import pytest

from haloforge.config.deadline import Deadline
from haloforge.config.raft import EvaluationBlock
from haloforge.core.errors import BadInput
from haloforge.core.files import RowFile
from haloforge.progress.listeners import ProgressFile, closing_progress
from haloforge.progress.time_sheet import TimeSheet
from haloforge.run.folders.run import RunFolder
from haloforge.run.loop.training_prompts import shuffle_ids
from haloforge.run.reports.report import format_details
from haloforge.run.reports.status import read_status
from tests.support import fake_references
from tests.support.fake_runs import Following, make_small, play, read_ending, read_updates, results
from tests.support.fakes import prompt, read_adapter

HOUR = 3600


class Night:
    """Makes runs whose cycle takes 14 hours: 56 updates of 12 samples."""

    now = 0.0

    def make(self, path, hours=None, held_out=3, overlaps=False, **raft):
        def answer(request, _):
            self.now += 75
            return "good" if request.seed % 3 or not request.temperature else "bad"

        run = make_small(path, Following(answer), overlaps=overlaps, **{"num_cycles": 1} | raft)
        run.prompts = {str(n): prompt(str(n)) for n in range(168)}
        run.held_out = {"heldout": {f"h{n}": prompt(f"h{n}") for n in range(held_out)}}
        run.config.evaluation, run.sheet = EvaluationBlock(), TimeSheet(lambda: self.now)
        run.deadline = hours and Deadline.after(hours * HOUR)
        return run


@pytest.fixture
def night(monkeypatch):
    night = Night()
    monkeypatch.setattr(time, "monotonic", lambda: night.now)
    monkeypatch.setattr(time, "clock_gettime", lambda _: night.now)
    return night


@pytest.mark.parametrize("overlaps", [False, True])
def test_two_nights_end_on_time_and_in_the_adapter_of_one_long_run(tmp_path, night, overlaps):
    run = night.make(path := tmp_path / "nights", hours=8, overlaps=overlaps)
    statistics = play(run)
    assert 7 * HOUR < night.now <= 8 * HOUR
    assert statistics["best_cycle"] == 1
    assert read_adapter(path / "final_model") == run.trainer.history == run.generator.from_adapter["1/eval/h0/0"]
    assert "cycle 1 is not complete" in str(format_details(statistics))

    entry = play(night.make(path, hours=9, overlaps=overlaps))["cycles"][1]
    assert entry["complete"]
    assert "eval_update" not in entry
    assert {one.name for one in path.glob("cycle_1_*/")} == {"cycle_1_final", "cycle_1_state"}
    assert (path / "final_model").resolve().name == "cycle_1_final"
    play(night.make(tmp_path / "long", overlaps=overlaps))
    nights, long = ({k: v for k, v in results(tmp_path / n).items() if "eval" not in k} for n in ("nights", "long"))
    assert nights == long


def test_a_night_that_is_shorter_than_the_last_cycle_still_trains(tmp_path, night):
    play(night.make(tmp_path))
    play(run := night.make(tmp_path, hours=8, num_cycles=2))
    assert len(run.trainer.updates) > 24


def test_a_start_that_is_measured_in_more_ways_does_not_shorten_the_night(tmp_path, night):
    run = night.make(tmp_path, hours=4)
    run.config.evaluation = EvaluationBlock(samples=2, base_temperatures=[n / 10 for n in range(1, 10)])
    play(run)
    assert 3 * HOUR < night.now <= 4 * HOUR


def test_one_slow_update_does_not_keep_the_next_night_from_training(tmp_path, night):
    run = night.make(tmp_path, hours=8)
    answer = run.generator.answer

    def hang_once(request, served):
        night.now += 5 * HOUR * (len(run.generator.requests) == 50)
        return answer(request, served)

    run.generator.answer = hang_once
    play(run)
    play(run := night.make(tmp_path, hours=4))
    assert len(run.trainer.updates) > 10


def test_a_night_that_spoils_the_model_leaves_the_one_of_the_night_before(tmp_path, night):
    play(first := night.make(tmp_path, hours=8, held_out=8))
    second = night.make(tmp_path, held_out=8)
    second.generator.answer = lambda request, _: "good" if request.for_training else "bad"
    night.now += 1
    play(second)
    assert read_adapter(tmp_path / "final_model") == first.trainer.history != second.trainer.history
    assert f"best cycle: 1 after update {len(first.trainer.updates)}" in read_ending(tmp_path)


def test_a_run_in_the_middle_of_a_cycle_is_not_finished_and_has_no_control_yet(tmp_path, night):
    run = night.make(path := tmp_path / "run", hours=1)
    run.folder.write_config(run.config.model_dump(mode="json"))
    run.progress = ProgressFile(path)
    with closing_progress(run.progress):
        play(run)
    assert read_status(path).headline == "stopped in cycle 1 (its deadline had come); the same command continues it"
    control = night.make(tmp_path / "control", selection="uniform")
    control.control_of = path
    with pytest.raises(BadInput, match="in the middle of cycle 1"):
        play(control)


def test_a_long_cycle_is_measured_about_once_an_hour(tmp_path, night):
    updates = [*map(int, play(night.make(tmp_path, hours=20))["cycles"][1]["earlier_evals"])]
    assert updates[0] <= 5
    assert {b - a for a, b in pairwise(updates)} == {4}
    assert len([*tmp_path.glob("cycle_1_eval_verified_at_*")]) == len(updates)


@pytest.mark.parametrize("raft", [{}, {"prompts_per_cycle": 6, "num_cycles": 99}])
def test_evaluation_that_nobody_sized_keeps_to_its_share(tmp_path, night, raft):
    play(run := night.make(tmp_path, hours=8, held_out=16, **raft))
    asked = ["/eval/" in request.id for request in run.generator.requests]
    assert 0.1 < sum(asked) / len(asked) <= 0.15


def test_a_run_that_its_deadline_ends_has_its_last_cycle_evaluated(tmp_path, night):
    run = night.make(tmp_path, hours=1.5, prompts_per_cycle=9, prompts_per_update="all", num_cycles=9)
    run.config.evaluation.every = 3
    assert [(entry["cycle"], "eval" in entry) for entry in play(run)["cycles"]] == [(0, True), (1, True)]


class Slow(Following):
    """Answers four requests at once, each in as many steps of the clock as `count_steps` says."""

    def __init__(self, night, count_steps, answer):
        super().__init__(answer)
        self.night, self.count_steps, self.places = night, count_steps, asyncio.Semaphore(4)

    async def sample(self, request):
        async with self.places:
            for _ in range(self.count_steps(request)):
                self.night.now += 1
                await asyncio.sleep(0)
        return await super().sample(request)


def make_slow(night, path, hours, count_steps):
    """Held-out prompts with an odd number are never solved."""
    run = night.make(path, hours=hours, held_out=60)
    is_right = lambda request: request.for_training or int(request.prompt.id.strip("h")) % 2 == 0  # noqa: E731
    run.generator = Slow(night, count_steps, lambda request, _: "good" if is_right(request) else "bad")
    return run


def test_an_evaluation_that_takes_far_longer_ends_on_time_and_favours_no_short_answer(tmp_path, night):
    def count_steps(request):
        has_become_endless = request.cycle and not request.for_training and int(request.prompt.id[1:]) % 2
        return 100 if has_become_endless else 5

    statistics = play(make_slow(night, tmp_path, 1, count_steps))
    assert HOUR <= night.now < 1.01 * HOUR
    entry = statistics["cycles"][1]
    counted = [row["id"].split("/")[2] for row in RowFile(tmp_path / "cycle_1_eval_verified.jsonl").read()]
    asked = shuffle_ids([f"h{n}" for n in range(60)], 0)
    assert 5 < len(counted) == entry["eval"]["heldout"]["prompts"] == 60 - entry["eval_unfinished"]
    assert set(counted) == set(asked[: len(counted)])
    assert sum(1 for _ in RowFile(tmp_path / "cycle_1_eval_samples.jsonl").read()) > len(counted)
    assert statistics["best_cycle"] == 0, "the part that was measured shows no gain"
    assert f"lack {60 - len(counted)} held-out prompts" in str(format_details(statistics))


@pytest.mark.parametrize("slow", ["0/eval/", "1/1", "1/eval/"])
def test_what_the_deadline_interrupts_is_finished_by_the_next_night(tmp_path, night, slow):
    play(make_slow(night, tmp_path / "cut", 0.5, lambda request: 900 if request.id.startswith(slow) else 1))
    assert night.now < 1.01 * HOUR / 2
    assert RunFolder.read(tmp_path / "cut").is_mid_cycle
    for name in ("cut", "whole"):
        entry = play(make_slow(night, tmp_path / name, 9, lambda _: 1))["cycles"][1]
        assert (entry["complete"], entry["eval"]["heldout"]["prompts"], "eval_unfinished" in entry) == (True, 60, False)
    assert read_adapter(tmp_path / "cut/final_model") == read_adapter(tmp_path / "whole/final_model")


@pytest.mark.parametrize("slow_update", [1, 3])
def test_optimizer_steps_that_outlast_the_deadline_are_left_to_the_next_night(tmp_path, night, slow_update):
    run = night.make(tmp_path / "cut", hours=2)
    update = run.trainer.update

    async def train_slowly(*arguments):
        for _ in range(1000 * (len(run.trainer.updates) + 1 == slow_update)):
            night.now += 10
            await asyncio.sleep(0)
        await update(*arguments)

    run.trainer.update = train_slowly
    play(run)
    assert 2 * HOUR <= night.now < 1.05 * 2 * HOUR
    play(second := night.make(tmp_path / "cut"))
    first, later = ({one.id for one in each.generator.requests if one.for_training} for each in (run, second))
    assert not first & later
    play(night.make(tmp_path / "whole"))
    assert read_adapter(tmp_path / "cut/final_model") == read_adapter(tmp_path / "whole/final_model")


def make_with_references(night, path, skills, seconds):
    """An answer takes a second, so validation takes 60 and the held-out set 400. A reference trains in two."""
    run = fake_references.make(path, skills)
    run.held_out = {"test": {str(n): prompt(str(n)) for n in range(1000, 1400)}}
    run.config.evaluation, run.sheet = EvaluationBlock(), TimeSheet(lambda: night.now)
    run.generator, update = Slow(night, lambda _: 1, run.generator.answer), run.trainer.update

    async def train(examples, *arguments):
        night.now += 2 * len(examples)
        await update(examples, *arguments)

    run.trainer.update, run.deadline = train, Deadline.after(seconds)
    return run


@pytest.mark.parametrize(("second", "moment"), [(0.3, "after cycle 1"), (0.8, "in cycle 2")])
def test_a_deadline_among_the_references_leaves_the_time_to_the_delivered_model(tmp_path, night, second, moment):
    play(make_with_references(night, tmp_path, (0.1, 0.6, second, 0.9), 1900))
    assert f" of 400 held-out tasks are solved {moment}," in read_ending(tmp_path, state="stopped").splitlines()[0]


def test_the_next_nights_keep_the_delivered_checkpoint_of_a_cycle_whose_end_is_dropped(tmp_path, night):
    play(first := make_with_references(night, tmp_path, (0.1, 0.4, 0.8, 0.4), 1900))
    assert (best := first.folder.best) == (2, len(read_updates(tmp_path, 2)))
    for seconds in (10, 9000):
        play(later := make_with_references(night, tmp_path, (0.1, 0.4, 0.2, 0.4), seconds))
        assert later.folder.best == best
        assert (tmp_path / "final_model/README.md").exists()
    assert later.folder.reference_cycles == {1: "kept", 2: "dropped"}
    assert "trained on the tasks' references, in cycles 1, 2" in (ending := read_ending(tmp_path))
    assert f"best cycle: 2 after update {best.update} (greedy on test: 0.800)" in ending


def test_no_cause_is_sought_in_a_later_model_that_was_not_delivered(tmp_path, night):
    play(make_with_references(night, tmp_path, (0.1, 0.4, 0.8, 0.1), 1900))
    play(make_with_references(night, tmp_path, (0.1, 0.4, 0.2, 0.1), 9000))
    assert "which was not chosen" in (ending := read_ending(tmp_path))
    assert "likely cause" not in ending


def test_a_slow_decline_is_measured_against_the_peak_of_validation(tmp_path, night):
    run = fake_references.make(tmp_path, (0.1, 0.3, 0.3), prompts_per_update=34)
    run.held_out, run.sheet = {}, TimeSheet(lambda: night.now)
    answer, update = run.generator.answer, run.trainer.update

    def lose_two_an_hour(request, served):
        if request.for_training or request.cycle < 2:
            return answer(request, served)
        rank = sorted(run.folder.list_validation()).index(request.prompt.id)
        return "good" if rank < 58 - 2 * len(read_updates(tmp_path, 2)) else "bad"

    async def train(*arguments):
        night.now += HOUR
        await update(*arguments)

    run.generator.answer, run.trainer.update = lose_two_an_hour, train
    play(run)
    assert run.folder.best == (2, 2)


def test_a_night_too_short_for_an_update_says_how_long_one_takes(tmp_path, night, caplog):
    play(night.make(tmp_path, hours=2))
    with caplog.at_level("INFO", "haloforge"):
        play(night.make(tmp_path, hours=0.25))
    assert "another update and a measurement need about 20:38" in caplog.text


def test_references_that_lose_at_the_deadline_are_named_as_the_cause(tmp_path, night):
    statistics = play(make_with_references(night, tmp_path, (0.5, 0.2, 0.5), 1400))
    assert (statistics["cycles"][1]["references"], statistics["best_cycle"]) == ("tried", 0)
    assert "likely cause: the references have not helped" in read_ending(tmp_path, state="stopped")
