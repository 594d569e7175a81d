"""The model and the settings that `haloforge improve` uses where the user names none."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.data.mining.kinds import KIND_NAMES
from haloforge.hardware.packages import require_kernel_compiler
from haloforge.hardware.sizing import measure_hardware
from haloforge.model.checkpoint import find_model, resolve_start_point
from haloforge.model.known import list_models
from haloforge.model.project_form import decide_form
from haloforge.model.prompt_format import inherit_prompt_format
from haloforge.model.rendering import load_tokenizer
from haloforge.readiness.fit import recommend_models

GPU_MINING = (4000, 1024)
CPU_MINING = (1000, 400)
"""The maximum number of tasks to mine, and the token budget of each prompt."""
TASKS_PER_HOUR = 900
MIN_MINED_TASKS = 200
"""A near deadline lowers the number of tasks, so that mining takes a small part of the time."""
EDITOR_KINDS = ("function", "gap")
"""An editor asks for these by fill-in-the-middle. None asks for the repair of a marked statement."""


def choose_settings(overrides: Mapping[str, Any]) -> dict[str, Any]:
    """Return the user's settings, with a model for this machine. Raises BadInput if no model is named and none fits."""
    machine = measure_hardware()
    if machine.gpus:
        require_kernel_compiler()
    chosen: dict[str, Any] = {"generation.project_form": "auto"}  # folders without it are of an earlier release
    if overrides.get("method", "lora") not in ("lora", "qlora"):  # a cycle is then one update, and cannot stop early
        chosen["raft.prompts_per_cycle"] = 512 if machine.gpus else 64
    if not {"model", "model.name", "sft_checkpoint"} & set(overrides):
        fitting = recommend_models(list_models(), machine, "raft")
        if not fitting:
            raise BadInput("no known model fits this machine's free memory: close other programs, or name a --model")
        chosen["model.name"] = fitting[0].id
    start = overrides.get("sft_checkpoint") or overrides.get("model.name") or overrides.get("model")
    if isinstance(start, str) and resolve_start_point(find_model(start)).adapter_dir:
        chosen["raft.references"] = True  # the adapter has not seen these tasks
    return {**chosen, **overrides}


def turn_off_reasoning(config: RaftConfig) -> RaftConfig:
    """Set `enable_thinking: false` if the chat template knows it and the user has not set it.

    Reference answers have no reasoning, so the model is measured and exported as it is trained.
    """
    start = resolve_start_point(find_model(str(config.start_point)))
    config = inherit_prompt_format(config, start)
    tokenizer = load_tokenizer(start.base_dir, config.model.trust_remote_code, config.model.template)
    if "enable_thinking" not in str(tokenizer.chat_template):
        return config
    variables = {"enable_thinking": False, **config.model.chat_template_kwargs}
    return config.with_values({"model.chat_template_kwargs": variables})


def choose_kinds(config: RaftConfig) -> tuple[str, ...]:
    """Return the kinds of tasks to make: what an editor asks for, if the model can be asked as an editor asks."""
    start = resolve_start_point(find_model(str(config.start_point)))
    form = decide_form(config, start, has_project_tasks=True).generation.project_form
    return EDITOR_KINDS if form == "infill" else KIND_NAMES


def choose_mining_size(seconds: float) -> tuple[int, int]:
    """Return the number of tasks and the tokens of a prompt that suit this machine and the time."""
    max_tasks, tokens = GPU_MINING if measure_hardware().gpus else CPU_MINING
    limit = min(max_tasks, max(MIN_MINED_TASKS, round(TASKS_PER_HOUR * seconds / 3600, -2)))
    return int(limit), tokens
