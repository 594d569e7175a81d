"""Runs with references, on fakes whose skill follows from what the served adapter was trained on."""

from __future__ import annotations

from dataclasses import replace

from haloforge.core.records import Sample
from tests.support.fake_runs import Following, make_small
from tests.support.fakes import FakeTrainer, prompt

TASKS = {str(number): replace(prompt(str(number)), reference=f"reference {number}") for number in range(400)}


class FakeReferences:
    """Every tenth fails its tests."""

    texts = {id_: f"{'bad' if id_.endswith('0') else 'good'} reference" for id_ in TASKS}  # noqa: RUF012

    def make_sample(self, request):
        return Sample(
            request.id, request.prompt.id, request.cycle, 0, self.texts[request.prompt.id], (1,), (2,), "stop"
        )


def make(path, skills, word="", **raft):
    """`skills` is the share of prompts that the greedy answer solves, by the cycle whose adapter is served."""

    def answer(request, served):
        if request.for_training:
            return "good" if request.seed % 2 else "bad"
        return f"good{word}" if int(request.prompt.id.strip("su")) % 100 < 100 * skills[served] else "bad"

    trainer = FakeTrainer()
    trainer.averages = True
    raft = {"num_cycles": len(skills) - 1, "prompts_per_update": 100, "samples_per_prompt": 1, **raft}
    run = make_small(path, Following(answer), trainer=trainer, **raft)
    run.prompts, run.references = TASKS, FakeReferences()
    return run
