"""Who gets which answers, with verifiers that are no actors. tests/actors/test_actors.py has real ones."""

from __future__ import annotations

import asyncio
from collections import Counter
from types import SimpleNamespace

import pytest

from haloforge.actors import joining_nodes
from haloforge.actors import pool as pooling
from haloforge.actors.cluster import Cluster, Node
from haloforge.actors.survey import SurveyedNode
from haloforge.core.errors import MissingTool, ProcessLost
from haloforge.core.records import INFRA_ERROR, PASSED, Answer, Place, Task, VerifyResult
from haloforge.judge import judging
from haloforge.judge.verifiers import self_test
from tests.support.fakes import prompt

A, B, C = (Node(name, name, name, 2, 2) for name in "abc")


@pytest.fixture
def fake(monkeypatch):
    fake = SimpleNamespace(calls=[], seconds=0.1, silent=set(), most=100)

    class Verifier:
        def __init__(self, name, node, cpus, *_):
            self.name, self.node, self.cpus = name, node, cpus

        async def start(self):
            return {}

        async def verify(self, answers, call):
            fake.calls.append((self.node.id, len(answers)))
            await asyncio.sleep(3600 if self.node in fake.silent else 0)
            if any(answer.text == "deadly" for answer in answers):
                raise ProcessLost(f"{self.name} died")
            results = [VerifyResult(True, 1.0, self.node.id, status=PASSED, code=a.text) for a in answers[: fake.most]]
            return results, fake.seconds * len(results)

        def kill(self):
            pass

    monkeypatch.setattr(pooling, "RayVerifier", Verifier)
    monkeypatch.setattr(pooling, "is_alive", lambda node: True)
    return fake


def verify(places, texts):
    async def play():
        pool = pooling.VerifierPool(places, "gcc", {})
        return await asyncio.gather(*(pool.judge_answer(Answer(str(text), prompt("p"))) for text in texts))

    return asyncio.run(play())


def test_idle_verifiers_come_first_and_slow_answers_are_sent_alone(fake):
    verify([A, B, C], range(30))
    assert fake.calls[:3] == [("a", 1), ("b", 1), ("c", 1)]
    assert len(fake.calls) == 30


@pytest.mark.parametrize(("most", "calls"), [(100, 100), (7, 400)])
def test_quick_answers_are_batched_and_each_gets_its_own_verdict(fake, most, calls):
    fake.seconds, fake.most = 1e-5, most
    assert [result.code for result in verify([A, B], range(2000))] == [*map(str, range(2000))]
    assert len(fake.calls) < calls


@pytest.mark.parametrize("having", ["b", ""])
def test_a_node_without_the_environment_gets_no_task_of_the_project(having, fake, monkeypatch, caplog):
    asked = []

    async def bring(node, task):
        asked.append(node.id)
        return "" if node.id in having else "it has not got /env"

    async def play():
        pool = pooling.VerifierPool([A, A, B], "auto", {})
        tasks = [Task("p", "", place=Place("1.zip", "a.py", "f", 1, (2, 2), (2, 2))), prompt("q")] * 10
        return await asyncio.gather(*(pool.judge_answer(Answer("", task)) for task in tasks), return_exceptions=True)

    monkeypatch.setattr(pooling, "send_data", bring)
    results = asyncio.run(play())
    assert sorted(asked) == ["a", "b"]
    assert "a" in {result.details for result in results[1::2]}
    assert {result.details if having else type(result) for result in results[::2]} == {having or MissingTool}
    assert "gets no task that needs the files of p: it has not got /env" in caplog.text


def test_a_node_that_does_not_answer_holds_nobody_up(fake, monkeypatch):
    monkeypatch.setattr(pooling, "OVERDUE_S", 0.02)
    fake.seconds, fake.silent = 0.01, {B}
    assert {result.details for result in verify([A, B, B], range(20))} == {"a"}
    assert Counter(node for node, _ in fake.calls)["b"] == 4


def test_an_answer_that_kills_verifiers_costs_no_other_its_verdict(fake):
    fake.seconds = 1e-5
    results = verify([A], [*range(500), "deadly", *range(500)])
    assert Counter(result.status for result in results) == {PASSED: 1000, INFRA_ERROR: 1}


@pytest.mark.parametrize(("most", "size"), [(None, 3), (2, 2)])
def test_only_a_joining_node_that_passes_its_self_test_gets_verifiers(fake, monkeypatch, most, size):
    async def survey(node, *_, self_test):
        return SurveyedNode(node, {"fingerprint": {"gcc": "14"}}, "wrong verdict" if self_test and node == B else "")

    monkeypatch.setattr(joining_nodes, "POLL_INTERVAL_S", 0)
    monkeypatch.setattr(joining_nodes, "list_nodes", lambda: (A, B, C))
    monkeypatch.setattr(joining_nodes, "survey_node", survey)

    async def play():
        pool = pooling.VerifierPool([A], "gcc", {})
        async with joining_nodes.admit_joining_nodes(Cluster("", "", None, (A,)), pool, ["c"], most):
            while pool.slots == pooling.PIPELINE_DEPTH:
                await asyncio.sleep(0.01)
        return pool.size, pool.fingerprints

    assert asyncio.run(play()) == (size, {"c": {"gcc": "14"}})


def test_a_node_on_which_a_wrong_program_passes_fails_its_test(monkeypatch):
    self_test.require_known_verdicts(["c", "python", "cobol"])
    monkeypatch.setitem(self_test.TEST_PROGRAMS, "python", "print(2 * int(input()))")
    with pytest.raises(MissingTool, match="in python came out as passed, passed"):
        self_test.require_known_verdicts(["python"])


def test_slots_that_are_added_in_the_middle_of_a_stage_are_filled(monkeypatch):
    monkeypatch.setattr(judging, "COUNT_SLOTS_EVERY_S", 0.01)
    counts, all_three = iter([1, 2]), asyncio.Barrier(3)
    asyncio.run(asyncio.wait_for(judging.fill_slots(lambda: next(counts, 3), all_three.wait), 60))
