"""A mined project on three network hosts: it travels once to the one with its environment, and not to the other."""

from __future__ import annotations

import json

import pytest

from tests.support.hosts import BASE_PYTHON, HALOFORGE_HOME, HOME, PYTHON, hosts, why_not
from tests.support.projects import CALC, TEST
from tests.support.small_project import write_files
from tests.two_hosts import Cluster

pytestmark = [pytest.mark.long, pytest.mark.skipif(bool(why_not()), reason=f"no network hosts here: {why_not()}")]

VERIFY = """
import asyncio, json, logging
from haloforge.actors.cluster import connect
from haloforge.actors.pool import VerifierPool
from haloforge.core.records import Answer
from haloforge.judge.tasks.prompts import read_prompts

async def verify(nodes):
    pool = VerifierPool(nodes, "auto", {})
    await pool.start()
    answers = [Answer(task.reference, task) for task in read_prompts("tasks.jsonl")] * 40
    results = await asyncio.gather(*map(pool.judge_answer, answers))
    return sorted({one.status for one in results}), sorted({one.metadata["node"] for one in results})

logging.basicConfig(level=logging.INFO)
with connect("projects") as cluster:
    print("RESULT", json.dumps(asyncio.run(verify(cluster.nodes[1:]))))
"""


def test_a_project_travels_once_to_the_hosts_that_have_its_environment():
    with hosts(3) as (head, second, third):
        head.run(PYTHON, "-m", "pip", "install", "--quiet", ".")
        write_files(head.path(HOME / "calc"), CALC | {"test_prices.py": TEST})
        for host in (head, second):
            host.run(BASE_PYTHON, "-m", "venv", "--without-pip", HOME / "calc/.venv")
        head.run(PYTHON, "-m", "haloforge", "data", "mine", "calc", "--output", "tasks.jsonl", cwd=HOME)
        cluster = Cluster(head, second)
        cluster.start_head()
        for host in (second, third):
            Cluster(head, host).join(cluster.token)

        address = {"RAY_ADDRESS": f"{head.ip}:6379"}
        first, again = (head.run(PYTHON, "-c", VERIFY, cwd=HOME, env=address) for _ in range(2))
        for said in (first, again):
            assert json.loads(said.partition("RESULT")[2].partition("\n")[0]) == [["passed"], [second.ip]]
            assert f"{third.ip} (box3) gets no task that needs the files of " in said
            assert f": it has not got {HOME}/calc/.venv" in said
        assert [said.count("sending the project calc") for said in (first, again)] == [1, 0]
        stored = [len(list(host.path(HALOFORGE_HOME).glob("cache/projects/*.zip"))) for host in (second, third)]
        assert stored == [1, 0]
