"""The real loop on a virtual clock, as `benchmarks.bench_timeline` runs it."""

from benchmarks.bench_timeline import Machine, simulate
from haloforge.config import RaftConfig
from haloforge.run.loop.update_planning import decide_update_size


def test_an_update_of_few_prompts_is_more_than_one_batch_if_it_is_generated_ahead():
    config = RaftConfig.model_validate({"generation": {"batch_size": 64}})
    decided = (decide_update_size(config, 500, False, None, 1, overlaps) for overlaps in (False, True))
    assert [one.raft.update_size for one in decided] == [64, 96]


def test_generating_ahead_keeps_the_batch_of_a_gpu_full():
    card = Machine(batch=32, step_s=0.5, request_s=0.005, trained_tokens_per_s=2000, shares_gpu=False)
    timeline = simulate(card, median=40, limit=256, count=96)
    assert timeline.packed_seconds < timeline.seconds < 1.2 * timeline.packed_seconds
    assert timeline.thin_share < 0.15
