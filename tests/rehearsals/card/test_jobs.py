"""`ray job submit`, as the README has it, in each placement."""

from __future__ import annotations

import tempfile

import pytest

from tests.rehearsals.card.machine import CHECKOUT
from tests.support.whole_runs import count_cycles, statistics

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("actors")]  # the head has Ray's usual ports


def submit(machine, *options):
    """Start a head, run RAFT as a job on it, and return the job's output."""
    with tempfile.TemporaryDirectory() as short_path:  # for Ray's sockets
        machine.variables = {"HOME": str(machine.folder), "RAY_TMPDIR": short_path, "RAY_AUTH_MODE": "token"}
        machine.variables["HALOFORGE_HOME"] = str(machine.folder)  # a job looks for its inputs there
        try:
            machine.run(CHECKOUT / "cluster/head.sh")
            return machine.run("ray", "job", "submit", "--", "python", "-m", "haloforge.raft", *options)
        finally:
            machine.run(CHECKOUT / "cluster/stop.sh")


@pytest.mark.parametrize(
    ("placement", "objective"), [("shared", "raft"), ("sleep", "grpo"), ("restart", "raft"), ("split", "raft")]
)
def test_a_job_trains_a_cycle(machine, tiny_run, placement, objective):
    machine.cards = 2 if placement == "split" else 1
    options = (f"--set=placement={placement}", f"--objective={objective}", "--temperature=0.9")
    output = submit(machine, "--config=run.yaml", "--cycles=1", "--output=run", *options)

    assert "using the running cluster" in output
    assert f"placement: {placement}: " in output
    assert "starting the run again" not in output
    assert "without graphs" not in output

    assert count_cycles(machine.folder / "run") == 1
    cycle = statistics(machine.folder / "run")["cycles"][1]
    assert cycle["loss_after"] < cycle["loss_before"] or objective == "grpo"
    assert cycle["weight_change"] > 0
    assert cycle["swap"]["proof"]["exact"]
    assert len({booking.card for booking in machine.read_ledger()}) == machine.cards
