"""The model and the settings that `haloforge improve` uses where the user names none."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.data.mining.kinds import KIND_NAMES
from haloforge.hardware.measuring import measure_hardware
from haloforge.hardware.packages import require_kernel_compiler
from haloforge.model.checkpoint import find_model, resolve_start_point
from haloforge.model.known import list_models
from haloforge.model.metadata import read_adapter_config
from haloforge.model.project_form import decide_form
from haloforge.model.prompt_format import inherit_prompt_format
from haloforge.model.rendering import load_tokenizer
from haloforge.readiness.fit import recommend_models

GPU_MINING = (4000, 1024)
CPU_MINING = (1000, 400)
"""The maximum number of tasks to mine, and the token budget of each prompt."""
TASKS_PER_HOUR = 900
MIN_MINED_TASKS = 200
"""With a near deadline, fewer tasks are mined, down to this minimum, so that mining takes a small part of the time."""
EDITOR_KINDS = ("function", "gap")
"""The task kinds that match an editor's fill-in-the-middle requests. No editor asks to repair a marked statement."""


def choose_settings(overrides: Mapping[str, Any]) -> dict[str, Any]:
    """Return the user's settings, with a model for this machine. Raises BadInput if no model is named and none fits."""
    machine = measure_hardware()
    if machine.gpus:
        require_kernel_compiler()
    default_settings: dict[str, Any] = {"replay.own_answers": True, "evaluation.forgetting": True}
    default_settings["raft.min_references"] = 1  # a teacher may have answered only a few tasks
    # Without an adapter, a cycle is a single update that cannot stop early, so keep cycles short.
    if overrides.get("method", "lora") not in ("lora", "qlora"):
        default_settings["raft.prompts_per_cycle"] = 512 if machine.gpus else 64

    if not {"model", "model.name", "sft_checkpoint"} & set(overrides):
        recommended = recommend_models(list_models(), machine, "raft")
        if not recommended:
            raise BadInput("no known model fits this machine's free memory: close other programs, or name a --model")
        default_settings["model.name"] = recommended[0].id

    start = overrides.get("sft_checkpoint") or overrides.get("model.name") or overrides.get("model")
    if isinstance(start, str) and read_adapter_config(find_model(start)):
        default_settings["raft.references"] = True  # the adapter has not seen these tasks
    return {**default_settings, **overrides}


def turn_off_reasoning(config: RaftConfig) -> RaftConfig:
    """Set `enable_thinking: false` if the chat template supports it and the user has not set it.

    Reference answers contain no reasoning, so this keeps evaluation and export consistent with training.
    """
    start = resolve_start_point(find_model(str(config.start_point)), other_base=config.model.base)
    config = inherit_prompt_format(config, start)
    tokenizer = load_tokenizer(start.base_dir, config.model.trust_remote_code, config.model.template)
    if "enable_thinking" not in str(tokenizer.chat_template):
        return config
    variables = {"enable_thinking": False, **config.model.chat_template_kwargs}
    return config.with_values({"model.chat_template_kwargs": variables})


def choose_kinds(config: RaftConfig) -> tuple[str, ...]:
    """Return the task kinds to mine: EDITOR_KINDS if the model is prompted by fill-in-the-middle, otherwise all."""
    start = resolve_start_point(find_model(str(config.start_point)), other_base=config.model.base)
    form = decide_form(config, start, has_project_tasks=True).generation.project_form
    return EDITOR_KINDS if form == "infill" else KIND_NAMES


def choose_mining_size(seconds: float) -> tuple[int, int]:
    """Return how many tasks to mine on this machine in a job of this duration, and the token budget of a prompt."""
    max_tasks, tokens = GPU_MINING if measure_hardware().gpus else CPU_MINING
    limit = min(max_tasks, max(MIN_MINED_TASKS, round(TASKS_PER_HOUR * seconds / 3600, -2)))
    return int(limit), tokens
