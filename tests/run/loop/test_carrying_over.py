"""What an update leaves to later ones: long answers, a few kept samples, and the unaveraged weights."""

from __future__ import annotations

from dataclasses import replace

import pytest

from haloforge.core.files import RowFile
from haloforge.core.records import PAUSED
from tests.support.fake_runs import Following, make_small, play, read_updates, results
from tests.support.fakes import CutOff, prompt, read_adapter


class Pausing(Following):
    """Each prompt whose number ends in 0 has a first answer of 300 tokens, and one of 1 a second that never ends."""

    def __init__(self):
        super().__init__(lambda *_: "good")

    async def sample(self, request):
        sample = await super().sample(request)
        if not request.for_training:
            return sample
        wanted = {("0", 0): 300, ("1", 1): 9999}.get((request.task.id[-1], request.index), 20)
        limit = min(wanted, request.max_new_tokens)
        length = min(limit, len(request.begun) + (request.budget or limit))
        ending = "stop" if length == wanted else "length" if length == limit else PAUSED
        return replace(
            sample, token_ids=(*request.begun, *[self.adapter] * (length - len(request.begun))), finish_reason=ending
        )


def make(path, generator, overlaps=False, **raft):
    run = make_small(path, generator, None, None, overlaps, **{"num_cycles": 1, "prompts_per_update": 10, **raft})
    run.tasks = {str(number): prompt(str(number)) for number in range(200)}
    return run


@pytest.mark.few(1)
@pytest.mark.parametrize("overlaps", [False, True])
def test_long_answers_go_on_in_later_updates_and_are_learned_from(tmp_path, overlaps):
    entry = play(run := make(tmp_path, Pausing(), overlaps))["cycles"][1]
    pieces = [request for request in run.generator.requests if request.for_training]
    assert max(min(one.budget or 9999, one.max_new_tokens - len(one.begun)) for one in pieces[200:]) < 300
    samples = {row["id"]: row for row in RowFile(tmp_path / "cycle_1_samples.jsonl").read()}
    assert entry["samples"] == len(samples) == 800
    long = [id_ for _, ids, _ in run.trainer.updates for id_ in ids if len(samples[id_]["token_ids"]) == 300]
    assert len(long) == len(set(long)) >= 16
    assert all(len(set(samples[id_]["token_ids"])) > 1 for id_ in long), "several adapters wrote each"
    assert max(len(row["token_ids"]) for row in samples.values()) <= 1024


@pytest.mark.parametrize("raft", [{"adaptive": False}, {"objective": "rloo"}, {"prompts_per_update": "all"}])
def test_nothing_pauses_where_an_update_needs_all_of_its_answers(tmp_path, raft):
    play(run := make(tmp_path, Pausing(), num_cycles=2, prompts_per_cycle=40, **raft))
    assert {(request.budget, request.max_new_tokens) for request in run.generator.requests} == {(None, 1024)}


def solve_few():
    return Following(lambda request, _: "good" if request.task.id.endswith("7") and request.index < 2 else "bad")


def test_kept_samples_wait_until_they_answer_several_prompts(tmp_path):
    play(run := make(tmp_path, solve_few(), min_prompts=4))
    *steps, last = ({id_.split("/")[1] for id_ in ids} for _, ids, _ in run.trainer.updates)
    assert steps
    assert min(map(len, steps)) >= 4
    assert sum(map(len, (*steps, last))) == 20
    assert sum(row["kept"] for row in read_updates(tmp_path, 1)) == 40


@pytest.mark.long
@pytest.mark.parametrize("overlaps", [False, True])
@pytest.mark.parametrize("make_generator", [Pausing, solve_few])
def test_a_run_that_is_interrupted_again_and_again_carries_over_the_same(tmp_path, make_generator, overlaps):
    play(make(tmp_path / "whole", make_generator(), overlaps, min_prompts=4))
    for _ in range(20):
        (run := make(tmp_path / "cut", make_generator(), overlaps, min_prompts=4)).generator.fail_after = 131
        try:
            play(run)
            break
        except CutOff:
            continue
    assert results(tmp_path / "cut") == results(tmp_path / "whole")


def test_the_average_is_measured_and_delivered_while_sampling_goes_on_from_the_last_step(tmp_path):
    run = make_small(tmp_path, num_cycles=4)
    run.trainer.averages = True
    play(run)
    served = run.generator.from_adapter
    assert read_adapter(tmp_path / "final_model") == served["4/eval/s1/0"] == run.trainer.history ^ 1
    assert served[f"4/{next(iter(read_updates(tmp_path, 4)[0]['prompts']))}/0"] == served["3/eval/s1/0"] ^ 1
    assert sorted(state.name for state in tmp_path.glob("*_state")) == ["cycle_3_state", "cycle_4_state"]
    assert not {"optimizer.pt", "average"} & {one.name for one in (tmp_path / "final_model").iterdir()}
