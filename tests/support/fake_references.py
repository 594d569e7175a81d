"""Runs with references, on fakes whose skill follows from the cycle that the served adapter is from."""

from __future__ import annotations

from dataclasses import dataclass, field, replace

from tests.support.fake_runs import Following, make_small, validate_on
from tests.support.fakes import FakeTrainer, prompt

TASKS = {str(number): replace(prompt(str(number)), reference=f"reference {number}") for number in range(120)}
VALIDATION = [prompt(str(number)) for number in range(1000, 1100, 2)]


def write_references():
    """Every tenth fails its tests."""
    return {id_: f"{'bad' if id_.endswith('0') else 'good'} ```reference```" for id_ in TASKS}


@dataclass
class FakeReferences:
    texts: dict[str, str] = field(default_factory=write_references)

    @property
    def without_fences(self):
        return FakeReferences({id_: text.replace("```", "") for id_, text in self.texts.items()})

    def render(self, task):
        return [1], [2], None


def make(path, skills, word="", interval=10**6, **raft):
    """`skills` is the share of prompts that the greedy answer solves, by cycle. A cycle has three updates."""

    def answer(request, served):
        if request.for_training:
            return "good" if request.seed % 2 else "bad"
        is_right = int(request.task.id.strip("su")) % 100 < 100 * skills[served]
        return ("good" if is_right else "bad") + word

    trainer = FakeTrainer()
    trainer.averages = True
    raft = {"num_cycles": len(skills) - 1, "prompts_per_update": 40, "samples_per_prompt": 1, **raft}
    run = make_small(path, Following(answer), trainer=trainer, **raft)
    run.tasks = TASKS
    run.references = FakeReferences()
    return validate_on(run, VALIDATION, interval)
