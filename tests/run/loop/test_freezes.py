"""What a frozen machine leaves of a run folder, on fakes."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from haloforge.progress.listeners import ProgressFile, closing_progress
from haloforge.progress.stages import ListenerGroup
from haloforge.run.reports.curves import Curves
from tests.support.fake_runs import make_small, play
from tests.support.fakes import CutOff, read_adapter


def resume(path, fail_after=None):
    run = make_small(path)
    config = run.config.model_dump(mode="json")
    assert run.folder.read_config() in (None, config)
    run.folder.write_config(config)
    run.progress, run.generator.fail_after = ListenerGroup(ProgressFile(path), Curves(path)), fail_after
    with closing_progress(run.progress):
        play(run)
    return run


@pytest.mark.long
@pytest.mark.parametrize("left", [0, 0.5])
def test_whichever_file_is_cut_short_the_run_ends_in_the_same_adapter(tmp_path, left):
    wanted = resume(tmp_path / "whole").trainer.history
    with pytest.raises(CutOff):
        resume(frozen := tmp_path / "frozen", fail_after=98)  # in the last of cycle 2's four updates
    names = sorted(str(file.relative_to(frozen)) for file in frozen.rglob("*") if file.is_file())
    assert {"cycle_2_update_3/optimizer.pt", "raft_statistics.json", "metrics.jsonl"} < {*names}
    for number, name in enumerate(names):
        path = shutil.copytree(frozen, tmp_path / str(number), symlinks=True)
        os.truncate(path / name, int(left * (path / name).stat().st_size))
        trained = len(resume(path).trainer.updates)
        assert read_adapter(path / "cycle_2_final") == wanted, name
        if not name.startswith(("cycle_1_final", "cycle_1_state", "cycle_2_updates")):  # these were safe before
            assert trained == 1 + name.startswith("cycle_2_update_3"), name


def test_an_updates_rows_reach_the_disk_before_the_row_that_calls_it_done(tmp_path, monkeypatch):
    synced, checked = {}, []

    def note(descriptor):
        file = Path(f"/proc/self/fd/{descriptor}").resolve()
        synced[file] = file.stat().st_size
        if file.name == "cycle_1_updates.jsonl":
            rows = [file.with_name(f"cycle_1_{name}.jsonl") for name in ("samples", "verified", "kept")]
            checked.append(all(synced.get(one) == one.stat().st_size for one in rows))

    monkeypatch.setattr(os, "fsync", note)
    play(make_small(tmp_path, num_cycles=1))
    assert checked == [True] * 4
    assert tmp_path / ".cycle_1_final.part/adapter_model.safetensors" in synced
