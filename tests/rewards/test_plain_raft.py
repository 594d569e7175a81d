"""The algorithm in one file, which uses haloforge only as its reward."""

import pytest


@pytest.mark.long
def test_the_plain_loop_solves_more_test_tasks_after_training():
    from examples import plain_raft

    before, after = plain_raft.main(*plain_raft.demo())
    assert 0.3 < before < 0.7
    assert after > before + 0.2
