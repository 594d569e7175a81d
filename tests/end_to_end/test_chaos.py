"""`make chaos`: real runs lose processes of each kind, or their disk, and end as undisturbed ones do."""

from __future__ import annotations

import json
import os
import random
import re
import subprocess
from contextlib import suppress
from itertools import product

import pytest

from haloforge.run.folders.run import RunFolder
from tests.support.whole_runs import (
    ENDLESS,
    command,
    count_cycles,
    finish,
    lines,
    nothing_left,
    results,
    statistics,
    wait_until,
)

pytestmark = pytest.mark.xdist_group("runs")

VERIFIER, ENGINE, GENERATOR, TRAINER = "Verifier", "VLLM::EngineCore", "Generator", "Trainer"
DRIVER, HEAD, RAYLET = "driver", "gcs_server", "raylet"
WITNESSES = {
    VERIFIER: "died; its answers are verified again",
    ENGINE: "starting the run again: generator-0",
    GENERATOR: "starting the run again: generator-0 died",
    TRAINER: "starting the run again: trainer-0 died",
    DRIVER: "starting the run again: the driver was killed by signal 9",
    HEAD: "starting the run again",
    RAYLET: "starting the run again",
}
"""By a word in the victim's name."""
STAGES = ("sample", "train", "weight sync", "evaluate")
"""In each of them, some kinds of processes idle."""
OPTIONS = ("--config", "run.yaml", "--quiet", *ENDLESS)


def find(run, word):
    """Among this run's own processes; None while none has that word."""
    import psutil

    driver = psutil.Process(read_progress(run)["pid"])
    for process in [driver] if word == DRIVER else driver.children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            if word == DRIVER or word in "".join(process.cmdline()[:1]):
                return process
    return None


def kill(run, word):
    """False while no process has that word."""
    if victim := find(run, word):
        victim.kill()
    return bool(victim)


def read_progress(run):
    return json.loads((run / "progress.json").read_text())


def read_stage(run):
    """An update's kept samples are written before its training, and its own row afterwards."""
    stage = read_progress(run)["stage"]
    if stage["name"] != "learn":
        return stage["name"]
    updates = RunFolder(run).rows(stage["cycle"], "updates").read()
    trains = lines(run / f"cycle_{stage['cycle']}_kept.jsonl") > sum(row["kept"] for row in updates)
    return "train" if trains else "sample"


def wait_for_verdicts(run, process, more):
    def count():
        return sum(map(lines, run.glob("cycle_*_verified.jsonl")))

    moment = count() + more
    wait_until(lambda: count() >= moment, process)


def end_and_compare(run, process, place):
    cycles = count_cycles(run) + 2
    wait_until(lambda: count_cycles(run) >= cycles, process)
    process.terminate()
    print(finish(process, 143))
    assert nothing_left(place)
    finish(command(place, *OPTIONS, "--output", f"{run.name}-calm", "--cycles", str(cycles)))
    healed, calm = results(run), results(place / f"{run.name}-calm")
    assert f"cycle_{cycles}_final/adapter_model.safetensors" in calm
    assert [name for name in calm if healed[name] != calm[name]] == []


def heal_from(place, name, kills, *flags):
    """Args: kills: each a victim's word and a stage."""
    run, chance = place / name, random.Random(1)
    log = run / "raft.log"

    def disturb(word, stage):
        wait_for_verdicts(run, process, chance.randint(5, 20))
        before, found = len(log.read_text()), []

        def is_noticed():
            return any(said in log.read_text()[before:] for said in (WITNESSES[word], WITNESSES[HEAD]))

        wait_until(lambda: found.append(find(run, word)) or found[-1], process)
        wait_until(lambda: read_stage(run) == stage, process)
        found[-1].kill()
        while word == VERIFIER and not is_noticed():  # one that was only starting is replaced without a word
            wait_for_verdicts(run, process, 100)
            if not is_noticed():
                kill(run, word)
        wait_until(is_noticed, process)
        assert WITNESSES[word] in log.read_text()[before:]

    process = command(place, *OPTIONS, "--output", run.name, *flags)
    try:
        for word, stage in chance.sample(kills, len(kills)):
            disturb(word, stage)
        end_and_compare(run, process, place)
    finally:
        process.kill()


@pytest.mark.long
@pytest.mark.timeout(2400)
def test_a_run_heals_itself(small_base):
    """`.ci/run` runs this one too."""
    heal_from(small_base, "chaos", [(VERIFIER, "sample"), (ENGINE, "train")])


@pytest.mark.long
@pytest.mark.timeout(2400)
@pytest.mark.xdist_group("actors die")
def test_a_run_outlives_each_kind_of_actor_in_each_stage(small_base):
    heal_from(small_base, "actors", list(product((VERIFIER, ENGINE, GENERATOR, TRAINER), STAGES)))


@pytest.mark.long
@pytest.mark.timeout(2400)
def test_with_a_parent_it_outlives_its_driver_and_ray_in_each_stage(small_base):
    heal_from(small_base, "ray", list(product((DRIVER, HEAD, RAYLET), STAGES)), "--keep-going", "--fresh")


@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to mount a small disk")
def test_a_disk_that_fills_or_turns_read_only_ends_the_run_with_one_message_and_nothing_is_lost(small_base, tmp_path):
    run = tmp_path / "disk"

    def begin():
        process = command(small_base, *OPTIONS, "--output", str(run))
        wait_for_verdicts(run, process, 30)
        return process

    def assert_stops(process, words):
        said = finish(process, 3)
        assert words in said.splitlines()[-1]
        assert "Traceback" not in said

    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64m", "none", tmp_path], check=True)
    try:
        process = begin()
        with suppress(OSError):
            (tmp_path / "filler").write_bytes(bytes(64 << 20))
        assert_stops(process, "No space left on device; make room")
        (tmp_path / "filler").unlink()
        process = begin()
        subprocess.run(["mount", "--bind", "-o", "ro", run, run], check=True)
        assert_stops(process, "Read-only file system; make it writable")
        subprocess.run(["umount", run], check=True)
        end_and_compare(run, begin(), small_base)
    finally:
        subprocess.run(["umount", "--lazy", "--recursive", tmp_path])


@pytest.mark.long
@pytest.mark.xdist_group("actors die")
def test_a_run_with_a_sharded_base_proves_its_swaps_and_heals_a_killed_rank(small_base):
    run, sharded = small_base / "sharded", ("--set=training.ranks=2", "--set=training.shard=true")
    process = command(small_base, *OPTIONS, *sharded, "--cycles=2", "--output", run.name)
    wait_until(lambda: count_cycles(run) >= 1, process)
    assert kill(run, TRAINER)
    print(finish(process))
    log = (run / "raft.log").read_text()
    assert re.search(r"starting the run again: trainer-\d died", log)
    assert "each rank holds" in log
    proofs = [entry["swap"]["proof"] for entry in statistics(run)["cycles"][1:]]
    assert [proof["decided_by"].partition(" ")[0] for proof in proofs] == ["exact"] * 2
    assert all("rms_new" in proof for proof in proofs)
