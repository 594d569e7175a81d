"""`raft.exploration_scale`, on fakes: which weights sample, what is trained on, and how it resumes."""

from __future__ import annotations

from dataclasses import replace

import pytest

from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.run.loop.update_planning import decide_update_size
from tests.support.fake_runs import Following, Scaling, make_small, play, read_updates, results
from tests.support.fakes import CutOff


@pytest.mark.parametrize("overlaps", [False, True])
@pytest.mark.parametrize("answer", [None, lambda *_: "good"], ids=["trains", "has nothing left to train on"])
def test_only_the_training_samples_of_later_cycles_come_from_the_scaled_adapter(tmp_path, overlaps, answer):
    run = make_small(tmp_path / "run", Scaling(answer), overlaps=overlaps, exploration_scale=0.4)
    play(run)
    seen = {(id[0], "/eval/" in id, alpha) for id, alpha in run.generator.from_alpha.items() if id[0] in "12"}
    assert seen == {("1", False, 10), ("1", True, 10), ("2", False, 4), ("2", True, 10)}
    assert not list(run.folder.path.glob("*scaled*"))


def test_the_scaled_adapter_follows_the_updates(tmp_path):
    run = make_small(tmp_path / "run", exploration_scale=0.4)
    play(run)
    firsts = [f"2/{next(iter(update['prompts']))}/0" for update in read_updates(run.folder.path, 2)]
    assert len({run.generator.from_adapter[id] for id in firsts}) == 4


def test_an_always_solved_prompt_is_trained_on_only_in_cycle_1_or_with_few_shot_context(tmp_path):
    class WithContextForB(Following):
        async def sample(self, request):
            sample = await super().sample(request)
            return replace(sample, bare_prompt_token_ids=(1,)) if request.task.id == "b" else sample

    generator = WithContextForB(lambda r, _: "good" if r.task.id in "ab" or r.id.endswith("/c/0") else "bad")
    run = make_small(tmp_path / "run", generator, exploration_scale=0.4)
    statistics = play(run)
    kept = [{row["id"].split("/")[1] for row in run.folder.rows(cycle, "kept").read()} for cycle in (1, 2)]
    assert kept == [{"a", "b", "c"}, {"b", "c"}]
    assert statistics["cycles"][2]["left_out"]["always_solved"] == 4


@pytest.mark.parametrize("generated", [68, 80, 95])
def test_a_run_that_was_cut_off_while_it_explored_ends_the_same(tmp_path, generated):
    whole, generator = Scaling(), Scaling()
    play(make_small(tmp_path / "whole", whole, exploration_scale=0.4))
    generator.fail_after = generated
    with pytest.raises(CutOff):
        play(make_small(tmp_path / "cut", generator, exploration_scale=0.4))
    assert generator.alpha == 4
    generator.fail_after = None
    generator.loaded.clear()
    play(make_small(tmp_path / "cut", generator, exploration_scale=0.4))
    assert (generator.from_adapter, generator.from_alpha) == (whole.from_adapter, whole.from_alpha)
    assert results(tmp_path / "cut") == results(tmp_path / "whole")


def test_what_cannot_serve_a_scaled_adapter_is_refused():
    settings = {"raft": {"exploration_scale": 0.4}}
    with pytest.raises(BadInput, match="without a restart"):
        decide_update_size(RaftConfig.model_validate(settings), 100, sync_restarts=True, inherited_size=None)
