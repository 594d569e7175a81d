"""The real loop on a virtual clock, as `benchmarks.bench_timeline` runs it."""

from benchmarks.bench_timeline import Machine, simulate


def test_generating_ahead_keeps_the_batch_of_a_gpu_full():
    card = Machine(batch=32, step_s=0.5, request_s=0.005, trained_tokens_per_s=2000, shares_gpu=False)
    timeline = simulate(card, median=40, limit=256, count=96)
    assert timeline.packed_seconds < timeline.seconds < 1.2 * timeline.packed_seconds
    assert timeline.thin_share < 0.15
