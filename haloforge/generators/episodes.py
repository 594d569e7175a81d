"""An episode: the model calls tools and gets their results, until it answers without a call or meets a limit.

`play_episode` has the rules. The model's side is a `Player`: token_episodes.py has that of a generator that gives
tokens, and served_episodes.py that of a server. Nothing is stored before the end, so an interrupted episode starts
again. Where the calls themselves are the answer, an episode is the first message alone.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import aclosing, closing, contextmanager
from typing import Any, NamedTuple, Protocol

from haloforge.config import RaftConfig
from haloforge.core.cpus import count_cpus
from haloforge.core.errors import BadInput
from haloforge.core.records import ENVIRONMENT_LOST, TOO_MANY_CALLS, Episode, Task, ToolCall, Turn
from haloforge.judge.api.answers import looks_like_call, read_json_calls, split_thought, write_calls
from haloforge.judge.api.importers import parse_calls
from haloforge.judge.api.tasks import format_messages, get_kind
from haloforge.judge.api.tools import (
    MALFORMED,
    Session,
    ToolResult,
    ToolRunner,
    Tools,
    ToolSettings,
    add_servers,
    report_failure,
)

UNREAD_CALL = ToolCall("unknown", "{}")
"""Stands for a call of which not even the name can be read."""
MAX_PROBLEM_CHARACTERS = 200
"""A parser's message about a malformed call is cut here, because it may quote the whole call."""
MAX_REPEATS = 3
"""An episode that fails this often after a restart of its MCP server is taken to fail by itself."""
_THOUGHT = re.compile(r"<think>\n(.*?)\n</think>\n\n", re.S)


class Attempt(NamedTuple):
    """A call that the model has written."""

    call: ToolCall
    problem: str = ""
    """Why it cannot be run."""


class ModelTurn(NamedTuple):
    message: Turn
    finish_reason: str
    attempts: Sequence[Attempt] = ()


class Player(Protocol):
    """The model's side of one episode."""

    def begin(self, observation: str) -> None:
        """Take the text that the environment adds to the user's last message."""

    async def take_turn(self) -> ModelTurn: ...

    def add_results(self, results: Sequence[Turn]) -> bool:
        """Take the results of the last turn's calls. Return False if they leave no room for another turn."""


class Played(NamedTuple):
    episode: Episode
    answer: str
    """The text of the model's last message, which verifiers judge."""
    finish_reason: str
    is_spoiled: bool = False
    """See `ToolResult.is_spoiled`."""


def has_episodes(config: RaftConfig, tasks: Iterable[Task]) -> bool:
    """Whether a job must read the model's calls: to run them, or because they are the answer."""
    return config.episodes.has_tools or any(get_kind(task).answers_by_calls for task in tasks)


def is_episode(task: Task, tools: Tools | None) -> bool:
    return tools is not None or get_kind(task).answers_by_calls


async def play_unspoiled[P: Player](
    make_player: Callable[[], P], tools: Tools | None, task: Task, max_calls: int
) -> tuple[P, Played]:
    """Play an episode, and again with a new player if a fault of its tools has spoiled it."""
    for _ in range(1 + MAX_REPEATS):
        player = make_player()
        played = await play_episode(player, tools, task, max_calls)
        if not played.is_spoiled:
            break
    return player, played


async def play_episode(player: Player, tools: Tools | None, task: Task, max_calls: int) -> Played:
    if tools is None or get_kind(task).answers_by_calls:
        return await _play_first_turn(player)

    turns: list[Turn] = []
    results: list[ToolResult] = []

    async with aclosing(tools.open(task)) as session:
        report = await session.reset()
        observation = report.observation
        player.begin(observation)

        while True:
            message, finish_reason, attempts = await player.take_turn()
            turns.append(message)
            if finish_reason != "stop" or not attempts:
                break
            if len(results) + len(attempts) > max_calls:
                finish_reason = TOO_MANY_CALLS
                break

            new_results = await _run_calls(session, attempts, task)
            result_turns = [
                Turn("tool", result.text, tool_name=call.name, call_id=call.id)
                for (call, _), result in zip(attempts, new_results, strict=False)
            ]
            results += new_results
            turns += result_turns
            if new_results[-1].ends_episode:
                finish_reason = ENVIRONMENT_LOST
                break
            if not player.add_results(result_turns):
                finish_reason = "length"
                break

        if finish_reason != ENVIRONMENT_LOST:
            last_report = await session.get_reward()
            if last_report.is_lost:
                finish_reason = ENVIRONMENT_LOST
            else:
                report = last_report

    failures = Counter(result.failure for result in results if result.failure)
    messages = _format_as_trl(turns, results if get_kind(task).is_scored else ())
    failed = [position for position, result in enumerate(results) if result.failure]
    episode = Episode(messages, len(results), dict(failures), observation, report.reward, report.attributes, failed)
    return Played(episode, message.text, finish_reason, any(result.is_spoiled for result in results))


async def _play_first_turn(player: Player) -> Played:
    """Return the model's first message as the answer. A malformed call stands in it as one of no function."""
    message, finish_reason, attempts = await player.take_turn()
    malformed = sum(bool(attempt.problem) for attempt in attempts)
    episode = Episode(_format_as_trl([message], ()), len(attempts), {MALFORMED: malformed} if malformed else {})

    calls = write_calls([attempt.call for attempt in attempts])
    return Played(episode, f"{message.text}\n{calls}".strip(), finish_reason)


async def _run_calls(session: Session, attempts: Sequence[Attempt], task: Task) -> list[ToolResult]:
    """Run a turn's calls in their order, because a later one may depend on what an earlier one has changed."""
    names = _list_tool_names(task)
    results = []
    for call, problem in attempts:
        if not problem and call.name not in names:
            problem = f"there is no tool {call.name[:80]}; the tools are {', '.join(names)}"
        results.append(report_failure(MALFORMED, problem) if problem else await session.call(call))
        if results[-1].ends_episode:
            break
    return results


def read_attempt(written: Any) -> Attempt:
    """Read one of the `tool_calls` of a model's message."""
    try:
        (call,) = parse_calls([written], "the message")
    except BadInput as e:
        return Attempt(UNREAD_CALL, str(e))
    return Attempt(call)


def find_attempts_in_text(text: str, task: Task) -> list[Attempt]:
    """Return the calls of a message in which the parser has found none. Only one that is all JSON calls can be run."""
    names = _list_tool_names(task)
    _, reply = split_thought(text)
    attempts = [read_attempt(written) for written in read_json_calls(reply, names)]
    if not attempts and looks_like_call(reply, names):
        return [make_unread_attempt("write it in the form that the instructions show")]
    return attempts


def make_unread_attempt(reason: str) -> Attempt:
    return Attempt(UNREAD_CALL, f"the tool call cannot be read: {reason}"[:MAX_PROBLEM_CHARACTERS])


def _list_tool_names(task: Task) -> list[str]:
    return [json.loads(schema)["function"]["name"] for schema in task.tool_use.schemas]


def _format_as_trl(turns: Sequence[Turn], results: Sequence[ToolResult]) -> tuple[dict[str, Any], ...]:
    """Return the messages as TRL gives them to a reward function, which is with each thought in a field of its own.

    Args:
        results: a list among them is stored as a literal, which keeps its tuples through JSON.
    """
    messages = format_messages(turns)
    for message in messages:
        thought = _THOUGHT.match(message["content"]) if message["role"] == "assistant" else None
        if thought:
            message |= {"reasoning_content": thought[1], "content": message["content"][thought.end() :]}

    result_messages = [message for message in messages if message["role"] == "tool"]
    for message, result in zip(result_messages, results, strict=False):
        if result.list_literal is not None:
            message["list_literal"] = result.list_literal
    return tuple(messages)


def build_tool_settings(config: RaftConfig) -> ToolSettings:
    block = config.episodes
    limits = {
        "max_workers": count_cpus(),
        "cpu_s": config.limits.cpu_s,
        "compile_cpu_s": config.limits.compile_cpu_s,
        "memory_mb": config.limits.memory_mb,
        "python_packages": config.verifier.python_packages,
        "python": config.verifier.python,
        "allow_weak": config.allow_weak,
        **config.model_dump(include={"languages"}),
    }  # without verifier.mounts, which may hold tests
    return ToolSettings(
        tools=block.tools,
        environment=block.environment,
        timeout_s=block.timeout_s,
        max_result_characters=block.max_result_characters,
        processes=block.processes,
        limits=limits,
        allowed=block.allowed_tools,
    )


@contextmanager
def open_local_tools(config: RaftConfig) -> Iterator[Tools | None]:
    """Yield the config's tools, which run on this machine without Ray. None: it names no tools."""
    if not config.episodes.has_tools:
        yield None
        return

    settings = build_tool_settings(config)
    with closing(ToolRunner(settings)) as runner, add_servers(runner, settings) as tools:
        yield tools
