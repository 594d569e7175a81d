"""The engine server: which engine serves which step, and when the server ends."""

from __future__ import annotations

import pickle
from contextlib import ExitStack
from dataclasses import replace
from types import SimpleNamespace

import pytest

from haloforge.actors import cluster, engine_server
from haloforge.actors.cluster import Node
from haloforge.actors.engine_server import EngineOrder, EngineServer
from haloforge.actors.group import allow_longer_sequences
from haloforge.config import RaftConfig
from haloforge.engine.settings import EngineSettings
from haloforge.hardware.budgets import GpuPlan
from tests.support.whole_runs import command, finish, nothing_left

NODE = Node("a", "10.0.0.1", "box", 4, 4, gpus=1)
SETTINGS = EngineSettings("base", max_model_len=500, lora_modules=("q", "v"), template=RaftConfig().model.template)
ORDER = EngineOrder(SETTINGS, NODE, 1.0, 0.0, {})


class FakeGenerator:
    name, is_healthy, is_killed = "generator-0", True, False

    async def status(self):
        return {"healthy": self.is_healthy}

    async def close(self):
        pass

    def kill(self):
        self.is_killed = True


@pytest.fixture
def made(monkeypatch):
    """The fake generators that keepers create."""
    made = []
    monkeypatch.setattr(EngineOrder, "create_generator", lambda _: made.append(FakeGenerator()) or made[-1])
    monkeypatch.setattr(engine_server.ray.util, "list_named_actors", list)
    return made


@pytest.mark.parametrize(
    ("changes", "is_kept"),
    [
        ({"max_model_len": 4000, "lora_modules": ("v", "q"), "max_num_seqs": 3}, True),
        ({"max_model_len": 4001}, False),
        ({"lora_modules": ("q", "k")}, False),
        ({"max_lora_rank": 64}, False),
        ({"model_dir": "other"}, False),
        ({"system_prompt": "In C."}, False),
        ({"template": RaftConfig(model={"chat_template_kwargs": {"a": 1}}).model.template}, False),
        ({"template": RaftConfig(model={"chat_template_date": "2020-01-01"}).model.template}, False),
    ],
)
def test_an_engine_is_replaced_only_if_it_would_answer_differently(made, changes, is_kept):
    held = EngineServer(ExitStack())
    assert not held.provide_engine(ORDER, replace(ORDER.settings, max_model_len=4000))
    order = pickle.loads(pickle.dumps(replace(ORDER, settings=replace(ORDER.settings, **changes))))
    assert held.provide_engine(order, order.settings) == is_kept
    assert [one.is_killed for one in made] == ([False] if is_kept else [True, False])


def test_an_engine_is_replaced_if_its_folder_has_other_weights_by_now(made):
    held = EngineServer(ExitStack())
    kept = [held.provide_engine(replace(ORDER, weights=weights), SETTINGS) for weights in "aab"]
    assert kept == [False, True, False]


def test_an_engine_that_died_between_two_steps_is_replaced(made):
    held = EngineServer(ExitStack())
    held.provide_engine(ORDER, ORDER.settings)
    made[0].is_healthy = False
    assert not held.provide_engine(ORDER, ORDER.settings)


def test_steps_see_the_gpu_of_the_kept_engine_as_free_and_a_trainer_gets_it(made, monkeypatch):
    held, readings = EngineServer(ExitStack()), (object(),)
    held._cluster = cluster.Cluster("n", "", None, (NODE,))
    monkeypatch.setattr(engine_server, "get_node_gpus", lambda _: readings)
    monkeypatch.setattr(cluster, "list_nodes", lambda: (replace(NODE, gpus=0, taken_gpus=1),))
    held.provide_engine(ORDER, ORDER.settings)
    held.release_engine(only_gpu=True)
    assert not made[0].is_killed
    held.provide_engine(replace(ORDER, gpus=1), ORDER.settings)
    assert cluster.get_node_gpus(held.describe_cluster(None, False).here) == readings
    held.release_engine(only_gpu=True)
    assert made[1].is_killed


@pytest.mark.parametrize(
    ("generation", "samples", "context", "length"),
    [({}, 0, 9000, 4096), ({}, 0, 1024, 1024), ({}, 4, 9000, 1000), ({"max_model_len": 500}, 0, 9000, 500)],
)
def test_a_kept_engine_takes_longer_prompts_as_far_as_its_cache_and_the_model_allow(
    generation, samples, context, length
):
    plan = SimpleNamespace(config=RaftConfig(generation=generation), gpus=GpuPlan("alone", samples=samples))
    assert allow_longer_sequences(ORDER.settings, plan, context).max_model_len == length


STEP = """
import asyncio, os, sys, time
from pathlib import Path
from pathlib import Path
from haloforge.config import ClusterBlock
from haloforge.jobs.ray_session import start_job
from haloforge.jobs.restarts import RunWatch

async def main():
    async with start_job("step", ClusterBlock(), True, RunWatch(Path("no run"))) as (cluster, _):
        print(cluster.here.id, file=open(sys.argv[1], "a"), flush=True)
        if sys.argv[2] == "dies":
            os.kill(os.getpid(), 9)
        if sys.argv[2] == "fails":
            raise ValueError

try:
    asyncio.run(main())
except ValueError:
    time.sleep(5)  # its Ray ends meanwhile
    sys.exit(3)
"""


COMMAND = f"""
import sys
from haloforge.processes.children import run_child
from haloforge.processes.engine_link import offer_engine_server

with offer_engine_server():
    print([run_child([sys.executable, "-c", {STEP!r}, "nodes", end]) for end in ("", "dies", "fails", "")])
"""


@pytest.mark.long
@pytest.mark.xdist_group("runs")
def test_steps_share_one_ray_until_one_dies_and_nothing_outlives_the_command(tmp_path):
    (tmp_path / "steps.py").write_text(COMMAND)
    assert "[0, -9, 3, 0]" in finish(command(tmp_path, module="steps"))
    first, second, third, fourth = (tmp_path / "nodes").read_text().split()
    assert first == second != third != fourth
    assert nothing_left(tmp_path)
