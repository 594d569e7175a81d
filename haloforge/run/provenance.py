"""Makes the record of what a run's or a benchmark's figures depend on (haloforge.judge.provenance)."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from haloforge.config import RaftConfig
from haloforge.core.records import Task
from haloforge.core.sealing import seal_secrets
from haloforge.evaluation.verifier_settings import build_verifier_arguments
from haloforge.judge.api.provenance import (
    Changes,
    Provenance,
    describe_judging,
    digest_tools_code,
    digest_users_code,
    digest_values,
    stamp_python_libraries,
)
from haloforge.judge.api.tasks import format_placeless_row, get_kind
from haloforge.judge.api.tools import ToolSettings, digest_servers


def describe_measurement(
    config: RaftConfig, tasks: Collection[Task], output: Path, model: Mapping[str, Any], prompt_form: Mapping[str, Any]
) -> Provenance:
    """Return the record of a model's answers to these tasks, and of their verdicts.

    Args:
        output: the run folder, or the result file.
    """
    ordered = sorted(tasks, key=lambda task: task.id)
    return replace(
        describe_judging(config.verifier.type, build_verifier_arguments(config), tasks, output),
        model=model,
        prompts=digest_values(*(digest_prompt(task, config) for task in ordered)),
        prompt_form=seal_secrets(prompt_form),
        tools=_describe_tools(config),
        tasks=digest_values(*map(_digest_task, ordered)),
    )


def find_changed_scoring(config: RaftConfig, stored: Provenance) -> Changes:
    """Return whether new answers would get another reward or judge than those of a stored measurement."""
    current = describe_judging(config.verifier.type, build_verifier_arguments(config), (), Path(config.output_dir))
    stored = replace(stored, reward=stored.reward or current.reward)
    return stored.find_changes(replace(stored, reward=current.reward, judge=current.judge))


def digest_prompt(task: Task, config: RaftConfig) -> str:
    """Hash all of a task that can reach the model, directly or through a tool."""
    shown: list[object] = [task.id, task.conversation, task.few_shot, task.tool_use.schemas]
    shown += [image.digest for image in task.images]
    kind = get_kind(task)
    shown += kind.list_shown(task)

    if config.episodes.environment:  # its `reset` gets the whole row
        shown.append(_digest_task(task))
    elif config.episodes.tools and (data_key := kind.identify_data(task)):
        shown.append(data_key)
    return digest_values(*shown)


def _digest_task(task: Task) -> str:
    return digest_values(sorted(format_placeless_row(task).items()), task.graded_as)


def _describe_tools(config: RaftConfig) -> dict[str, Any]:
    episodes = config.episodes
    if not episodes.has_tools:
        return {}

    named = ToolSettings(episodes.tools)
    built_in_names = named.built_in_names
    own_names = [name for name in (*named.own_names, episodes.environment) if name]
    tools = {
        **episodes.model_dump(include={"max_calls", "max_result_characters", "timeout_s"}),
        "built_in": built_in_names,
        "code": digest_users_code(own_names),
        "runner": digest_tools_code(),
    }
    if servers := digest_servers(named.file_names):  # their schemas count with the prompts
        tools["servers"] = servers
    if built_in_names:
        tools["limits"] = config.limits.model_dump(include={"cpu_s", "compile_cpu_s", "memory_mb"})
        tools["python_packages"] = stamp_python_libraries(config.verifier.python_packages, config.verifier.python)
    return tools
