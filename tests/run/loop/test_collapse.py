"""Training that has harmed the model is undone or stops the run. Prompts that are hard do neither."""

from __future__ import annotations

import asyncio
import random
from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace

import pytest

from haloforge.config import RaftConfig
from haloforge.core.errors import RunStopped
from haloforge.core.records import PASSED, WRONG_ANSWER
from haloforge.run.loop.collapse import CollapseGuard
from haloforge.run.loop.training_prompts import TrainingPrompts
from tests.support.fake_runs import Following, make_small, play, read_updates
from tests.support.fakes import CutOff, FakeTrainer, judged, prompt, read_adapter

PROMPTS, SAMPLES, PER_UPDATE, CYCLES = 400, 8, 16, 5
PASS_RATES = {
    "a tenth solvable": lambda number: 0.75 if number % 10 == 0 else 0.0,
    "a fiftieth solvable": lambda number: 1.0 if number % 50 == 0 else 0.0,
    **{f"all at {rate}": lambda number, rate=rate: rate for rate in (0.002, 0.01, 0.03, 0.5)},
}


def test_a_model_that_training_has_broken_ends_the_run_with_the_last_good_one(tmp_path):
    trainer = FakeTrainer()
    generator = Following(lambda *_: "good" if len(trainer.updates) < 3 else "bad")
    told = r"none of 36 samples passes on prompts where 12 of 12 passed before.*learning_rate.*cycle_1_update_2"
    with pytest.raises(RunStopped, match=told):
        play(make_small(tmp_path / "run", generator, trainer=trainer, prompts_per_update=1, max_undos=0))
    assert (tmp_path / "run/cycle_1_update_2/adapter_model.safetensors").exists()
    assert len((tmp_path / "run/cycle_1_recheck_verified.jsonl").read_text().splitlines()) == 36


def test_a_run_that_was_stopped_after_its_last_update_stops_again(tmp_path):
    trainer = FakeTrainer()
    generator = Following(lambda *_: "good" if len(trainer.updates) < 8 else "bad")
    for _ in range(2):
        generator.loaded.clear()
        with pytest.raises(RunStopped, match="after update 10 of cycle 1"):
            play(
                make_small(
                    tmp_path / "run", generator, trainer=trainer, prompts_per_update=1, num_cycles=1, max_undos=0
                )
            )
    assert not (tmp_path / "run/cycle_1_final").exists()


@pytest.mark.parametrize("overlaps", [False, True])
def test_hard_prompts_after_easy_ones_do_not_stop_a_healthy_run(tmp_path, overlaps):
    probe = make_small(tmp_path / "order", prompts_per_update=1, num_cycles=1)
    play(probe)
    easy = [id for update in read_updates(tmp_path / "order", 1)[:3] for id in update["prompts"]]
    generator = Following(lambda request, _: "good" if request.prompt.id in easy else "bad")
    run = make_small(tmp_path / "run", generator, overlaps=overlaps, prompts_per_update=1, num_cycles=1)
    entry = play(run)["cycles"][1]
    assert (entry["complete"], entry["samples"], entry["kept"]) == (True, 40, 12)
    assert sum("recheck" in request.id for request in generator.requests) == 12, "one prompt, once"


class Breaking(Following):
    """The adapter of the third training is broken, and so is every one that is trained from it."""

    def __init__(self, trainer, finish_reason):
        super().__init__(
            lambda request, _: "bad" if self.adapter in trainer.broken else "poor" if request.index == 3 else "good"
        )
        self.trainer, self.finish_reason = trainer, finish_reason

    async def sample(self, request):
        sample = await super().sample(request)
        return replace(sample, finish_reason=self.finish_reason) if sample.text.startswith("bad") else sample


class BreakingTrainer(FakeTrainer):
    def __init__(self):
        super().__init__()
        self.broken = set()

    async def update(self, examples, learning_rate, seed, cycle, into, *more):
        breaks = self.history in self.broken or (examples and into.name == "cycle_1_update_3")
        await super().update(examples, learning_rate, seed, cycle, into, *more)
        if breaks:
            self.broken.add(self.history)


def make_breaking(path, finish_reason, overlaps, broken=None, **raft):
    trainer = BreakingTrainer()
    trainer.broken = set() if broken is None else broken
    generator = Breaking(trainer, finish_reason)
    run = make_small(path, generator, None, trainer, overlaps, prompts_per_update=16, num_cycles=1, **raft)
    run.prompts = {str(number): prompt(str(number)) for number in range(160)}
    return run


@pytest.mark.parametrize("overlaps", [False, True])
@pytest.mark.parametrize(("finish_reason", "sign"), [("length", "do not end"), ("stop", "passed before")])
def test_a_harmful_update_is_undone_and_the_run_goes_on_at_half_the_rate(tmp_path, finish_reason, sign, overlaps):
    entry = play(run := make_breaking(tmp_path / "whole", finish_reason, overlaps))["cycles"][1]
    (undone,) = [row for row in read_updates(tmp_path / "whole", 1) if "undone" in row]
    assert sign in undone["undone"]
    assert entry["eval"]["seen"]["greedy"] == 1
    rates = [rate for _, examples, rate in run.trainer.updates if examples]
    assert (rates[0], rates[-1]) == (0.001, 0.0005)

    cut = make_breaking(tmp_path / "cut", finish_reason, overlaps)
    cut.generator.fail_after = len(run.generator.requests) - 150
    with pytest.raises(CutOff):
        play(cut)
    play(make_breaking(tmp_path / "cut", finish_reason, overlaps, cut.trainer.broken))
    assert read_adapter(tmp_path / "cut/final_model") == read_adapter(tmp_path / "whole/final_model")


def test_a_run_that_may_not_undo_ends_as_broken(tmp_path):
    with pytest.raises(RunStopped, match="has broken the model"):
        play(make_breaking(tmp_path, "length", False, max_undos=0))


@pytest.mark.parametrize("share", [0.02, 0.1, 0.4])
def test_prompts_that_are_always_endless_cause_no_undo(tmp_path, share):
    class Endless(Following):
        async def sample(self, request):
            is_endless = random.Random(request.prompt.id).random() < share
            return replace(await super().sample(request), finish_reason="length" if is_endless else "stop")

    run = make_small(tmp_path, Endless(), prompts_per_update=16, num_cycles=1, samples_per_prompt=2)
    run.prompts = {str(number): prompt(str(number)) for number in range(480)}
    play(run)
    assert not any("undone" in row for row in read_updates(tmp_path, 1))


class FakeRunner:
    """Lets each sample pass with its prompt's rate, and writes nothing."""

    def __init__(self, rate, rng):
        self.rate, self.rng, self.is_broken = rate, rng, False

    def passes(self, prompt_id):
        return not self.is_broken and self.rng.random() < self.rate(int(prompt_id))

    async def fill(self, rows, requests, prompts, stage):
        ids = (request.prompt.id for request in requests)
        return SimpleNamespace(verified=(judged(id, 0, PASSED if self.passes(id) else WRONG_ANSWER) for id in ids))


async def is_stopped(rate, seed, breaks_in_cycle=None):
    """Whether the real guard stops a simulated run, whose model does not change unless it breaks."""
    rng, policy = random.Random(seed), SimpleNamespace(history=[])
    runner = FakeRunner(rate, rng)
    weights = SimpleNamespace(pin=lambda *_: nullcontext())
    folder = SimpleNamespace(rows=lambda *_: SimpleNamespace(read=list, close=lambda: None), reference_cycles={})
    prompts = TrainingPrompts({str(number): prompt(str(number)) for number in range(PROMPTS)}, RaftConfig(), folder)
    guard = CollapseGuard(prompts, runner, weights, enabled=True)
    for number in range(1, CYCLES + 1):
        ids = rng.sample(list(prompts.by_id), PROMPTS)
        runner.is_broken = number == breaks_in_cycle
        cycle = SimpleNamespace(number=number, done=[], trained=[], newest_adapter=None, staleness=0)
        cycle.is_of_references, cycle.policy = False, policy
        cycle.stage, cycle.describe_fallback, cycle.find_sampled_adapter = SimpleNamespace(total=0), str, str
        for first in range(0, PROMPTS, PER_UPDATE):
            solved = {id: sum(runner.passes(id) for _ in range(SAMPLES)) for id in ids[first : first + PER_UPDATE]}
            entry = {"prompts": dict.fromkeys(solved, SAMPLES), "solved": {id: n for id, n in solved.items() if n}}
            try:
                await guard.find_harm(cycle, entry | {"update": len(cycle.done) + 1})
            except RunStopped:
                return True
            cycle.done.append(entry)
            policy.history.append((number, entry))
            cycle.trained += [entry] * bool(entry["solved"])
    return False


@pytest.mark.parametrize("runs", [5, pytest.param(300, marks=pytest.mark.long)])
@pytest.mark.parametrize("kind", PASS_RATES)
def test_a_simulated_model_that_never_changes_is_not_stopped(kind, runs):
    assert sum(asyncio.run(is_stopped(PASS_RATES[kind], seed)) for seed in range(runs)) == 0


@pytest.mark.parametrize("kind", PASS_RATES)
def test_a_simulated_model_that_breaks_is_stopped_at_any_pass_rate(kind):
    assert all(asyncio.run(is_stopped(PASS_RATES[kind], seed, breaks_in_cycle=5)) for seed in range(2))
