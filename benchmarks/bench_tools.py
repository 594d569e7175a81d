"""Does a slow tool hold up other episodes?  python -m benchmarks.bench_tools

The episodes and the tools' processes are haloforge's. The model is simulated: each of its turns takes TURN_S. Some
episodes have one call that sleeps, at different turns. For comparison, all episodes wait for each other after every
call, as in a trainer that generates a batch turn by turn.
"""

from __future__ import annotations

import asyncio
import json
import statistics
import time
from collections.abc import Sequence
from contextlib import closing

from benchmarks.machine import machine
from haloforge.core.records import Task, ToolCall, ToolUse, Turn
from haloforge.generators.episodes import Attempt, ModelTurn, play_episode
from haloforge.judge.tools.definitions import ToolSettings
from haloforge.judge.tools.runner import ToolRunner

EPISODES = 16
CALLS = 4
"""The first CALLS episodes are the slow ones."""
TURN_S = 0.1
SLOW_S = 2.0
TASK = Task("sleep", "Sleep.", tool_use=ToolUse((json.dumps({"function": {"name": "sleep"}}),)))


def sleep(seconds: float) -> str:
    time.sleep(seconds)
    return "awake"


class SimulatedPlayer:
    def __init__(self, slow_turn: int, barrier: asyncio.Barrier | None) -> None:
        self._sleeps_s = [SLOW_S if turn == slow_turn else 0.0 for turn in range(CALLS)]
        self._barrier = barrier

    def begin(self, observation: str) -> None:
        pass

    async def take_turn(self) -> ModelTurn:
        if self._barrier:
            await self._barrier.wait()
        await asyncio.sleep(TURN_S)
        if not self._sleeps_s:
            return ModelTurn(Turn("assistant", "done"), "stop")
        call = ToolCall("sleep", json.dumps({"seconds": self._sleeps_s.pop(0)}))
        return ModelTurn(Turn("assistant", "", (call,)), "stop", [Attempt(call)])

    def add_results(self, results: Sequence[Turn]) -> bool:
        return True


async def time_episodes(runner: ToolRunner, barrier: asyncio.Barrier | None) -> list[float]:
    """Return the seconds after which each episode has ended."""
    start = time.monotonic()

    async def play(number: int) -> float:
        played = await play_episode(SimulatedPlayer(number, barrier), runner, TASK, CALLS)
        assert (played.episode.calls, played.episode.failures) == (CALLS, {})
        return time.monotonic() - start

    return await asyncio.gather(*map(play, range(EPISODES)))


async def main() -> None:
    print(machine())
    print(f"{EPISODES} episodes of {CALLS} calls; {CALLS} of them have a call that sleeps for {SLOW_S:g} s")
    with closing(ToolRunner(ToolSettings(["benchmarks.bench_tools:sleep"]))) as runner:
        for _ in range(2):  # starts the processes
            await time_episodes(runner, None)
        for name, barrier in (("each at its own pace", None), ("turn by turn", asyncio.Barrier(EPISODES))):
            seconds = await time_episodes(runner, barrier)
            median_s = statistics.median(seconds)
            print(f"{name}: the median episode ends after {median_s:.1f} s, the last after {max(seconds):.1f} s")


if __name__ == "__main__":
    asyncio.run(main())
