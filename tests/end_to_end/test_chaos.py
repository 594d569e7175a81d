"""`make chaos`: real runs lose actors of each kind, and end as undisturbed ones do."""

from __future__ import annotations

import re
from itertools import product

import pytest

from tests.support.chaos import (
    ENGINE,
    GENERATOR,
    OPTIONS,
    STAGES,
    TRAINER,
    VERIFIER,
    heal_from,
    kill,
)
from tests.support.whole_runs import (
    command,
    count_cycles,
    finish,
    statistics,
    wait_until,
)

pytestmark = pytest.mark.xdist_group("runs")


@pytest.mark.long
@pytest.mark.timeout(2400)
def test_a_run_heals_itself(small_base):
    heal_from(small_base, "chaos", [(VERIFIER, "sample"), (ENGINE, "train")])


@pytest.mark.long
@pytest.mark.timeout(4800)  # twelve restarts, of minutes each on one slow core
@pytest.mark.xdist_group("actors die")
def test_a_run_outlives_each_kind_of_actor_in_each_stage(small_base):
    heal_from(small_base, "actors", list(product((VERIFIER, ENGINE, GENERATOR, TRAINER), STAGES)))


@pytest.mark.long
@pytest.mark.xdist_group("actors die")
def test_a_run_with_a_sharded_base_proves_its_swaps_and_heals_a_killed_rank(small_base):
    run, sharded = small_base / "sharded", ("--set=training.ranks=2", "--set=training.shard=true")
    process = command(small_base, *OPTIONS, *sharded, "--set=raft.num_cycles=2", "--output", run.name)
    wait_until(lambda: count_cycles(run) >= 1, process)
    assert kill(run, TRAINER)
    print(finish(process))
    log = (run / "raft.log").read_text()
    assert re.search(r"starting the run again: trainer-\d died", log)
    assert "each rank holds" in log
    proofs = [entry["swap"]["proof"] for entry in statistics(run)["cycles"][1:]]
    assert [proof["decided_by"].partition(" ")[0] for proof in proofs] == ["exact"] * 2
    assert all("rms_new" in proof for proof in proofs)
