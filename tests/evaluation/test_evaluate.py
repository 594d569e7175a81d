"""`evaluate` with any generator: what is asked, what is stored, and what a failure costs."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from haloforge.core.errors import RunStopped
from haloforge.core.files import RowFile
from haloforge.core.records import REWARD_KIND, SCORED, Task, VerifyResult
from haloforge.evaluation.evaluate import evaluate, make_requests
from haloforge.evaluation.grading import Grader
from haloforge.generators.base import NoAnswer, make_sample

TASKS = {name: Task(name, f"Say {name}.", reference=f"{name}.0") for name in "abc"}


class Parrot:
    """Answers with its prompt's last word and the index, and is a verifier that compares that with the reference."""

    slots = 2

    def __init__(self, failures=()):
        self.failures = dict(failures)
        self.asked, self.batches = [], []
        self.unverified = self.most_unverified = 0

    async def sample(self, request):
        self.asked.append(request.id)
        if request.id in self.failures:
            raise self.failures[request.id]
        self.unverified += 1
        self.most_unverified = max(self.most_unverified, self.unverified)
        for _ in range(5):
            await asyncio.sleep(0)
        return make_sample(request, f"{request.task.text.split()[-1]}{request.index}", "stop")

    async def verify(self, sample, task):
        await asyncio.sleep(0)
        self.unverified -= 1
        return VerifyResult(sample.text == task.reference, 0.0)

    async def score_batch(self, answers):
        self.batches.append([answer.id for answer in answers])
        return [VerifyResult(False, 1.0, status=SCORED) for _ in answers]

    def busy_seconds(self):
        return {}


def run(parrot, folder, tasks=TASKS, asked=None, samples=0, **options):
    requests = list(make_requests((asked or tasks).values(), max_new_tokens=8, samples=samples))
    files = [RowFile(folder / name) for name in ("samples", "verdicts")]
    return asyncio.run(evaluate(parrot, Grader(parrot), tasks, requests, in_flight=2, files=files, **options))


def test_answers_to_other_prompts_are_verified_against_the_tasks(tmp_path):
    reworded = {name: replace(task, text="Say b.", reference=None) for name, task in TASKS.items()}
    rollout = run(Parrot(), tmp_path, asked=reworded)
    assert [judged.result.success for judged in rollout.verified] == [False, True, False]


def test_a_request_without_an_answer_is_the_only_one_that_is_made_again(tmp_path):
    rollout = run(Parrot({"b/0": NoAnswer("busy")}), tmp_path)
    assert (len(rollout.verified), rollout.unanswered) == (2, {"b/0": "busy"})

    rollout = run(parrot := Parrot(), tmp_path)
    assert (len(rollout.verified), parrot.asked) == (3, ["b/0"])


def test_a_reward_function_scores_those_samples_of_a_task_that_were_answered(tmp_path):
    parrot = Parrot({"a/1": NoAnswer("busy")})
    run(parrot, tmp_path, {"a": replace(TASKS["a"], tests_kind=REWARD_KIND)}, samples=2, is_metered=True)
    assert parrot.batches == [["a/0", "a/2"]]


def test_metered_requests_keep_their_limit_within_a_task(tmp_path):
    assert len(run(parrot := Parrot(), tmp_path, samples=4, is_metered=True).verified) == 15
    assert parrot.most_unverified == 2


def test_after_an_error_the_open_metered_requests_are_finished_and_no_other_is_made(tmp_path):
    parrot = Parrot({"b/0": RunStopped("no credit")})
    with pytest.raises(RunStopped, match="no credit"):
        run(parrot, tmp_path, is_metered=True)
    assert parrot.asked == ["a/0", "b/0"]
    assert [row["id"] for row in RowFile(tmp_path / "verdicts").read()] == ["a/0"]
