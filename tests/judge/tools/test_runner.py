"""A user's tools and environments, in their processes."""

from __future__ import annotations

import asyncio
import json
import os
import signal
from contextlib import aclosing, closing

import psutil
import pytest

from haloforge.core.errors import RunStopped
from haloforge.core.records import ToolCall
from haloforge.judge.importers.task_files import parse_prompt
from haloforge.judge.tools.definitions import ToolSettings
from haloforge.judge.tools.runner import ToolRunner

SOURCE = """
import asyncio, os, pathlib, time

def echo(text):
    return text

async def later(text):
    await asyncio.sleep(0)
    return text

def fail():
    raise KeyError("no such article")

def crash():
    os._exit(3)

def hang():
    time.sleep(1000)

def wait_for(file):
    while not os.path.exists(file):
        time.sleep(0.01)
    return "there"

def touch(file):
    pathlib.Path(file).touch()

def pid():
    return os.getpid()

HELD = []

def hold(megabytes, files):
    HELD.append([b"x" * megabytes * 2**20, [open(os.devnull) for _ in range(files)]])
    return os.getpid()

class Counter:
    def __init__(self):
        self.file = open(os.devnull)
        self.resets = 0

    def reset(self, start, **row):
        self.resets += 1
        self.value = int(start)
        return f" It is {start}."

    def add(self, step):
        self.value += step
        return self.value

    @property
    def seen(self):
        return {self.value}

    def get_reward(self):
        return self.value / 10

BY_NAME = {"counter": Counter}
"""


@pytest.fixture
def file(tmp_path):
    (tmp_path / "own_tools.py").write_text(SOURCE)
    return str(tmp_path / "own_tools.py")


def make_task(**row):
    return parse_prompt({"id": "a", "prompt": "Count.", **row}, keep_unread="all")


def make_call(name, **arguments):
    return ToolCall(name, json.dumps(arguments))


def play(settings, episodes):
    async def main():
        with closing(ToolRunner(settings)) as runner:
            return await episodes(runner)

    return asyncio.run(main())


@pytest.mark.long
def test_whatever_a_tool_does_becomes_a_text_and_the_next_call_works(file):
    calls = [
        (make_call("later", text=[1]), "[1]", ""),
        (make_call("fail"), "no such article", "error"),
        (make_call("echo", word="a"), "missing a required argument: 'text'", "malformed"),
        (make_call("crash"), "exit code 3", "error"),
        (make_call("echo", text="x" * 130), "x" * 100 + "\n[30 more characters]", ""),
        (make_call("echo", text="\ud83d"), "?", ""),
    ]

    async def episode(runner):
        return [await runner.open(make_task()).call(call) for call, _, _ in calls]

    results = play(ToolSettings([file], max_result_characters=100), episode)
    for result, (_, text, failure) in zip(results, calls, strict=True):
        assert (text in result.text, result.failure, result.ends_episode) == (True, failure, False), result


@pytest.mark.long
def test_a_tool_that_hangs_is_killed(file):
    async def episode(runner):
        session = runner.open(make_task())
        return [await session.call(make_call(name)) for name in ("pid", "hang", "pid")]

    first, hung, second = play(ToolSettings([file], timeout_s=1), episode)
    assert (hung.failure, hung.ends_episode) == ("timeout", False)
    for result in (first, second):
        with pytest.raises(ProcessLookupError):
            os.kill(int(result.text), 0)


def test_a_slow_tool_holds_up_no_other_episode(file, tmp_path):
    async def episodes(runner):
        calls = [make_call(name, file=str(tmp_path / "flag")) for name in ("wait_for", "touch")]
        return await asyncio.gather(*(runner.open(make_task()).call(call) for call in calls))

    waited, _ = play(ToolSettings([file]), episodes)
    assert waited.text == "there"


@pytest.mark.parametrize("name", ["Counter", "BY_NAME"])
def test_each_episode_has_an_environment_to_itself_that_no_other_has_used(file, name):
    async def episode(runner, start):
        async with aclosing(runner.open(make_task(start=start, environment="counter"))) as session:
            opening = await session.reset()
            results = [(await session.call(make_call("add", step=1))).text for _ in range(2)]
            return opening.observation, results, await session.get_reward()

    async def episodes(runner):
        return await asyncio.gather(*(episode(runner, start) for start in (10, 20, 30)))

    played = play(ToolSettings(environment=f"{file}:{name}", processes=2), episodes)
    for start, (observation, results, end) in zip((10, 20, 30), played, strict=True):
        assert (observation, results) == (f" It is {start}.", [str(start + 1), str(start + 2)])
        assert end.reward == (start + 2) / 10
        assert end.attributes.keys() == {"resets", "value", "seen"}
        assert end.attributes["seen"] == repr({start + 2})
        assert end.attributes["resets"] == "1"


def test_no_call_waits_for_a_slow_start_once_a_process_is_idle(file, tmp_path):
    async def episodes(runner):
        session = runner.open(make_task())
        first = await session.call(make_call("pid"))
        (tmp_path / "own_tools.py").write_text("import time; time.sleep(1000)")
        return first, await asyncio.gather(*(session.call(make_call("pid")) for _ in range(3)))

    first, later = play(ToolSettings([file]), lambda runner: asyncio.wait_for(episodes(runner), 60))
    assert later == [first] * 3


def test_a_process_that_cannot_start_stops_the_job(file, tmp_path):
    (tmp_path / "own_tools.py").write_text("import os; os._exit(3)")
    with pytest.raises(RunStopped, match="a process for the tools did not start"):
        play(ToolSettings([file]), lambda runner: runner.open(make_task()).call(make_call("pid")))


def test_a_timeout_ends_the_episode_of_its_environment_and_frees_its_place(file):
    async def episodes(runner):
        results = []
        for call in (make_call("hang"), make_call("add", step=1)):
            async with aclosing(runner.open(make_task(start=1))) as session:
                await session.reset()
                results.append(await session.call(call))
        return results

    hung, added = play(ToolSettings([file], f"{file}:Counter", timeout_s=1, processes=1), episodes)
    assert (hung.failure, hung.ends_episode, added.text) == ("timeout", True, "2")


def test_a_process_that_died_while_idle_fails_no_call(file):
    async def episodes(runner):
        first = await runner.open(make_task()).call(make_call("pid"))
        os.kill(int(first.text), signal.SIGKILL)
        return first, await runner.open(make_task()).call(make_call("pid"))

    first, second = play(ToolSettings([file], processes=1), episodes)
    assert second.failure == ""
    assert second.text != first.text


@pytest.mark.few(1)
@pytest.mark.parametrize(("name", "reward"), [("add", 0.7), ("pid", None)])
def test_an_environment_whose_process_dies_is_restored_if_its_calls_give_the_same_results_again(file, name, reward):
    async def episode(runner):
        async with aclosing(runner.open(make_task(start=5))) as session:
            await session.reset()
            await session.call(make_call("add", step=2) if name == "add" else make_call("pid"))
            (pid,) = [child.pid for child in psutil.Process().children() if "tools.worker" in str(child.cmdline())]
            os.kill(pid, signal.SIGKILL)
            return await session.get_reward()

    report = play(ToolSettings([file], f"{file}:Counter", processes=1), episode)
    assert (report.reward, report.is_lost) == (reward, reward is None)


@pytest.mark.few(1)
@pytest.mark.parametrize(
    ("amounts", "processes"),
    [([(70, 0)] * 7, 2), ([(0, 70)] * 7, 2), ([(400, 0)] + [(0, 0)] * 6, 1)],
    ids=["memory", "files", "loaded once"],
)
def test_a_process_that_keeps_growing_is_renewed_and_a_large_one_is_not(file, amounts, processes):
    async def episodes(runner):
        calls = [make_call("hold", megabytes=megabytes, files=files) for megabytes, files in amounts]
        return [await runner.open(make_task()).call(call) for call in calls]

    results = play(ToolSettings([file], processes=1), episodes)
    assert len({int(result.text) for result in results}) == processes


def test_a_reset_that_fails_names_the_task_and_the_line(file):
    with pytest.raises(RunStopped, match=r"reset failed on task 'a': ValueError.*own_tools.py, line \d+"):
        play(ToolSettings(environment=f"{file}:Counter"), lambda runner: runner.open(make_task(start="x")).reset())
