"""A resumed run restores what its adapters and rows do not show: the trainer, the listeners and the statistics."""

from __future__ import annotations

import asyncio

import pytest

from haloforge.progress.stages import ProgressListener
from haloforge.run.loop.cycle import Cycle
from haloforge.run.loop.training import Training
from tests.support.fake_runs import make_small, play, read_updates, results
from tests.support.fakes import CutOff


def interrupt(path, after_samples=None):
    """Each evaluation takes 12 samples, and each cycle 40 in four updates."""
    run = make_small(path)
    run.generator.fail_after = after_samples
    with pytest.raises(CutOff):
        play(run)


def test_listeners_are_not_told_of_a_cycle_whose_evaluation_was_interrupted(tmp_path):
    told = []

    class Listener(ProgressListener):
        def cycle(self, entry):
            told.append(entry["cycle"])

    interrupt(tmp_path, 12 + 40 + 5)
    run = make_small(tmp_path)
    run.progress = Listener()
    asyncio.run(run.resume())
    run.folder.close()
    assert told == [0]


def test_within_a_cycle_the_trainer_gets_the_newest_adapter_and_the_one_that_the_cycle_began_with(tmp_path):
    interrupt(tmp_path, 12 + 40 + 12 + 34)
    play(run := make_small(tmp_path))
    assert run.trainer.restored == (tmp_path / "cycle_2_update_3", tmp_path / "cycle_1_state")


def test_a_damaged_update_is_cut_off_when_its_cycle_is_opened_and_not_when_it_is_read(tmp_path):
    interrupt(tmp_path, 12 + 34)
    (tmp_path / "cycle_1_update_3/update_report.json").unlink()
    stored = results(tmp_path)

    run = make_small(tmp_path)
    cycle = Cycle(run.curriculum.make_source(1, overlaps=False, is_from_adapter=False), initial_adapter=None)
    assert len(cycle.done) == 2
    assert results(tmp_path) == stored

    with cycle.open():
        assert len(read_updates(tmp_path, 1)) == 2
    run.folder.close()


def test_a_final_adapter_that_was_written_just_before_the_interruption_counts(tmp_path, monkeypatch):
    def cut_off(*_):
        raise CutOff

    with monkeypatch.context() as patch:
        patch.setattr(Training, "record_report", cut_off)
        interrupt(tmp_path / "cut")
    cut, whole = make_small(tmp_path / "cut"), make_small(tmp_path / "whole")
    assert play(cut)["cycles"][1].get("optimizer_steps") == play(whole)["cycles"][1]["optimizer_steps"]
    assert cut.trainer.history == whole.trainer.history
