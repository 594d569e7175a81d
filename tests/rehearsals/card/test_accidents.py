"""A run heals, or names the setting to change. Either way it keeps what it has sampled."""

from __future__ import annotations

import os
import re
import signal

import pytest

from haloforge.core.errors import EXIT_STOPPED
from haloforge.progress.listeners import RESTART_NOTICE
from tests.rehearsals.card.hollow_model import write_coin_run
from tests.support.whole_runs import count_cycles, lines

pytestmark = pytest.mark.long

TINY_RUN = ("haloforge", "raft", "train", "--config=run.yaml", "--output=run", "--cycles=3")
NEIGHBOUR = """
import ctypes, signal, time

runtime = ctypes.CDLL("libcudart.so.13")
while runtime.cudaMalloc(ctypes.byref(ctypes.c_void_p()), ctypes.c_size_t(7 * 2**30)):
    time.sleep(0.01)
signal.pause()
"""
"""Takes 7 GiB as soon as they are free, as a browser or a game might, and keeps them."""


def read_samples(machine):
    """Return the whole lines of the first cycle's samples."""
    text = (machine.folder / "run/cycle_1_samples.jsonl").read_text()
    return text[: text.rindex("\n")]


def wait_for_samples(machine, command):
    command.wait_until(lambda: lines(machine.folder / "run/cycle_1_samples.jsonl") >= 4)
    return read_samples(machine)


def test_a_run_plans_again_when_a_neighbour_takes_the_sleeping_engines_memory(machine, tiny_run):
    run = machine.start(*TINY_RUN, "--set=placement=sleep")
    sampled = wait_for_samples(machine, run)
    neighbour = machine.start("python", "-c", NEIGHBOUR)
    try:
        output = run.finish()
    finally:
        neighbour.process.kill()

    print(re.search(f"{RESTART_NOTICE}: .*could not take the GPU back.*", output)[0])
    first_share, second_share = map(int, re.findall(r"placement: sleep: engine (\d+)%", output))
    assert second_share < first_share - 20
    assert count_cycles(machine.folder / "run") == 3
    assert read_samples(machine).startswith(sampled)


def test_a_run_outlives_its_engine(machine, tiny_run):
    run = machine.start(*TINY_RUN, "--set=placement=shared")
    sampled = wait_for_samples(machine, run)
    (engine,) = {booking.pid for booking in machine.read_ledger() if booking.process.startswith("VLLM::")}
    os.kill(engine, signal.SIGKILL)
    output = run.finish()

    assert output.count(RESTART_NOTICE) == 1
    assert count_cycles(machine.folder / "run") == 3
    assert read_samples(machine).startswith(sampled)


@pytest.mark.xdist_group("hollow")
def test_a_trainer_without_memory_names_the_setting_and_goes_on_with_more(machine):
    machine.is_hollow = True
    command = write_coin_run(machine.folder, tasks=4, prompt_tokens=8000, num_hidden_layers=2)

    output = machine.run(*command, "--set=placement.trainer_memory_gib=4", code=EXIT_STOPPED)
    print(re.search(r"haloforge: error: .*", output)[0])
    assert "placement.trainer_memory_gib" in output.rpartition("haloforge: error: ")[2]
    sampled = read_samples(machine)

    machine.run(*command, "--set=placement.trainer_memory_gib=10")
    assert count_cycles(machine.folder / "run") == 1
    assert read_samples(machine) == sampled
