"""The real loop on the fakes of fakes.py: runs to make, to play and to compare."""

from __future__ import annotations

import asyncio
import json
import time
from dataclasses import replace
from pathlib import Path

from haloforge.config import RaftConfig
from haloforge.core.errors import find_first_error
from haloforge.core.launch import Launch
from haloforge.core.records import REWARD_KIND
from haloforge.jobs.ending import format_ending
from haloforge.progress.listeners import ProgressFile, closing_progress
from haloforge.run.folders.run import RunFolder
from haloforge.run.loop.raft import run_raft
from haloforge.run.loop.run import RaftRun
from tests.support.fakes import FakeGenerator, FakeTrainer, FakeVerifier, prompt, read_adapter

TRAINED = {id: prompt(id) for id in "abcdefghij"}
HELD_OUT = {"seen": {id: prompt(id) for id in ("s1", "s2", "s3")}, "unseen": {"u1": prompt("u1")}}
TIMINGS = {"seconds": 0, "tokens": 0}
"""What depends on when a run was cut off."""


def make_run(path, generator=None, verifier=None, trainer=None, held_out=HELD_OUT, **raft):
    config = RaftConfig.model_validate(
        {
            "raft": {"num_cycles": 3, "samples_per_prompt": 4, "keep_top_percent": 1.0, **raft},
            "training": {"learning_rate": 0.001},
            "evaluation": {"samples": 2},
        }
    )
    folder = RunFolder(path)
    folder.open()
    folder.statistics["run"]["base"] = str(path)
    folder.statistics["run"]["trainers_form"] = False  # no tokenizer could decode the fake samples
    return RaftRun(
        config,
        folder,
        TRAINED,
        held_out,
        generator or FakeGenerator(),
        verifier or FakeVerifier(),
        trainer or FakeTrainer(),
    )


def validate_on(run, tasks, interval=None):
    """Give a run validation tasks, and optionally its own number of samples between two validations."""
    run.validation = {task.id: task for task in tasks}
    if interval:
        run.folder.statistics["run"]["interval"] = interval
    return run


def play(run):
    """Run to the end; an error inside task groups comes out as itself."""
    try:
        return asyncio.run(run_raft(run))
    except BaseExceptionGroup as e:
        raise find_first_error(e) from None
    finally:
        run.folder.close()


def read_ending(path, launch=None, state="finished"):
    return "\n".join(format_ending(RunFolder.read(path), launch or Launch(), state))


def results(path):
    """What a run leaves, rows sorted by id and timings left out."""
    found = {}
    for file in sorted(path.glob("*.jsonl")):
        rows = [json.loads(line) for line in file.read_text().splitlines()]
        found[file.name] = sorted(json.dumps(r | TIMINGS, sort_keys=True) for r in rows)
    for file in sorted({*path.glob("cycle_*_final/*")} - {*path.glob("*/README.md")}):  # a card names its run
        found[str(file.relative_to(path))] = file.read_bytes()
    for file in path.glob("cycle_*_final/update_report.json"):
        found[str(file.relative_to(path))] = json.loads(file.read_text()) | TIMINGS
    return found


class FakeClock:
    """Replaces the clocks that deadlines read. Time passes only when a test adds to `now`."""

    def __init__(self, monkeypatch):
        self.now = 0.0
        monkeypatch.setattr(time, "monotonic", lambda: self.now)
        monkeypatch.setattr(time, "clock_gettime", lambda _: self.now)


class Following(FakeGenerator):
    """Remembers from which adapter each sample came."""

    def __init__(self, answer=None):
        super().__init__(answer or (lambda request, served: "good" if request.seed % 3 else "bad"))
        self.from_adapter = {}
        self.adapter = 0

    async def load_adapter(self, folder, cycle):
        await super().load_adapter(folder, cycle)
        if not self.random:
            self.adapter = read_adapter(folder)

    async def unload_adapter(self):
        await super().unload_adapter()
        self.adapter = 0

    async def sample(self, request):
        self.from_adapter[request.id] = self.adapter
        return await super().sample(request)


class Scaling(Following):
    """Also remembers the alpha of each sample's adapter."""

    def __init__(self, answer=None):
        super().__init__(answer)
        self.alpha, self.from_alpha = 10, {}

    async def load_adapter(self, folder, cycle):
        await super().load_adapter(folder, cycle)
        if not self.random:
            self.alpha = json.loads((folder / "adapter_config.json").read_text())["lora_alpha"]

    async def sample(self, request):
        self.from_alpha[request.id] = self.alpha
        return await super().sample(request)


def make_small(path, generator=None, verifier=None, trainer=None, overlaps=False, **raft):
    made = make_run(
        path,
        generator or Following(),
        verifier,
        trainer,
        **{"num_cycles": 2, "prompts_per_update": 3, "min_prompts": 1, **raft},
    )
    made.overlaps = overlaps
    return made


def make_tasks(name, count):
    return {f"{name}{n}": replace(prompt(f"{name}{n}"), tests_kind=REWARD_KIND) for n in range(count)}


def learn(request, served):
    """The untrained model is good in a third of its training samples, and a trained one on all other tasks."""
    return "good" if (request.seed % 3 == 0 if request.for_training else served) else "bad"


def make_scored(path, generator=None, verifier=None, trainer=None, **raft):
    """A run whose samples a reward function scores."""
    run = make_small(
        path, generator or Following(learn), verifier, trainer, held_out={"test": make_tasks("t", 12)}, **raft
    )
    run.tasks = make_tasks("p", 9)
    return validate_on(run, make_tasks("v", 8).values())


def read_updates(path, cycle):
    return [json.loads(line) for line in (path / f"cycle_{cycle}_updates.jsonl").read_text().splitlines()]


def begun(path: Path, cycles: int = 3, generator: FakeGenerator | None = None):
    """A run that writes its config and progress.json as the driver does; ended by `generator` or at its end."""
    run = make_run(path, generator, num_cycles=cycles)
    run.folder.write_config(run.config.model_dump(mode="json"))
    run.progress = ProgressFile(path)
    with closing_progress(run.progress):
        play(run)
