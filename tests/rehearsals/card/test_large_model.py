"""A hollow 7B trains within the plan that its run prints. `-rP` shows the ledger beside the plan."""

from __future__ import annotations

import re

import pytest

from haloforge.hardware.devices import GIB
from haloforge.run.folders.run import RunFolder
from tests.rehearsals.card.hollow_model import write_coin_run

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("hollow")]  # two at once would not fit the RAM


@pytest.mark.parametrize(("placement", "card_mib"), [("sleep", 24564), ("shared", 97887)])
def test_the_ledger_stays_within_the_plan(machine, placement, card_mib):
    """All settings of memory are the defaults, as in examples/first_day. A stop string keeps the answers short."""
    machine.card_mib = card_mib
    machine.is_hollow = True
    command = write_coin_run(machine.folder, tasks=24)
    output = machine.run(*command, f"--set=placement={placement}", "--set=raft.prompts_per_update=8")

    plan = re.search(rf"placement: {placement}: engine (\d+)% .*; trainer ([\d.]+) GiB.*", output)
    planned = {"engine": int(plan[1]) / 100 * card_mib / 1024, "trainer": float(plan[2])}
    used = {"engine": machine.find_peak_bytes("VLLM::") / GIB, "trainer": machine.find_peak_bytes("ray::") / GIB}
    together = max(booking.all_bytes for booking in machine.read_ledger()) / GIB
    print(plan[0], f"planned GiB: {planned}", f"used: {used}, and together {together}", sep="\n")

    assert used["engine"] <= planned["engine"]
    assert used["trainer"] <= planned["trainer"]
    assert "starting the run again" not in output
    assert "ran out of memory" not in output
    updates = RunFolder(machine.folder / "run").rows(1, "updates").read()
    assert sum(bool(update["report"]) for update in updates) >= 3
