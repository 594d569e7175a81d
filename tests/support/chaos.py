"""Kills the processes of a real run, and compares how it ends with an undisturbed one."""

from __future__ import annotations

import json
import random
from contextlib import suppress

from haloforge.run.folders.run import RunFolder
from tests.support.whole_runs import (
    ENDLESS,
    command,
    count_cycles,
    finish,
    lines,
    nothing_left,
    results,
    wait_until,
)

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
    finish(command(place, *OPTIONS, "--output", f"{run.name}-calm", f"--set=raft.num_cycles={cycles}"))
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
