"""Environments for the `verifiers` package, which prime-rl and other trainers use.

Up to 0.3, `verifiers` has an `Environment` with a dataset and a `Rubric`. From 0.4 on it has only tasksets
(haloforge.rewards.taskset). `load_environment` returns the older kind if the installed version supports it.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from haloforge.core.errors import MissingTool
from haloforge.core.records import UNDECIDED
from haloforge.rewards.rows import Sources, list_names, make_messages, make_task_row, read_tasks
from haloforge.rewards.settings import RewardSettings, explain_unjudged


def load_environment(
    prompts: Sources,
    *,
    columns: Mapping[str, str] | None = None,
    verifier: str | None = None,
    workers: int | None = None,
    rewards: Mapping[str, float] | None = None,
    cache: bool = True,
    **arguments: Any,
) -> Any:
    """Return the tasks of a prompt file as an environment with one turn, in which haloforge judges the answer.

    Args: as for `load_rows` and `make_code_reward`.

    Raises:
        BadInput, MissingTool: answers to a task could not be verified here; found out before any model is asked.
    """
    settings = RewardSettings(verifier, workers, rewards, cache, arguments)
    settings.get_judge()

    try:
        import verifiers
    except ImportError as e:
        raise MissingTool("load_environment needs the package verifiers: pip install verifiers") from e
    if not hasattr(verifiers, "SingleTurnEnv"):
        return _with_taskset(list_names(prompts), dict(columns or {}), settings)

    tasks = read_tasks(prompts, columns)
    rows = [make_task_row(task) for task in tasks]
    settings.get_judge().read_rows(rows)

    async def verdict(completion: Any, info: Mapping[str, Any], state: dict[str, Any]) -> float:
        """Return the reward. An answer that could not be judged is an InfraError of the rollout, which is retried."""
        (result,) = await settings.get_judge().judge_rows_async([json.loads(info["task"]) | {"completion": completion}])
        if result.status in UNDECIDED:
            state["error"] = verifiers.InfraError(explain_unjudged(result))
        return settings.reward_of(result) or 0.0

    from datasets import Dataset

    dataset_rows = [
        {"prompt": make_messages(task), "info": {"task": json.dumps(row)}}
        for task, row in zip(tasks, rows, strict=True)
    ]
    return verifiers.SingleTurnEnv(dataset=Dataset.from_list(dataset_rows), rubric=verifiers.Rubric(funcs=[verdict]))


def _with_taskset(prompts: list[str], columns: dict[str, str], settings: RewardSettings) -> Any:
    import verifiers.v1 as vf

    task_config = dict(vars(settings))
    task_config["status_rewards"] = task_config.pop("rewards")
    taskset = {"id": "haloforge", "prompts": prompts, "columns": columns, "task": task_config}
    agent_config = {
        "harness": {"id": "null"},
        "runtime": {"type": "subprocess"},
    }  # the model only answers, and runs nothing
    return vf.load_environment(vf.resolve_env_config({"taskset": taskset, "agent": agent_config}))
