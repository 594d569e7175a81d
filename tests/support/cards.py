"""Common GPUs, and what a run on one would be planned as."""

from __future__ import annotations

from haloforge.actors.cluster import Node
from haloforge.actors.cpu_plan import plan_cpus
from haloforge.actors.group import build_engine_settings, sync_restarts_engine
from haloforge.actors.planning import ClusterPlan
from haloforge.config import RaftConfig
from haloforge.engine.launch import build_common_arguments
from haloforge.hardware.devices import GIB, RESERVE_BYTES, Gpu
from haloforge.hardware.formats import Device, apply_device_formats
from haloforge.hardware.sizing import Sizing, apply_gpu_plan
from haloforge.model.checkpoint import StartPoint
from haloforge.model.known import read_families
from haloforge.run.loop.update_planning import decide_update_size

PROMPT, SAMPLE = 512, 512 + 1024
CARDS = {
    **{f"{gib} GB": Gpu("card", "nvidia", gib * GIB, gib * GIB - GIB // 2) for gib in (8, 12, 16, 24, 48, 80, 96)},
    "Strix Halo, 0.5 carved out": Gpu("halo", "amd", 104 * GIB, 104 * GIB, unified=True),
    "Strix Halo, 32 carved out": Gpu("halo", "amd", 48 * GIB, min(48 * GIB, 92 * GIB - RESERVE_BYTES), unified=True),
    "Strix Halo, 96 carved out": Gpu("halo", "amd", 96 * GIB, 96 * GIB),
}


def list_family(name):
    return [model for model in read_families()[name].models.values() if not model.refused]


def describe_device(gpu):
    return Device(gpu=True, bf16=True, is_strix_halo=gpu.vendor == "amd")


def plan_run(model, gpu, count=1, **settings):
    """vLLM's arguments, the run's decided config and its plan, as a run gets them; None if it does not fit."""
    config = RaftConfig.model_validate({"lora": {"target_modules": model.targets}, **settings})
    config = apply_device_formats(config, describe_device(gpu), describe_device(gpu))
    with model.folder() as folder:
        sizing = Sizing(config, folder, PROMPT, [gpu] * count)
        if not sizing.fits():
            return None
        gpus, node, start = sizing.plan(), Node("", "", "", 16, 16, 1), StartPoint(folder)
        cpus = plan_cpus([16], [True], 0, 16, None, None, on_gpu=True)
        plan = ClusterPlan(apply_gpu_plan(config, gpus), node, node, (), cpus, gpus, SAMPLE + 1, 0, {}, {})
        config = decide_update_size(plan.config, 512, sync_restarts_engine(start, plan), None, gpu_engines=1)
        return build_common_arguments(build_engine_settings(start, plan)), config, plan
