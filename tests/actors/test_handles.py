"""What the driver hears from its trainer and its generator. Threads and plain calls stand in for Ray."""

from __future__ import annotations

import asyncio
import inspect
import os
import tempfile
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from haloforge.actors import generator, sft, trainer
from haloforge.actors.cluster import Cluster, Node, pin_to_node
from haloforge.core import leash
from haloforge.core.errors import ProcessLost, RunStopped
from haloforge.engine.settings import EngineSettings
from haloforge.trainer.plan import CyclePart, UpdatePlan
from haloforge.trainer.settings import TrainerSettings
from haloforge.trainer.sft import SftJob
from tests.support.tiny_models import build_model
from tests.support.training import examples, settings

NODE = Node("ab" * 28, "10.0.0.1", "box", 2, 2)


class Handle:
    """Calls an actor's methods as Ray's handle does."""

    def __init__(self, actor):
        self.actor = actor

    def __getattr__(self, name):
        method = getattr(self.actor, name)

        async def stream(*arguments):
            for item in method(*arguments):
                yield asyncio.sleep(0, item)

        def options(num_returns=1, **_):
            if inspect.iscoroutinefunction(method):
                return SimpleNamespace(remote=method)
            return SimpleNamespace(
                remote=stream if num_returns == "streaming" else lambda *given: asyncio.to_thread(method, *given)
            )

        return SimpleNamespace(options=options)


@pytest.fixture(autouse=True)
def _without_ray(monkeypatch, tmp_path):
    def remote(actor_class=None, **_):
        create = SimpleNamespace(remote=lambda *given: Handle(actor_class(*given)))
        return SimpleNamespace(options=lambda **_: create) if actor_class else remote

    monkeypatch.setattr("ray.remote", remote)
    monkeypatch.setattr("os.register_at_fork", lambda **_: None)
    monkeypatch.setattr("ray.kill", lambda actor: None)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))  # an actor changes it for its process
    monkeypatch.setattr(leash, "kill_at_exit", lambda *_, **__: None)


def test_an_sfts_rows_checkpoints_and_signs_of_life_reach_the_driver_in_order(tmp_path, monkeypatch):
    import torch

    def run_sft(job, folder, on_log, on_checkpoint, **_):
        for step in range(1, 5):
            torch.nn.Identity()(step)
            on_log({"step": step})
            (checkpoint := Path(folder, f"checkpoint-{step}")).mkdir()
            on_checkpoint(checkpoint)
            assert sum(isinstance(one, str) for one in heard) >= step - 1, "it pauses while two checkpoints wait"
        return SimpleNamespace(model_dir=tempfile.mkdtemp())

    monkeypatch.setattr(trainer, "run_sft", run_sft)
    monkeypatch.setattr(trainer, "LOG_INTERVAL_S", 0.01)
    monkeypatch.setattr(trainer, "describe_process", dict)
    monkeypatch.setattr(trainer, "check_code", lambda *_: None)
    monkeypatch.setattr(trainer.TrainerActor, "import_libraries", lambda _: [])
    heard, work = [], []
    asyncio.run(
        sft.train_in_actor(
            Cluster("n", "", None, (NODE,)),
            sft.TrainingPlacement(NODE),
            SftJob(TrainerSettings("model"), [], UpdatePlan(learning_rate=1e-3)),
            tmp_path / "out/final_model",
            lambda row: heard.append(row["step"]),
            on_checkpoint=lambda folder: heard.append(folder.name),
            on_work=work.append,
        )
    )
    assert len(heard) == 8
    assert all(heard.index(step) < heard.index(f"checkpoint-{step}") for step in range(1, 5))
    assert work[0] < work[-1] == 4


def test_what_a_later_start_of_the_engine_had_to_change_is_logged_once(monkeypatch, caplog):
    async def wake(engine):
        engine._warn("it now runs without graphs")

    async def play():
        handle = generator.RayGenerator(EngineSettings("model", sleep_mode="restart"), {}, {})
        await handle.wake()
        await handle.close()

    monkeypatch.setattr(generator.VllmEngine, "wake", wake)
    asyncio.run(play())
    assert caplog.messages == ["it now runs without graphs"]


@pytest.mark.parametrize(("version", "warnings"), [("0.32.0+rocm723", 0), ("0.23.0+rocm714", 1)])
def test_a_run_is_warned_of_another_vllm_even_if_that_does_not_start(monkeypatch, caplog, version, warnings):
    async def fail(engine):
        raise RuntimeError("no start")

    async def play():
        handle = generator.RayGenerator(EngineSettings("model"), {}, {})
        with pytest.raises(RuntimeError, match="no start"):
            await handle.start()
        await handle.close()

    monkeypatch.setattr(generator, "describe_process", lambda: {"versions": {"vllm": version}})
    monkeypatch.setattr(generator, "check_code", lambda *_: None)
    monkeypatch.setattr(generator.VllmEngine, "start", fail)
    asyncio.run(play())
    assert caplog.text.count(f"vLLM {version} is not 0.32.0") == warnings


def test_an_update_waits_for_the_disk_only_for_the_copy_in_the_run_folder(tmp_path, monkeypatch):
    async def play():
        handle = trainer.RayTrainer(trainer_settings, UpdatePlan(learning_rate=1e-3, min_steps=0), {}, {})
        await handle._ranks.call("start", "load model")
        await handle.update(examples(2), 1e-3, 0, 1, run / "update", lambda row: None, CyclePart(1, 2))

    trainer_settings = settings(build_model(tmp_path / "model"))
    run = tmp_path / "run"
    synced = []
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.append(Path(f"/proc/self/fd/{descriptor}").resolve()))
    asyncio.run(play())

    assert {"adapter_model.safetensors", "optimizer.pt", "run"} <= {path.name for path in synced}
    assert [path for path in synced if not path.is_relative_to(run)] == []


def test_an_adapter_reaches_the_engine_without_the_optimizers_state(tmp_path, monkeypatch):
    async def load_adapter(engine, folder, cycle):
        arrived.update({file.name: file.read_text() for file in folder.iterdir()})

    async def play():
        handle = generator.RayGenerator(EngineSettings("model"), {}, {})
        await handle.load_adapter(adapter, 1)
        await handle.close()

    arrived = {}
    (adapter := tmp_path / "adapter").mkdir()
    for name in ("weights", "optimizer.pt"):
        (adapter / name).write_text("new")
    monkeypatch.setattr(generator.VllmEngine, "load_adapter", load_adapter)
    asyncio.run(play())
    assert arrived == {"weights": "new"}


def test_the_calls_of_a_joining_node_are_hidden_only_in_a_cluster_that_hides_its_own():
    clusters = (Cluster("n", "", None, (replace(NODE, shows_calls=shows),)) for shows in (False, True))
    assert [pin_to_node(one.adopt(NODE))["enable_task_events"] for one in clusters] == [False, True]


@pytest.mark.parametrize(("turn", "arguments"), [("sleep", (False,)), ("wake", ())])
def test_whatever_fails_while_the_trainer_moves_the_run_may_restart(monkeypatch, turn, arguments):
    def fail(*_):
        raise MemoryError("no room")

    actor = trainer.TrainerActor(TrainerSettings("model"))
    actor._trainer = None
    monkeypatch.setattr(trainer.offload, turn, fail)
    with pytest.raises(ProcessLost, match="no room"):
        getattr(actor, turn)(*arguments)


@pytest.mark.parametrize("call", ["start", "score", "update"])
def test_a_trainer_without_memory_names_the_setting_also_outside_a_step(monkeypatch, call):
    import torch

    def run_out(*_):
        raise torch.OutOfMemoryError("HIP out of memory. 4.00 GiB allowed; Of the allocated memory 3.67 GiB is …")

    monkeypatch.setattr(trainer, "ModelTrainer", run_out)
    actor = trainer.TrainerActor(TrainerSettings("model"))
    actor._trainer = SimpleNamespace(score=run_out, update=run_out)
    arguments = {"start": (), "score": (["sample"], "current"), "update": (["sample"], UpdatePlan(1e-3), 1)}
    with pytest.raises(RunStopped, match=r"raise placement\.trainer_memory_gib.*4\.00 GiB allowed;\)$"):
        getattr(actor, call)(*arguments[call])
