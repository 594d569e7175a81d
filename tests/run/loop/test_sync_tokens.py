"""Sync checks score few tokens, however long prompts and answers are."""

from __future__ import annotations

import pytest

from haloforge.engine.sync_check import RELIABLE_TOKENS
from haloforge.run.loop.sync_tokens import select_sampled_tokens
from tests.support.fake_runs import make_run, play
from tests.support.fakes import FakeGenerator


class Wordy(FakeGenerator):
    def __init__(self):
        super().__init__(lambda request, served: "good " * 30)
        self.scored = []

    async def score(self, sequences, adapter="current"):
        self.scored.append(sum(len(one.prompt_token_ids + one.token_ids) for one in sequences))
        return await super().score(sequences, adapter)


@pytest.fixture
def run(tmp_path):
    play(run := make_run(tmp_path / "run", Wordy(), num_cycles=1))
    return run


def test_no_check_scores_a_whole_long_sample(run):
    assert len(run.generator.scored) == 8
    assert max(run.generator.scored) <= 100


def test_noise_from_few_tokens_gets_a_margin(run):
    assert run.folder.statistics["run"]["noise"] == pytest.approx(0.001 * (RELIABLE_TOKENS / 48) ** 0.5)


def test_a_run_whose_noise_was_measured_on_whole_samples_goes_on_with_those(run):
    del run.folder.statistics["run"]["noise_context"]
    run.folder.statistics["schema"] = 1
    run.folder.save()
    run.folder.load()
    assert [len(one.token_ids) for one in select_sampled_tokens(run.folder, 1, 40)] == [152, 152]
