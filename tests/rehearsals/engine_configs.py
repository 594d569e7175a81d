"""Has vLLM configure an engine for each family's recommended model in each placement.

Takes `rocm`, or on the stand-in card `cuda`.
"""

from __future__ import annotations

import json
import sys
from dataclasses import replace
from pathlib import Path

from haloforge.hardware.devices import GIB
from haloforge.hardware.measuring import HardwareBudget
from haloforge.model.known import read_families
from haloforge.readiness.fit import recommend_models
from tests.rehearsals.rocm_platform import pose_as_strix_halo
from tests.support.cards import CARDS, describe_device, list_family, plan_run

LARGE = {"name": "large card", "total_bytes": 288 * GIB, "free_bytes": 287 * GIB, "unified": False}
STRIX_HALO = CARDS["Strix Halo, 0.5 carved out"]
MACHINES = {
    "cuda": (CARDS["24 GB"], CARDS["96 GB"], replace(CARDS["24 GB"], **LARGE)),
    "rocm": (STRIX_HALO, replace(STRIX_HALO, **LARGE)),
}
GPUS_BY_PLACEMENT = {"shared": 1, "sleep": 1, "restart": 1, "split": 2}


def write_config(model) -> str:
    """Write the registry's sizes as the model's own config.json has them, and return its folder."""
    config, folder = {**model.config, "dtype": "bfloat16"}, Path(model.name)
    outer = {key: config.pop(key) for key in ("model_type", "architectures")}
    if outer["model_type"] == "granitemoehybrid":
        config |= {"layer_types": ["attention"] * config["num_hidden_layers"], "num_local_experts": 0}
    if outer["architectures"][0].endswith("ForConditionalGeneration"):
        config = {"text_config": config, "dtype": "bfloat16"}
    folder.mkdir(exist_ok=True)
    (folder / "config.json").write_text(json.dumps(outer | config))
    return str(folder.resolve())


def configure(model, arguments) -> dict:
    from vllm import AsyncEngineArgs

    try:
        config = AsyncEngineArgs(**arguments | {"model": write_config(model)}).create_engine_config()
    except Exception as e:  # the test names every case that fails
        return {"error": repr(e)}
    backend = config.attention_config.backend
    return {
        "hidden size": config.model_config.get_hidden_size(),
        "requests": config.scheduler_config.max_num_seqs,
        "cache bytes": config.cache_config.kv_cache_memory_bytes,
        "adapters": config.lora_config.max_loras if config.lora_config else 0,
        "sleeps": config.model_config.enable_sleep_mode,
        "attention": backend and backend.name,
        "graphs": bool(config.compilation_config.cudagraph_capture_sizes),
        "runner V2": config.use_v2_model_runner,
    }


def list_cases(platform: str):
    """Yield each family in each placement, on the first machine whose recommended model of that family fits so."""
    for family in read_families():
        placements = dict(GPUS_BY_PLACEMENT)
        for gpu in MACHINES[platform]:
            machine = HardwareBudget([gpu], describe_device(gpu), 0)
            for model in recommend_models(list_family(family), machine, "raft", any_licence=True):
                for placement, count in list(placements.items()):
                    if planned := plan_run(model, gpu, count, placement=placement):
                        del placements[placement]
                        yield model, placement, planned[0], planned[2].gpus


def main(platform: str) -> None:
    if platform == "rocm":
        pose_as_strix_halo()
    from vllm.config import vllm as vllm_config
    from vllm.model_executor.models import registry

    vllm_config.HAS_TRITON = True
    registry._run_in_subprocess = lambda inspect: inspect()  # a new process would not pose as ROCm
    found = [
        {
            **{"family": model.family, "model": model.name, "placement": placement},
            "planned": {
                "hidden size": model.shape.hidden,
                "requests": arguments["max_num_seqs"],
                "cache bytes": plan.kv_cache_bytes,
            },
            "configured": configure(model, arguments),
        }
        for model, placement, arguments, plan in list_cases(platform)
    ]
    Path("found.json").write_text(json.dumps(found))


if __name__ == "__main__":
    main(sys.argv[1])
