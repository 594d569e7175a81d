"""A run goes back to its best checkpoint after a collapse of its rewards or a clear loss in validation."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

import pytest

from haloforge.config.deadline import TimeIsUp
from haloforge.core.errors import RunStopped
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import Checkpoint
from tests.support.fake_runs import Following, make_small, play, read_ending, read_updates, results, validate_on
from tests.support.fakes import CutOff, FakeTrainer, prompt, read_adapter

VALIDATION = [prompt(f"v{number}") for number in range(20)]


class BreakingTrainer(FakeTrainer):
    """Training at one of the `breaking` updates breaks the adapter, and so is every one that is trained from it."""

    def __init__(self, broken, breaking):
        super().__init__()
        self.broken = broken
        self.breaking = breaking

    async def update(self, examples, learning_rate, seed, cycle, into, *more):
        breaks = self.history in self.broken or (examples and into.name in self.breaking)
        await super().update(examples, learning_rate, seed, cycle, into, *more)
        if breaks:
            self.broken.add(self.history)


class Breaking(Following):
    """Trained weights solve all. Broken ones fail validation, and in training do what `harm` says."""

    def __init__(self, broken, harm):
        super().__init__(self.write)
        self.broken = broken
        self.harm = harm

    def write(self, request, _):
        if request.for_training:
            return "bad" if self.adapter in self.broken and self.harm == "wrong" else "good"
        return "good" if self.adapter and self.adapter not in self.broken else "bad"

    async def sample(self, request):
        is_endless = request.for_training and self.adapter in self.broken and self.harm == "endless"
        sample = await super().sample(request)
        return replace(sample, finish_reason="length") if is_endless else sample


def make(path, harm, overlaps=False, broken=None, breaking=(5,), validation=VALIDATION, **raft):
    """A cycle has 14 updates of 16 prompts, and is validated after updates 2, 4, 7 and 13."""
    broken = set() if broken is None else broken
    trainer = BreakingTrainer(broken, {f"cycle_1_update_{number}" for number in breaking})
    settings = {"prompts_per_update": 16, "num_cycles": 1, "samples_per_prompt": 1, **raft}
    run = make_small(path, Breaking(broken, harm), None, trainer, overlaps, **settings)
    run.tasks = {str(number): prompt(str(number)) for number in range(224)}
    return validate_on(run, validation, interval=96)


@pytest.mark.few(2)
@pytest.mark.parametrize("overlaps", [False, True])
@pytest.mark.parametrize(
    ("harm", "reason"),
    [("wrong", "fallen from 100% to 0%"), ("endless", "fallen from 100% to 0%"), ("unseen", "100 points below")],
)
def test_the_run_goes_on_from_its_best_checkpoint_at_half_the_rate(tmp_path, harm, reason, overlaps):
    statistics = play(run := make(tmp_path, harm, overlaps))
    (rollback,) = statistics["rollbacks"]
    assert reason in rollback["reason"]
    assert (rollback["update"], rollback["to_update"]) == (8 if harm == "unseen" else 6 + overlaps, 4)
    assert [row["update"] for row in read_updates(tmp_path, 1) if "undone" in row] == [rollback["update"]]

    rates = [rate for _, examples, rate in run.trainer.updates if examples]
    assert (rates[0], rates[-1]) == (0.001, 0.0005)
    assert run.trainer.history not in run.trainer.broken
    assert read_adapter(tmp_path / "final_model") == run.trainer.history
    assert "rolled back to the best checkpoint: 1×" in read_ending(tmp_path)


@pytest.mark.few(1)
@pytest.mark.parametrize("overlaps", [False, True])
@pytest.mark.parametrize("harm", ["wrong", "unseen"])
def test_a_run_that_is_interrupted_again_and_again_goes_back_alike(tmp_path, harm, overlaps):
    whole = play(make(tmp_path / "whole", harm, overlaps))
    broken = set()
    for _ in range(40):
        run = make(tmp_path / "cut", harm, overlaps, broken)
        run.generator.fail_after = 37
        try:
            cut = play(run)
            break
        except CutOff:
            continue
    assert cut["rollbacks"] == whole["rollbacks"]
    assert read_adapter(tmp_path / "cut/final_model") == read_adapter(tmp_path / "whole/final_model")


def test_a_rollback_that_was_decided_just_before_an_interruption_is_carried_out_once(tmp_path):
    async def cut_off(*_):
        raise CutOff

    first = make(tmp_path / "cut", "unseen")
    first.training.__dict__["roll_back"] = cut_off
    with pytest.raises(CutOff):
        play(first)
    cut = play(make(tmp_path / "cut", "unseen", broken=first.trainer.broken))
    whole = play(make(tmp_path / "whole", "unseen"))
    assert cut["rollbacks"] == whole["rollbacks"]
    assert read_adapter(tmp_path / "cut/final_model") == read_adapter(tmp_path / "whole/final_model")


@pytest.mark.parametrize("overlaps", [False, True])
def test_without_validation_a_checkpoint_of_the_broken_weights_is_not_gone_back_to(tmp_path, overlaps):
    statistics = play(run := make(tmp_path, "wrong", overlaps, breaking=(4,), validation=()))
    assert [rollback["to_update"] for rollback in statistics["rollbacks"]] == [2]
    assert run.trainer.history not in run.trainer.broken


def test_with_no_rollback_left_a_collapse_stops_the_run_and_its_best_model_is_kept(tmp_path):
    broken = set()
    for _ in range(2):
        with pytest.raises(RunStopped, match=r"has broken the model: in update 10 .*learning_rate.*final_model"):
            play(make(tmp_path, "wrong", broken=broken, breaking=(5, 9), max_undos=1))
    assert read_adapter(tmp_path / "final_model") not in broken


@pytest.mark.parametrize("overlaps", [False, True])
def test_a_run_that_a_collapse_stops_tests_its_selected_model(tmp_path, overlaps):
    run = make(tmp_path, "wrong", overlaps, max_undos=0)
    with pytest.raises(RunStopped, match="has broken the model"):
        play(run)

    assert "100% of 4 held-out tasks are solved after update 4 of cycle 1" in read_ending(tmp_path, state="stopped")
    assert "Its greedy answers solve 1.000" in (tmp_path / "final_model/README.md").read_text()


def test_a_deadline_in_the_test_after_a_collapse_does_not_hide_the_stop(tmp_path):
    async def run_out_of_time():
        raise TimeIsUp

    run = make(tmp_path, "wrong", max_undos=0)
    run.evaluator.__dict__["evaluate_selected"] = run_out_of_time
    with pytest.raises(RunStopped, match="has broken the model"):
        play(run)


def test_a_collapse_that_stops_a_run_before_its_first_checkpoint_selects_the_starting_model(tmp_path):
    run = validate_on(make(tmp_path, "wrong", max_undos=0), VALIDATION, interval=9999)
    with pytest.raises(RunStopped, match="The starting model is unchanged"):
        play(run)

    assert read_ending(tmp_path, state="stopped").startswith("No gain: final_model is the starting model")


def test_with_no_rollback_left_a_loss_in_validation_leaves_the_best_model_selected_and_tested(tmp_path):
    statistics = play(run := make(tmp_path, "unseen", max_undos=0))
    assert (statistics["rollbacks"], run.folder.best) == ([], Checkpoint(1, 4))
    assert statistics["cycles"][1]["eval"]["seen"]["greedy"] == 0
    assert "100% of 4 held-out tasks are solved after update 4 of cycle 1" in read_ending(tmp_path)
    assert "Its greedy answers solve 1.000" in (tmp_path / "final_model/README.md").read_text()


def test_a_control_never_goes_back(tmp_path):
    play(make(tmp_path / "run", "wrong", breaking=()))
    control = make(tmp_path / "control", "wrong", selection="uniform")
    control.control_of = tmp_path / "run"
    assert play(control)["rollbacks"] == []
    assert control.trainer.history in control.trainer.broken
    assert read_adapter(tmp_path / "control/final_model") not in control.trainer.broken


def test_the_end_of_the_few_shot_context_is_no_collapse(tmp_path):
    run = make(tmp_path, "wrong", breaking=(), num_cycles=2)
    run.config.generation.few_shot_cycles = 1
    run.generator.answer = lambda request, _: "good" if request.cycle < 2 or request.seed % 8 == 0 else "bad"
    run.validation = {}
    assert play(run)["rollbacks"] == []


@pytest.mark.few(1)
@pytest.mark.parametrize("overlaps", [False, True])
@pytest.mark.parametrize(("breaking", "rollbacks"), [((), 0), ((9,), 1)])
def test_the_rise_of_the_temperature_is_no_collapse_and_hides_no_later_one(tmp_path, overlaps, breaking, rollbacks):
    def answer(request, _):
        is_unlucky = request.temperature == 1 and int(request.task.id) % 3
        return "bad" if is_unlucky or run.generator.adapter in run.trainer.broken else "good"

    run = make(tmp_path, "wrong", overlaps, breaking=breaking, validation=(), prompts_per_update=128)
    run.tasks = {str(number): prompt(str(number)) for number in range(128 * 12)}
    run.held_out = {}
    run.generator.answer = answer
    statistics = play(run)

    assert {row["decided"]["temperature"] for row in read_updates(tmp_path, 1)} == {None, 1.0}
    assert [rollback["update"] > 9 for rollback in statistics["rollbacks"]] == [True] * rollbacks


def play_first_night(path, broken, **settings):
    """End a command after update 5, between two validations. Only that update's weights solve the held-out tasks."""
    run = make_night(path, broken, **settings)
    validate_update = run.checkpoints.validate_update

    async def end_in_time(cycle, display):
        await validate_update(cycle, display)
        if len(cycle.done) == 5:
            raise TimeIsUp

    run.checkpoints.validate_update = end_in_time
    play(run)
    assert run.folder.best == Checkpoint(1, 5)
    return read_adapter(path / "final_model")


def make_night(path, broken, peak=None, **settings):
    """Update 6 breaks the model. The adapter `peak` solves all held-out tasks, and other healthy ones half of them."""
    run = make(path, "wrong", broken=broken, **{"breaking": (6,), **settings})

    def answer(request, served):
        adapter = run.generator.adapter
        is_peak = adapter == peak if peak else len(run.trainer.updates) == 5
        is_hard = not request.for_training and int(request.task.id[1:]) % 2
        return "bad" if is_hard and not is_peak else run.generator.write(request, served)

    run.generator.answer = answer
    return run


@pytest.mark.parametrize("max_undos", [0, 3])
def test_a_second_night_that_collapses_keeps_the_first_ones_model_and_trains_as_one_long_night(tmp_path, max_undos):
    broken = set()
    delivered = play_first_night(tmp_path / "two", broken, max_undos=max_undos)
    for name in ("two", "two", "one"):
        with suppress(RunStopped):
            play(make_night(tmp_path / name, broken, delivered, max_undos=max_undos))

    assert read_adapter(tmp_path / "two/final_model") == delivered != read_adapter(tmp_path / "one/final_model")
    assert read_ending(tmp_path / "two").partition(": ")[2].startswith("100% of 4 held-out tasks")
    for name in ("cycle_1_samples.jsonl", "cycle_1_kept.jsonl", "cycle_1_final/adapter_model.safetensors"):
        assert results(tmp_path / "two").get(name) == results(tmp_path / "one").get(name)


@pytest.mark.parametrize(("breaking", "selected"), [((6,), (1, 5)), ((5,), (1, 4))], ids=["healthy", "broken"])
def test_without_validation_a_delivered_model_stays_unless_it_caused_the_collapse(tmp_path, breaking, selected):
    broken = set()
    settings = {"breaking": breaking, "validation": (), "max_undos": 0}
    play_first_night(tmp_path, broken, **settings)
    with pytest.raises(RunStopped):
        play(make_night(tmp_path, broken, **settings))
    assert RunFolder.read(tmp_path).best == Checkpoint(*selected)
