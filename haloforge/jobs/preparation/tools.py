"""Checks a job's tools and environment before any model is loaded, and shows their schemas to its tasks."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping, Sequence
from contextlib import aclosing, closing

from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput, RunStopped
from haloforge.core.escapes import quote_text
from haloforge.core.records import Episode, Task
from haloforge.evaluation.verifier_settings import build_verifier_arguments
from haloforge.generators.episodes import build_tool_settings, has_episodes
from haloforge.judge.api.tasks import get_kind
from haloforge.judge.api.tools import BuiltInTools, ToolRunner, UsersTools, environment_reward, require_runnable
from haloforge.judge.api.verifiers import choose_unread
from haloforge.model.rendering import shows_schemas
from haloforge.model.tool_calls import CallParser
from haloforge.model.tool_results import ResultEncoder

log = logging.getLogger("haloforge")


def use_environment_reward(config: RaftConfig) -> RaftConfig:
    """Make an environment's `get_reward` the reward, unless the config names a reward function to add it to.

    It decides how tasks are read, so call it first. Raises BadInput if the verifier passes or fails answers.
    """
    if not config.episodes.environment or not UsersTools(build_tool_settings(config)).has_reward:
        return config
    if config.verifier.type == "auto":
        log.info("the reward is the environment's get_reward")
        return config.with_values({"verifier.type": environment_reward.VERIFIER_NAME})

    if choose_unread(config.verifier.type, build_verifier_arguments(config)) != "all":
        raise BadInput(
            f"the environment has get_reward, which cannot be added to the verdicts of {config.verifier.type}: leave "
            "--verifier out, name a reward function as for TRL, or remove get_reward"
        )
    return config


def offer_tools(config: RaftConfig, tasks: Mapping[str, Task]) -> dict[str, Task]:
    """Return the tasks with the schemas of the job's tools, in place of any that their rows have.

    Raises BadInput or MissingTool if a tool cannot be described, or cannot serve a task.
    """
    if not config.episodes.has_tools:
        for task in tasks.values():
            if get_kind(task).answers_by_calls and task.reference and not task.tool_use.schemas:
                raise BadInput(
                    f'task {quote_text(task.id)} expects calls, but is shown no function; give its row "tools", or '
                    "name them with --tools"
                )
        return dict(tasks)

    settings = build_tool_settings(config)
    running_task = next((task for task in tasks.values() if not get_kind(task).answers_by_calls), None)
    if running_task:
        require_runnable(settings, running_task)

    users_tools = UsersTools(settings)
    with closing(BuiltInTools(settings.limits)) as built_in:
        for task in tasks.values():
            if task.images or get_kind(task).has_forms:
                raise BadInput(
                    f"task {quote_text(task.id)} has images or is part of a project, so it cannot be given tools"
                )
            for name in settings.built_in_names:
                built_in.check(name, task)
    offered = {id_: task.with_schemas(users_tools.list_schemas(task)) for id_, task in tasks.items()}
    return {id_: get_kind(task).fit_to_schemas(task) for id_, task in offered.items()}


def require_tool_format(config: RaftConfig, model_dir: str, tasks: Sequence[Task]) -> None:
    """Raise BadInput unless the model's chat template can carry an episode on these tasks."""
    if not has_episodes(config, tasks):
        return
    task = max(tasks, key=lambda task: bool(task.tool_use.schemas))
    parser = CallParser(model_dir, config.model)
    if not shows_schemas(parser.tokenizer, task.tool_use.schemas):
        raise BadInput(
            f"the chat template of {model_dir} drops the list of tools; use a model that was made for tools, or set "
            "model.chat_template"
        )
    ResultEncoder(model_dir, config.model)


def try_episode(config: RaftConfig, task: Task, answer: str) -> Episode | None:
    """Return an episode in which the model gives this answer at once. None: the job has no tools.

    Raises BadInput if the environment fails in it.
    """
    if not config.episodes.has_tools:
        return None

    async def play() -> Episode:
        with closing(ToolRunner(build_tool_settings(config))) as runner:
            async with aclosing(runner.open(task)) as session:
                await session.reset()
                report = await session.get_reward()
        if report.is_lost:
            raise BadInput(f"the environment's process died in an episode without calls, on task {quote_text(task.id)}")
        message = {"role": "assistant", "content": answer}
        return Episode((message,), reward=report.reward, environment=report.attributes)

    try:
        return asyncio.run(play())
    except RunStopped as e:
        raise BadInput(str(e)) from e
