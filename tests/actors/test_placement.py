"""CPU arithmetic, by enumeration."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import itertools
import json
import os
import types
from pathlib import Path
from unittest.mock import MagicMock

import pytest

from haloforge.actors import cluster, group, planning
from haloforge.actors.cluster import Cluster, Node
from haloforge.actors.cpu_plan import plan_cpus, spread_verifiers
from haloforge.actors.survey import SurveyedNode
from haloforge.config import ClusterBlock, RaftConfig
from haloforge.core.errors import BadInput
from haloforge.hardware.devices import GIB, Gpu
from haloforge.hardware.formats import Device
from haloforge.jobs.ray_session import start_job
from haloforge.jobs.restarts import RunWatch


def test_engine_and_verifiers_share_every_core_of_a_machine_without_a_gpu():
    plan = plan_cpus([2], [True], 0, 2, None, None)
    assert (plan.generator_threads, plan.verifier_nodes, plan.trainer_threads, plan.share) == (2, (0, 0), 2, 0.5)


@pytest.mark.parametrize(
    ("free", "verifiers", "found"),
    [([16], None, (3, 13)), ([4], None, (3, 1)), ([3], None, (2, 1)), ([2], None, (1, 1)), ([8], 7, (1, 7))],
)
def test_an_engine_on_a_gpu_keeps_three_cores_to_itself_where_there_are_enough(free, verifiers, found):
    plan = plan_cpus(free, [True], 0, free[0], None, verifiers, on_gpu=True)
    assert (plan.generator_threads, len(plan.verifier_nodes), plan.share) == (*found, 1)


def test_every_node_verifies_with_every_core():
    plan = plan_cpus([4, 6], [True, True], 0, 4, None, None)
    assert (plan.generator_threads, plan.verifier_nodes.count(0), plan.verifier_nodes.count(1)) == (4, 4, 6)
    typed = plan_cpus([4, 6], [True, True], 0, 4, 2, None)
    assert (typed.generator_threads, typed.verifier_nodes.count(0), typed.verifier_nodes.count(1)) == (2, 4, 6)


def test_a_node_without_the_tools_gets_no_verifier():
    plan = plan_cpus([4, 6], [True, False], 0, 4, None, None)
    assert (plan.generator_threads, plan.verifier_nodes) == (4, (0,) * 4)
    elsewhere = plan_cpus([4, 6], [False, True], 0, 4, None, None)
    assert (elsewhere.generator_threads, elsewhere.verifier_nodes) == (4, (1,) * 6)
    with pytest.raises(BadInput, match=r"verifiers can run on 0 of 2 nodes"):
        plan_cpus([4, 6], [False, False], 0, 4, None, None)


@pytest.mark.parametrize("on_gpu", [False, True])
def test_a_single_cpu_is_shared_by_the_generator_and_one_verifier(on_gpu):
    plan = plan_cpus([1], [True], 0, 1, None, None, on_gpu=on_gpu)
    assert (plan.generator_threads, len(plan.verifier_nodes), plan.trainer_threads, plan.share) == (1, 1, 1, 0.5)


@pytest.mark.parametrize("free", [[0], [0, 4]])
def test_too_few_cpus_are_refused_with_the_remedy(free):
    with pytest.raises(BadInput, match=r"needs a CPU.*--num-cpus"):
        plan_cpus(free, [True] * len(free), 0, 2, None, None)


def test_no_nodes_sum_exceeds_what_is_free_there_and_what_is_typed_is_obeyed(monkeypatch):
    monkeypatch.setattr(os, "environ", {})  # each of the thousands of refusals searches it for secrets
    options = itertools.product((False, True), (None, 1, 3, 7), (None, 1, 3, 7))
    for on_gpu, threads, verifiers in options:
        for free in itertools.product(range(6), repeat=2):
            for able, generator in itertools.product(itertools.product((True, False), repeat=2), range(2)):
                try:
                    plan = plan_cpus(free, able, generator, 9, threads, verifiers, on_gpu=on_gpu)
                except BadInput:
                    least = (threads or 1, verifiers or 1)
                    room = sum(n for n, can in zip(free, able, strict=True) if can)
                    room -= min(least[0], free[generator]) if able[generator] and on_gpu and sum(free) > 1 else 0
                    too_small = free[generator] < 1
                    assert too_small or least[0] > free[generator] or least[1] > room, (free, able, generator, threads)
                    continue
                counts = [plan.verifier_nodes.count(n) for n in range(2)]
                used = [*map(float, counts)]
                used[generator] = (counts[generator] + plan.generator_threads) * plan.share
                assert all(u <= f for u, f in zip(used, free, strict=True)), "Ray could not place them"
                assert all(able[n] for n in plan.verifier_nodes)
                assert plan.generator_threads >= 1
                assert len(plan.verifier_nodes) >= 1
                assert threads in (None, plan.generator_threads)
                assert verifiers in (None, len(plan.verifier_nodes))
                if verifiers is None and not on_gpu:
                    assert all(n == f for n, f, can in zip(counts, free, able, strict=True) if can), "a core lies idle"


NODES = (Node("a", "10.0.0.1", "head.local", 4, 4), Node("b", "10.0.0.2", "box2", 8, 8))


@pytest.mark.parametrize(("asked", "found"), [(None, 0), ("10.0.0.2", 1), ("box2", 1), ("head", 0), ("head.local", 0)])
def test_a_node_is_named_by_address_or_host_name(asked, found):
    known = Cluster("n", "10.0.0.1:6379", None, NODES)
    assert known.node(asked, "placement.generator_node", known.here) is NODES[found]


def test_an_unknown_node_is_refused_with_those_there_are():
    with pytest.raises(BadInput, match=r"placement.trainer_node is 'box3'.*10\.0\.0\.1 \(head.local\), 10\.0\.0\.2"):
        Cluster("n", "10.0.0.1:6379", None, NODES).node("box3", "placement.trainer_node", NODES[0])


def test_verifiers_go_where_most_cpus_are_left():
    assert spread_verifiers(5, [1, 4]) == [1, 1, 1, 0, 1]
    for free in itertools.product(range(5), repeat=3):
        for count in range(sum(free) + 1):
            places = spread_verifiers(count, free)
            assert all(places.count(n) <= free[n] for n in range(3)), "never more on a node than it has free"


CARD = Gpu("card", "nvidia", 24 * GIB, 23 * GIB)


@pytest.fixture
def planned(monkeypatch, tmp_path):
    """Plans a run on a machine with a GPU and 8 CPUs; what the machine would say of itself is given."""
    config = {"hidden_size": 1536, "intermediate_size": 8960, "num_hidden_layers": 28, "num_attention_heads": 12}
    config |= {"num_key_value_heads": 2, "vocab_size": 151936, "tie_word_embeddings": True}
    (tmp_path / "config.json").write_text(json.dumps(config))
    monkeypatch.setattr(planning, "get_node_gpus", lambda node: (CARD,) * node.gpus)
    monkeypatch.setattr(planning, "detect_node_device", lambda cluster, node, use_gpu: Device(use_gpu, use_gpu))

    def plan(build, mode="auto", gpus=1, joins_late=False, **blocks):
        node = Node("a", "10.0.0.1", "box", 8, 8, gpus)
        says = {"host": "box", "cpus": 8, "tools": {}, "versions": {}, "absent": [], "ram": 64 * GIB}
        says["builds"] = {"torch": build, "vllm": build}

        async def survey(*_):
            return [SurveyedNode(node, says, "")]

        monkeypatch.setattr(planning, "survey_cluster", survey)
        settings = RaftConfig.model_validate({"placement": mode, "lora": {"target_modules": ["q_proj"]}, **blocks})
        monkeypatch.setattr(cluster, "list_nodes", lambda: (node,))
        known = Cluster("n", "", None, NODES if joins_late else (node,), can_grow=joins_late)
        return asyncio.run(planning.plan_cluster(known, settings, str(tmp_path), [], 500))

    return plan


def test_gpus_that_others_have_do_not_count_and_a_node_without_another_is_refused(monkeypatch):
    full, free = Gpu("full", "nvidia", 24 * GIB, GIB), CARD
    monkeypatch.setattr(cluster, "ray", types.SimpleNamespace(get=lambda _, timeout: (full, free), remote=MagicMock()))
    node = Node("ab" * 28, "10.0.0.1", "box", 8, 8, gpus=1, taken_gpus=1)
    assert cluster.get_node_gpus(node) == (free,)
    with pytest.raises(BadInput, match=r"every GPU of node 10\.0\.0\.1 is taken by other work.*placement: cpu"):
        cluster.get_node_gpus(dataclasses.replace(node, gpus=0, taken_gpus=2))


def test_a_run_on_a_gpu_gets_its_memory_its_cores_and_a_length_that_is_needed(planned):
    plan = planned("gpu")
    assert (plan.gpus.mode, plan.cpus.generator_threads, len(plan.cpus.verifier_nodes)) == ("shared", 3, 5)
    assert (plan.max_model_len, plan.config.in_flight) == (500 + 1024 + 1, 256)
    assert "CUDA_VISIBLE_DEVICES" not in group.build_actor_environment(plan, plan.gpus)


def test_of_four_gpus_three_get_an_engine(planned):
    plan = planned("gpu", gpus=4)
    assert [share.engine_gpus for _, share in plan.engines] == [1, 1, 1]
    assert plan.cpus.generator_threads + sum(plan.cpus.extra_threads) + len(plan.cpus.verifier_nodes) == 8


def test_the_build_for_processors_runs_on_them_and_says_so_once(planned, caplog):
    plan = planned("cpu")
    assert (plan.gpus.mode, plan.config.generation.dtype, plan.cpus.generator_threads) == ("cpu", "float32", 8)
    assert caplog.text.count("docs/getting-started/install.md") == 1
    assert group.build_actor_environment(plan, plan.gpus)["CUDA_VISIBLE_DEVICES"] == "-1"
    with pytest.raises(BadInput, match="placement shared needs a GPU"):
        planned("cpu", "shared")


def test_the_build_for_gpus_is_refused_without_one(planned):
    with pytest.raises(BadInput, match=r"placement is cpu, but the vLLM of 10\.0\.0\.1"):
        planned("gpu", "cpu")
    with pytest.raises(BadInput, match="has no GPU that Ray counts"):
        planned("gpu", gpus=0)
    assert planned("cpu", "restart", gpus=0).gpus.sleep_mode == "restart"


def test_a_placement_on_a_gpu_waits_for_its_worker_but_not_for_ever(planned, caplog, monkeypatch):
    assert planned("gpu", "shared", joins_late=True).gpus.mode == "shared"
    assert caplog.text.count("waiting for a worker") == 1
    monkeypatch.setattr(cluster, "GPU_TIMEOUT_S", 0.5)
    with pytest.raises(BadInput, match="placement split asks for 2 GPUs"):
        planned("gpu", "split", joins_late=True)


def test_a_run_that_asks_for_a_gpu_is_never_planned_on_cpus(planned):
    with pytest.raises(BadInput, match=r"cluster\.gpus is 1, but the run would use the CPUs"):
        planned("cpu", cluster={"gpus": 1})


def test_a_job_on_its_own_ray_fails_at_once_without_the_gpu_that_it_asks_for(monkeypatch):
    monkeypatch.setattr(cluster, "connect", lambda *_: contextlib.nullcontext(Cluster("n", "", None, NODES)))
    with pytest.raises(BadInput, match=r"cluster\.gpus asks for 1 GPU, but Ray counts 0 free"):
        asyncio.run(start_job("n", ClusterBlock(gpus=1), True, RunWatch(Path("no run"))).__aenter__())
