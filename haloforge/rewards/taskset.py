"""A prompt file as a taskset of `verifiers.v1`, whose rewards are haloforge's verdicts.

    eval haloforge --env.taskset.prompts prompts.jsonl --env.agent.harness.id null

`verifiers` finds it under the id `haloforge` (haloforge/__init__.py). Importing this module needs that package.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Any

import verifiers.v1 as vf
from pydantic import Field

from haloforge.rewards.rows import make_messages, make_task_row, read_tasks
from haloforge.rewards.settings import RewardSettings


class CodeData(vf.TaskData):
    """A task of a prompt file."""

    row: str
    """The whole row, as JSON."""


class CodeTaskConfig(vf.TaskConfig):
    """How answers are judged; `haloforge.rewards.settings.RewardSettings` says what each field means."""

    verifier: str | None = None
    workers: int | None = None
    status_rewards: dict[str, float] | None = None
    """`rewards` of RewardSettings; that name is taken here."""
    cache: bool = True
    arguments: dict[str, Any] = Field(default_factory=dict)

    @property
    def settings(self) -> RewardSettings:
        return RewardSettings(self.verifier, self.workers, self.status_rewards, self.cache, self.arguments)


class CodeTask(vf.Task[CodeData, vf.State, CodeTaskConfig]):
    """A program that must pass its tests."""

    @vf.reward
    async def verdict(self, trace: vf.Trace) -> float:
        """Return the last reply's reward. Raises if it cannot be judged, which `verifiers` records as TaskError."""
        settings = self.config.settings
        (result,) = await settings.get_judge().judge_rows_async(
            [json.loads(self.data.row) | {"completion": trace.last_reply}]
        )
        trace.record_metric("solved", float(result.success))
        return settings.decided_reward_of(result)


class CodeTasksetConfig(vf.TasksetConfig):
    prompts: str | list[str] = ""
    """The prompt file, or several."""
    columns: dict[str, str] = Field(default_factory=dict)
    """Says in which column a field is, such as {"prompt": "input"}."""
    task: CodeTaskConfig = CodeTaskConfig()


class CodeTaskset(vf.Taskset[CodeTask, CodeTasksetConfig]):
    """The tasks of a prompt file."""

    def load(self) -> Iterable[CodeTask]:
        """Yield the tasks. Raises BadInput or MissingTool, before any model is asked, if they cannot be judged."""
        tasks = read_tasks(self.config.prompts, self.config.columns)
        rows = [make_task_row(task) for task in tasks]
        self.config.task.settings.get_judge().read_rows(rows)
        for task, row in zip(tasks, rows, strict=True):
            prompt = make_messages(task) if len(task.conversation) > 1 else task.text
            yield CodeTask(CodeData(id=task.id, prompt=prompt, row=json.dumps(row)), self.config.task)
