"""The model and the settings that `haloforge improve` uses where the user names none."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from haloforge.config import RaftConfig, SftConfig
from haloforge.config.blocks import ADAPTER_METHODS
from haloforge.core.errors import BadInput
from haloforge.data.mining.kinds import KIND_NAMES
from haloforge.hardware.packages import require_kernel_compiler
from haloforge.hardware.sizing import measure_hardware
from haloforge.model.checkpoint import find_model, resolve_start_point
from haloforge.model.known import list_models
from haloforge.model.project_form import decide_form
from haloforge.model.rendering import load_tokenizer
from haloforge.readiness.fit import recommend_models

FINE_TUNING = {"batch_size": 2, "save_total_limit": 1, "save_steps": 50, "deadline_decay": True}
GPU_FINE_TUNING = {"gradient_accumulation_steps": 4, "learning_rate": 2e-4}
CPU_FINE_TUNING = {"gradient_accumulation_steps": 2, "learning_rate": 5e-4, "logging_steps": 2}
CODE_MODEL_RATE = 2e-4
"""A model that knows code has more to lose: at the CPU's rate, granite-4.0-350m lost 11 points of HumanEval."""
FINE_TUNING_TOKENS = 8192
MAX_REPEATED_ROWS = 400
"""On a CPU, fine-tuning on more rows than this gets one epoch instead of two, so that time is left for RAFT."""
SHARED_SETTINGS = {"method", "lora", "qlora", "sparse", "replay", "cluster", "seed"}
GPU_MINING, CPU_MINING = (4000, 1024), (1000, 400)
"""The maximum number of tasks to mine, and the token budget of each prompt."""
TASKS_PER_HOUR, MIN_MINED_TASKS = 900, 200
"""A near deadline lowers the number of tasks, so that mining takes a small part of the time."""
EDITOR_KINDS = ("function", "gap")
"""An editor asks for these by fill-in-the-middle. None asks for the repair of a marked statement."""


def choose_settings(overrides: Mapping[str, Any]) -> dict[str, Any]:
    """Return the user's settings, with a model for this machine. Raises BadInput if no model is named and none fits."""
    machine = measure_hardware()
    if machine.gpus:
        require_kernel_compiler()
    chosen: dict[str, Any] = {"generation.project_form": "auto"}  # folders without it are of an earlier release
    chosen["raft.references"] = False  # the stage before RAFT has trained on them
    if overrides.get("method", "lora") not in ("lora", "qlora"):  # a cycle is then one update, and cannot stop early
        chosen["raft.prompts_per_cycle"] = 512 if machine.gpus else 64
    if not {"model", "model.name", "sft_checkpoint"} & set(overrides):
        fitting = recommend_models(list_models(), machine, "raft")
        if not fitting:
            raise BadInput("no known model fits this machine's free memory: close other programs, or name a --model")
        chosen["model.name"] = fitting[0].id
    return {**chosen, **overrides}


def turn_off_reasoning(config: RaftConfig) -> RaftConfig:
    """Set `enable_thinking: false` if the chat template knows it and the user has not set it.

    Reference answers have no reasoning, so the model is measured and exported as it is trained.
    """
    base = resolve_start_point(find_model(str(config.start_point))).base_dir
    if "enable_thinking" not in str(load_tokenizer(base, config.model.trust_remote_code).chat_template):
        return config
    variables = {"enable_thinking": False, **config.model.chat_template_kwargs}
    return config.model_copy(update={"model": config.model.model_copy(update={"chat_template_kwargs": variables})})


def choose_fine_tuning(
    config: RaftConfig, answers: Path, rows: int, output: Path, knows_code: bool = False
) -> SftConfig:
    """Derive the SFT config from RAFT's. No rows are held out, because the validation tasks evaluate the result."""
    given = config.model_dump(mode="json", exclude_unset=True)
    shared = {name: value for name, value in given.items() if name in SHARED_SETTINGS}
    model = {**given.get("model", {}), "name": config.start_point, "attn_implementation": config.attention}
    model.pop("max_pixels", None)
    has_gpu = bool(measure_hardware().gpus)
    training: dict[str, Any] = {**FINE_TUNING, **(GPU_FINE_TUNING if has_gpu else CPU_FINE_TUNING)}
    training["epochs"] = 2 if has_gpu or rows <= MAX_REPEATED_ROWS else 1
    training |= {"ranks": config.training.ranks, "shard": config.training.shard}
    if config.method not in ADAPTER_METHODS:
        training["learning_rate"] = config.training.learning_rate
    elif knows_code:
        training["learning_rate"] = CODE_MODEL_RATE
    data = {"train_file": str(answers), "validation_split": 0, "max_seq_length": FINE_TUNING_TOKENS}
    place = {"mode": "cpu" if config.placement.mode == "cpu" else "auto", "trainer_node": config.placement.trainer_node}
    shared |= {"output_dir": str(output), "train_on_evaluation_data": config.train_on_evaluation_data}
    if config.method in ADAPTER_METHODS:
        shared["lora"] = {**shared.get("lora", {}), "dropout": config.lora.dropout}
    shared["hardware"] = {"env": config.hardware.env, "bf16": config.hardware.bf16}
    shared["generation"] = config.generation.model_dump(include={"system_prompt", "project_form"})
    return SftConfig.model_validate({**shared, "model": model, "training": training, "data": data, "placement": place})


def start_from(config: RaftConfig, checkpoint: Path) -> RaftConfig:
    model = config.model.model_copy(update={"name": None})
    return config.model_copy(update={"model": model, "sft_checkpoint": str(checkpoint)})


def fills_in_the_middle(config: RaftConfig) -> bool:
    start = resolve_start_point(find_model(str(config.start_point)))
    return decide_form(config, start, has_project_tasks=True).generation.project_form == "infill"


def choose_kinds(config: RaftConfig) -> tuple[str, ...]:
    """Return the kinds of tasks to make: what an editor asks for, if the model can be asked as an editor asks."""
    return EDITOR_KINDS if fills_in_the_middle(config) else KIND_NAMES


def choose_mining_size(seconds: float) -> tuple[int, int]:
    """Return the number of tasks and the tokens of a prompt that suit this machine and the time."""
    max_tasks, tokens = GPU_MINING if measure_hardware().gpus else CPU_MINING
    limit = min(max_tasks, max(MIN_MINED_TASKS, round(TASKS_PER_HOUR * seconds / 3600, -2)))
    return int(limit), tokens
