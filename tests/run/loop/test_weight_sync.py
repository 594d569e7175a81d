"""The sync checks get the right scores at the right time. tests/engine/test_sync_check.py tests how they decide."""

from __future__ import annotations

import itertools
from dataclasses import replace

import pytest

from haloforge.actors.engine_group import EngineGroup
from haloforge.core.errors import WeightSyncFailed
from haloforge.engine.sync_check import ExactReport
from tests.support.fake_runs import Following, make_run, make_small, play, read_updates
from tests.support.fakes import FakeGenerator


def test_wrong_tensors_after_an_update_end_the_run_before_they_generate(tmp_path):
    class WrongOnceTrained(Following):
        async def inspect_adapter(self):
            return ExactReport("new", 27, differing=("q",) if self.served else ())

    run = make_small(tmp_path, WrongOnceTrained())
    with pytest.raises(WeightSyncFailed, match="1 differing"):
        play(run)
    assert set(run.generator.from_adapter.values()) == {0}


@pytest.mark.parametrize(("from_cycle", "samples"), [(0, 0), (3, 3 * 40)])
def test_an_engine_that_decodes_without_its_adapter_stops_the_run(tmp_path, from_cycle, samples):
    class DecodesWithBase(FakeGenerator):
        async def sample(self, request):
            sample = await super().sample(request)
            is_broken = sample.logprobs and self.served >= from_cycle
            return replace(sample, logprobs=(-0.5,) * len(sample.token_ids)) if is_broken else sample

    run = make_run(tmp_path, DecodesWithBase(), num_cycles=4)
    with pytest.raises(WeightSyncFailed, match=r"decoding: .* 64 of 64 tokens more like the base model"):
        play(run)
    assert sum("/eval/" not in request.id for request in run.generator.requests) == samples


def test_with_advantages_decoding_is_checked_where_tempered_log_probabilities_equal_scores(tmp_path):
    class Tempered(FakeGenerator):
        async def sample(self, request):
            sample = await super().sample(request)
            tempered = sample.logprobs and tuple(logprob * request.temperature**3 for logprob in sample.logprobs)
            return replace(sample, logprobs=tempered)

    statistics = play(make_run(tmp_path, Tempered(), num_cycles=1, objective="grpo"))
    assert statistics["cycles"][1]["swap"]["proof"]["decoding"] == pytest.approx(0, abs=0.01)


def test_a_cycle_whose_last_update_keeps_nothing_is_checked_with_its_own_scores(tmp_path):
    asked = itertools.count()
    generator = Following(lambda request, _: "good" if next(asked) < 40 + 32 and request.index else "bad")
    statistics = play(make_small(tmp_path, generator, held_out={}))
    assert [bool(update["kept"]) for update in read_updates(tmp_path, 2)] == [True, True, True, False]
    assert statistics["cycles"][2]["swap"]["proof"]["decided_by"] == "exact and behaviour"


def test_an_engine_that_is_noisier_than_another_from_the_start_passes_and_is_recorded(tmp_path):
    class Engine(FakeGenerator):
        name = "generator"

    class Noisy(Engine):
        async def score(self, sequences, adapter="current"):
            rows = await super().score(sequences, adapter)
            return [tuple(score + 0.009 for score in scores) for scores in rows]

    engines = [Engine(), Noisy()]
    run = make_run(tmp_path, EngineGroup(engines), num_cycles=1)
    run.engines = engines
    check = play(run)["cycles"][1]["swap"]["proof"]
    assert (check["decided_by"], check["rms_new"]) == ("exact and behaviour", pytest.approx(0.01))
    assert check["noise"] >= 0.0099, "the noisier engine sets the noise"
