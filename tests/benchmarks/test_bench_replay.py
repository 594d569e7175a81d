"""How the benchmark of equal work forces recorded answers, and notices others."""

from types import SimpleNamespace

import numpy as np

from benchmarks.bench_replay import count_unrecorded
from benchmarks.replay.forced_answers import force_tokens


def make_request(forced, written):
    extra_args = None if forced is None else {"forced": forced}
    return SimpleNamespace(sampling_params=SimpleNamespace(extra_args=extra_args), output_token_ids=[0] * written)


def test_each_row_of_a_request_and_its_drafts_gets_the_next_recorded_token():
    requests = [make_request([5, 6, 7, 8], 1), make_request(None, 0), make_request([3], 0), make_request([4, 2], 1)]
    logits = np.zeros((7, 9))

    force_tokens(logits, requests, draft_counts=[2, 0, 1, 0])

    assert logits.argmax(axis=1).tolist() == [6, 7, 8, 0, 3, 0, 2]


def test_an_answer_that_stops_early_is_a_recorded_one_but_another_wording_is_not():
    recorded = {"whole": [1, 2, 9], "stopped": [1, 2, 3, 4, 9], "other": [1, 2, 9]}
    answers = {"whole": [1, 2, 9], "stopped": [1, 2, 9], "other": [1, 5, 9], "new": [1, 9]}

    assert count_unrecorded(answers, recorded) == 2
