"""What a run decides by itself, on fakes."""

from __future__ import annotations

import logging

import pytest

from haloforge.config.raft import TrainingBlock
from tests.support.fake_runs import Scaling, make_small, play, read_updates, results
from tests.support.fakes import CutOff, prompt, write_adapter

CODE = "good\n```c\nint main() { return 0; }\n```\n"
PROSE = CODE + "This program returns zero, which tells of success."


def make(path, answer, **raft):
    run = make_small(path, Scaling(answer), **{"num_cycles": 1, "prompts_per_update": 20, **raft})
    run.tasks = {str(number): prompt(str(number)) for number in range(140)}
    return run


def solve_half(request, _):
    return PROSE if request.task.id[-1] in "01234" else "bad"


@pytest.mark.few(2)
@pytest.mark.parametrize(
    ("answer", "stops"),
    [
        (PROSE, True),
        (CODE, False),
        (f"good\n```c\nint f() {{ return 0; }}\n```\nThen the rest:\n{PROSE}", False),
        ("good, here it is:\n```\nint main() { return 0; }\n```\nIt returns zero.", False),
        (f"good <think>easy</think>{PROSE}", False),
    ],
    ids=["prose", "only code", "two blocks", "a fence without a language", "a thought"],
)
def test_training_samples_end_with_their_code_only_where_that_is_safe(tmp_path, answer, stops):
    play(run := make(tmp_path, lambda *_: answer))
    assert [bool(row["decided"]["stop"]) for row in read_updates(tmp_path, 1)] == [False] + [stops] * 6
    last = [request for request in run.generator.requests if request.for_training][-1]
    assert bool(last.stop) == stops
    assert {(one.stop, one.max_new_tokens) for one in run.generator.requests if not one.for_training} == {((), 1024)}


@pytest.mark.few(1)
@pytest.mark.parametrize(("answer", "stops"), [(PROSE, True), (f"good <think>easy</think>{PROSE}", False)])
def test_the_starting_models_validation_decides_for_the_first_sample(tmp_path, answer, stops):
    run = make(tmp_path, lambda *_: answer)
    run.validation = {f"v{number}": prompt(f"v{number}") for number in range(10)}
    play(run)
    assert {bool(request.stop) for request in run.generator.requests if request.for_training} == {stops}


def test_what_the_user_has_set_wins(tmp_path):
    run = make(tmp_path / "set", solve_half)
    run.config.generation.max_new_tokens, run.config.generation.stop = 2000, [";"]
    play(run)
    assert {(one.stop, one.max_new_tokens) for one in run.generator.requests} == {((), 2000)}
    play(make(tmp_path / "off", solve_half, adaptive=False))
    assert not any(value for row in read_updates(tmp_path / "off", 1) for value in row["decided"].values())


@pytest.mark.few(1)
@pytest.mark.parametrize(("refine", "later"), [(True, (1.0, 5e-5)), (False, (0.7, 2e-4))])
def test_after_its_first_samples_a_run_goes_on_warmer_and_at_a_quarter_of_the_rate(tmp_path, refine, later):
    run = make(tmp_path, solve_half, refine=refine, num_cycles=2)
    run.config.training = TrainingBlock()
    play(run)

    temperatures = {request.id: request.temperature for request in run.generator.requests}
    updates = [row for cycle in (1, 2) for row in read_updates(tmp_path, cycle)]
    drawn = 0
    for row, (_, trained_ids, rate) in zip(updates, run.trainer.updates, strict=True):
        assert (temperatures[trained_ids[0]], rate) == (later if drawn >= 640 else (0.7, 2e-4))
        drawn += sum(row["prompts"].values())
    assert drawn > 700
    assert set(run.generator.from_alpha.values()) == {10}


@pytest.mark.few(1)
@pytest.mark.parametrize(("temperature", "rate"), [(0.5, 0.001), (0.7, 2e-4)], ids=["other values", "the defaults"])
def test_a_temperature_and_a_rate_that_the_user_chose_stay(tmp_path, temperature, rate):
    run = make(tmp_path, solve_half, num_cycles=2)
    run.config = run.config.with_values({"generation.temperature": temperature, "training.learning_rate": rate})
    play(run)
    assert {request.temperature for request in run.generator.requests if request.for_training} == {temperature}
    assert {used for _, _, used in run.trainer.updates} == {rate}


@pytest.mark.parametrize(("refine", "rate"), [(True, 5e-5), (False, 2e-4)])
def test_a_run_from_an_adapter_begins_at_the_refining_rate(tmp_path, refine, rate):
    run = make_small(tmp_path / "next", num_cycles=1, refine=refine)
    run.config.training = TrainingBlock()
    run.start_adapter = tmp_path / "cycle_0_start"
    write_adapter(run.start_adapter, 0)
    play(run)
    assert run.folder.cycle(1)["learning_rate"] == rate


@pytest.mark.few(1)
@pytest.mark.parametrize("overlaps", [False, True])
@pytest.mark.parametrize("generated", [100, 350, 500])
def test_a_resumed_run_and_a_control_decide_the_same(tmp_path, caplog, overlaps, generated):
    play(make(tmp_path / "whole", solve_half, overlaps=overlaps))
    caplog.set_level(logging.INFO, "haloforge")
    caplog.clear()
    cut = make(tmp_path / "cut", solve_half, overlaps=overlaps)
    cut.generator.fail_after = generated
    with pytest.raises(CutOff):
        play(cut)
    play(make(tmp_path / "cut", solve_half, overlaps=overlaps))
    assert results(tmp_path / "cut") == results(tmp_path / "whole")
    assert caplog.text.count("first code block") == 1

    control = make(tmp_path / "control", lambda *_: "bad", overlaps=overlaps, selection="uniform")
    control.control_of = tmp_path / "whole"
    play(control)
    ours, theirs = ([row["decided"] for row in read_updates(tmp_path / name, 1)] for name in ("control", "whole"))
    assert ours == theirs
