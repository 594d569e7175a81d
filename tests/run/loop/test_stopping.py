"""Deadlines within a cycle, and evaluation's share of the time, on fakes with a simulated clock."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from haloforge.config.deadline import Deadline, TimeIsUp
from haloforge.config.raft import EvaluationBlock
from haloforge.core.errors import BadInput
from haloforge.progress.listeners import ProgressFile, closing_progress
from haloforge.progress.time_sheet import TimeSheet
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import find_test_figures
from haloforge.run.loop.decisions import NEIGHBOURS
from haloforge.run.loop.final_model import RESUMING_CYCLES
from haloforge.run.loop.forgetting import Forgetting
from haloforge.run.loop.training_tasks import shuffle_ids
from haloforge.run.reports.report import format_details
from haloforge.run.reports.status import read_status
from tests.support.fake_runs import FakeClock, Following, make_small, play, read_ending, results
from tests.support.fakes import CutOff, prompt, read_adapter

HOUR = 3600


class Night(FakeClock):
    """Makes runs whose cycle takes 14 hours: 56 updates of 12 samples."""

    def make(self, path, hours=None, held_out=3, overlaps=False, **raft):
        def answer(request, _):
            self.now += 75
            return "good" if request.seed % 3 or not request.temperature else "bad"

        run = make_small(path, Following(answer), overlaps=overlaps, **{"num_cycles": 1} | raft)
        run.tasks = {str(n): prompt(str(n)) for n in range(168)}
        run.held_out = {"heldout": {f"h{n}": prompt(f"h{n}") for n in range(held_out)}}
        run.config.evaluation, run.sheet = EvaluationBlock(), TimeSheet(lambda: self.now)
        run.deadline = hours and Deadline.after(hours * HOUR)
        return run


@pytest.fixture
def night(monkeypatch):
    return Night(monkeypatch)


@pytest.mark.few(1)
@pytest.mark.parametrize("overlaps", [False, True])
def test_two_nights_end_on_time_and_in_the_adapter_of_one_long_run(tmp_path, night, overlaps):
    run = night.make(path := tmp_path / "nights", hours=8, overlaps=overlaps)
    statistics = play(run)
    assert 7 * HOUR < night.now <= 8 * HOUR
    assert statistics["best_cycle"] == 1
    assert read_adapter(path / "final_model") == run.trainer.history == run.generator.from_adapter["1/eval/h0/0"]
    assert f"the selected model, {run.folder.best.moment}, greedy: 1.000" in str(format_details(statistics))

    entry = play(night.make(path, hours=9, overlaps=overlaps))["cycles"][1]
    assert entry["complete"]
    assert len(list(path.glob("cycle_1_at_*/"))) <= NEIGHBOURS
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


def test_a_run_in_the_middle_of_a_cycle_is_not_finished(tmp_path, night):
    run = night.make(path := tmp_path / "run", hours=1)
    run.folder.write_config(run.config.model_dump(mode="json"))
    run.progress = ProgressFile(path)
    with closing_progress(run.progress):
        play(run)
    assert read_status(path).headline == "stopped in cycle 1 (deadline reached); the same command continues it"


def test_a_run_whose_deadline_comes_before_its_first_cycle_is_not_finished(tmp_path, night, monkeypatch):
    async def run_out_of_time(*_):
        raise TimeIsUp

    monkeypatch.setattr(Forgetting, "measure_start", run_out_of_time)
    run = night.make(path := tmp_path / "run", hours=1)
    run.folder.write_config(run.config.model_dump(mode="json"))
    run.progress = ProgressFile(path)
    with closing_progress(run.progress):
        play(run)

    assert [entry["cycle"] for entry in run.folder.statistics["cycles"] if entry["complete"]] == [0]
    assert not run.folder.has_begun(1)
    assert read_status(path).headline == "stopped in cycle 1 (deadline reached); the same command continues it"
    assert RunFolder.read(path).is_unfinished


def play_control(night, path, real_path, **settings):
    control = night.make(path, selection="uniform", **settings)
    control.control_of = real_path
    control.progress = ProgressFile(path)
    with closing_progress(control.progress):
        play(control)
    return control


def list_steps(folder):
    return [(row["prompts"], row["kept"], row["decided"]) for row in folder.read_updates([1, 2, 3])]


@pytest.mark.parametrize(
    ("hours", "cycle", "num_cycles", "overlaps"), [(2, 1, None, False), (6, 2, None, True), (2, 1, 3, True)]
)
def test_a_control_ends_and_is_tested_where_the_deadline_ended_its_run(
    tmp_path, night, hours, cycle, num_cycles, overlaps
):
    settings = {"num_cycles": num_cycles, "overlaps": overlaps, "prompts_per_cycle": 42}
    run = night.make(tmp_path / "run", hours=hours, **settings)
    play(run)
    assert run.folder.best.cycle == cycle
    assert run.folder.best.update

    control = play_control(night, tmp_path / "control", run.folder.path, **settings)
    assert list_steps(control.folder) == list_steps(run.folder)
    assert control.folder.best == run.folder.best
    assert "eval" in find_test_figures(control.folder.statistics, run.folder.best)
    assert "(the real run ends here)" in read_status(control.folder.path).headline


@pytest.mark.few(1)
@pytest.mark.parametrize("overlaps", [False, True])
def test_a_control_that_follows_two_nights_equals_one_that_follows_the_whole_run(tmp_path, night, overlaps):
    settings = {"overlaps": overlaps, "prompts_per_cycle": 42}
    for hours in (2, None):
        play(night.make(tmp_path / "run", hours=hours, **settings))
        play_control(night, tmp_path / "nights", tmp_path / "run", **settings)
    play_control(night, tmp_path / "long", tmp_path / "run", **settings)

    nights, long = ({k: v for k, v in results(tmp_path / n).items() if "eval" not in k} for n in ("nights", "long"))
    assert nights == long


def test_a_run_without_a_finished_update_has_no_control_yet(tmp_path, night):
    run = night.make(tmp_path / "run")
    run.generator.fail_after = 20
    with pytest.raises(CutOff):
        play(run)

    with pytest.raises(BadInput, match="has not finished an update"):
        play_control(night, tmp_path / "control", run.folder.path)


def test_evaluation_that_nobody_sized_keeps_to_its_share(tmp_path, night):
    play(run := night.make(tmp_path, hours=8, held_out=16, prompts_per_cycle=6, num_cycles=99))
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
    is_right = lambda request: request.for_training or int(request.task.id.strip("h")) % 2 == 0  # noqa: E731
    run.generator = Slow(night, count_steps, lambda request, _: "good" if is_right(request) else "bad")
    return run


def test_an_evaluation_that_takes_far_longer_ends_on_time_and_favours_no_short_answer(tmp_path, night):
    def count_steps(request):
        has_become_endless = request.cycle and not request.for_training and int(request.task.id[1:]) % 2
        return 100 if has_become_endless else 5

    statistics = play(make_slow(night, tmp_path, 1, count_steps))
    assert HOUR <= night.now < 1.01 * HOUR
    folder = RunFolder.read(tmp_path)
    entry = find_test_figures(statistics, folder.best)
    samples, verdicts = folder.evaluation_rows(folder.best)
    counted = [row["id"].split("/")[2] for row in verdicts.read()]
    asked = shuffle_ids([f"h{n}" for n in range(60)], 0)
    assert 5 < len(counted) == entry["eval"]["heldout"]["prompts"] == 60 - entry["eval_unfinished"]
    assert set(counted) == set(asked[: len(counted)])
    assert sum(1 for _ in samples.read()) > len(counted)
    assert f"without {60 - len(counted)} tasks, because the deadline came" in str(format_details(statistics))


@pytest.mark.long
@pytest.mark.parametrize("slow", ["0/eval/", "1/1", "1/eval/"])
def test_what_the_deadline_interrupts_is_finished_by_the_next_night(tmp_path, night, slow):
    play(make_slow(night, tmp_path / "cut", 0.5, lambda request: 900 if request.id.startswith(slow) else 1))
    assert night.now < 1.01 * HOUR / 2
    assert RunFolder.read(tmp_path / "cut").is_mid_cycle
    for name in ("cut", "whole"):
        entry = play(make_slow(night, tmp_path / name, 9, lambda _: 1))["cycles"][1]
        assert (entry["complete"], entry["eval"]["heldout"]["prompts"], "eval_unfinished" in entry) == (True, 60, False)
    assert read_adapter(tmp_path / "cut/final_model") == read_adapter(tmp_path / "whole/final_model")


@pytest.mark.few(1)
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


def test_a_night_too_short_for_an_update_says_how_long_one_takes(tmp_path, night, caplog):
    play(night.make(tmp_path, hours=2))
    with caplog.at_level("INFO", "haloforge"):
        play(night.make(tmp_path, hours=0.25))
    assert "another update needs about 15:00" in caplog.text


@pytest.mark.long
def test_with_a_deadline_and_no_number_of_cycles_the_run_uses_its_nights_in_bounded_disk(tmp_path, night):
    def make(hours):
        return night.make(tmp_path, hours=hours, num_cycles=None, prompts_per_cycle=3)

    statistics = play(make(8))
    assert 7 * HOUR < night.now <= 8 * HOUR
    assert len(statistics["cycles"]) > 20
    assert len(list(tmp_path.glob("cycle_*_final"))) <= NEIGHBOURS + RESUMING_CYCLES
    assert [entry["cycle"] for entry in statistics["cycles"] if "eval" in entry] == [0, statistics["best_cycle"]]
    assert "--hours 8" in read_ending(tmp_path, state="stopped")

    play(second := make(8))
    assert min(cycle for cycle, _, _ in second.trainer.updates) == statistics["best_cycle"] + 1

    play(last := make(None))
    assert len(last.trainer.updates) == 1, "without a deadline, the open cycle is finished"
    assert not last.folder.is_unfinished


@pytest.mark.parametrize("hours", [None, 100])
def test_without_a_number_there_are_five_cycles_unless_only_a_deadline_ends_the_run(tmp_path, night, hours):
    run = night.make(tmp_path, hours=hours, num_cycles=None, prompts_per_cycle=3)
    if hours:
        run.config = run.config.with_values({"generation.temperature_start": 1.0, "generation.temperature_end": 0.6})
    assert len(play(run)["cycles"]) == 1 + 5
    last = [request for request in run.generator.requests if request.for_training][-1]
    assert last.temperature == pytest.approx(0.6 if hours else 0.7)


@pytest.mark.parametrize(("test_language", "least_used"), [("c", 0.93), ("go", 0.75)])
def test_a_model_that_learns_to_answer_briefly_gets_the_time_that_its_test_saves(
    tmp_path, night, test_language, least_used
):
    """Only tasks like those of validation are known to become quicker, so the others keep their whole reserve."""

    def answer(request, _):
        is_brief = run.generator.adapter and request.task.language == "c"
        night.now += 15 if is_brief else 75
        return "good" if run.generator.adapter or request.seed % 3 else "bad"

    run = make_small(tmp_path, Following(answer), num_cycles=None)
    run.tasks = {str(n): replace(prompt(str(n)), language="c") for n in range(168)}
    run.validation = {f"v{n}": replace(prompt(f"v{n}"), language="c") for n in range(10)}
    run.held_out = {"test": {f"t{n}": replace(prompt(f"t{n}"), language=test_language) for n in range(30)}}
    run.config.evaluation = EvaluationBlock()
    run.sheet = TimeSheet(lambda: night.now)
    run.deadline = Deadline.after(4 * HOUR)

    statistics = play(run)
    assert least_used * 4 * HOUR < night.now <= 4 * HOUR
    assert find_test_figures(statistics, run.folder.best)
