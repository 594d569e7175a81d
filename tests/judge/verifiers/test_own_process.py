"""A user's reward runs in the main thread of a process that can be killed."""

import asyncio
import subprocess
import sys
from contextlib import closing

import pytest

from haloforge.judge.judge import Judge
from haloforge.judge.judging import verify_answers
from haloforge.judge.verifiers import own_process
from haloforge.judge.verifiers.registry import choose_unread
from haloforge.progress.stages import Stage
from tests.support.processes import gone

SOURCE = """
import multiprocessing, os, re, signal, subprocess
from haloforge.judge.verifiers import Verifier, VerifyResult

print("importing")


def square(number):
    return number * number


def act(text):
    print("judging", text)
    if text == "alarm":
        signal.signal(signal.SIGALRM, signal.SIG_IGN)
    if text == "spawn":
        with multiprocessing.get_context("spawn").Pool(1) as pool:
            return pool.apply(square, [3])
    if text.startswith("hang"):
        child = subprocess.Popen(["sleep", "600"])
        with open(text.split()[1], "w") as file:
            print(os.getpid(), child.pid, file=file)
        re.match("(a*)*b", "a" * 99)
    if text == "crash":
        os._exit(7)
    if text == "raise":
        raise KeyError("column")
    return 1


def function(completions):
    return [act(text) for text in completions]


def share(completions):
    return [1 / len(completions)] * len(completions)


class Class(Verifier):
    async def verify(self, code, task=None):
        return VerifyResult(True, act(code))
"""


@pytest.fixture
def file(tmp_path):
    # Each test has a name of its own, as each command has a process of its own.
    path = tmp_path / f"{tmp_path.name}.py"
    path.write_text(SOURCE)
    return path


def ask(judge, text):
    return judge.verify(judge.read_rows([{"id": "row 7", "prompt": "Act.", "completion": text}])[0])


@pytest.mark.long
@pytest.mark.parametrize("name", ["function", "Class"])
def test_it_may_set_alarms_spawn_and_print_and_each_fault_costs_one_call(file, name, capfd):
    pids = file.with_suffix(".pids")
    with closing(Judge(f"{file}:{name}", {"call_timeout_s": 30})) as judge:
        assert ask(judge, "alarm").reward == 1
        assert ask(judge, "spawn").reward == 9

        for text, words in {"raise": "KeyError: 'column'", "crash": "exit code 7"}.items():
            lost = ask(judge, text)
            assert (lost.status, "'row 7'" in lost.details, words in lost.error) == ("infra_error", True, True)
            assert ask(judge, "go on").reward == 1

    with closing(Judge(f"{file}:{name}", {"call_timeout_s": 2})) as judge:
        assert "did not return within 2 s" in ask(judge, f"hang {pids}").error
        assert gone([*map(int, pids.read_text().split())])
        assert ask(judge, "go on").reward == 1

    printed = capfd.readouterr()
    assert not printed.out
    assert "judging alarm" in printed.err


def test_a_reward_that_hangs_ends_with_a_command_that_is_killed(file):
    pids = file.with_suffix(".pids")
    script = f"""
import os, threading, time
from haloforge.judge.judge import Judge
rows = [{{"prompt": "Act.", "completion": "hang {pids}"}}]
threading.Thread(target=Judge("{file}:function").judge_rows, args=[rows]).start()
while not (os.path.exists("{pids}") and os.path.getsize("{pids}")):
    time.sleep(0.05)
os.kill(os.getpid(), 9)
"""
    subprocess.run([sys.executable, "-c", script], stderr=subprocess.DEVNULL, timeout=120)
    assert gone([*map(int, pids.read_text().split())])


def test_a_batch_is_one_prompts_answers_with_their_repeats_and_is_not_cached(file):
    first = {"prompt": "First.", "completion": "same"}
    second = {"prompt": "Second.", "completion": "same"}
    with closing(Judge(f"{file}:share")) as judge:
        rows = [first | {"id": "a"}, second, first | {"id": "b"}]
        assert [result.reward for result in judge.judge_rows(rows)] == [0.5, 1, 0.5]
        assert [result.reward for result in judge.judge_rows(rows[:1])] == [1]


@pytest.mark.few(1)
@pytest.mark.parametrize(("body", "words"), [("raise KeyError('x')", "KeyError: 'x'"), ("time.sleep(1.5)", "1 s")])
def test_a_cleanup_that_fails_or_hangs_is_named(file, body, words, monkeypatch, caplog):
    monkeypatch.setattr(own_process, "CLEANUP_S", 1)
    file.write_text(f"import time\n{SOURCE}\n    def cleanup(self):\n        {body}\n")
    with closing(Judge(f"{file}:Class")) as judge:
        assert ask(judge, "go on").reward == 1

    in_child, in_parent = caplog.messages
    for warning in (in_child, in_parent):
        assert "the cleanup of verifier Class" in warning
        assert words in warning


def test_a_cleanup_that_works_gives_no_warning(file, caplog):
    with closing(Judge(f"{file}:Class")) as judge:
        ask(judge, "go on")
    assert not caplog.messages


def test_a_verifier_gets_the_same_columns_by_name_and_as_an_object(file):
    for name, expected in {"math": False, f"{file}:Class": True, f"{file}:function": "all"}.items():
        with closing(Judge(name)) as judge:
            assert judge.keep_unread == choose_unread(name, {}) == expected


def test_the_rewards_are_summed_for_the_progress_line(file):
    stage = Stage("verify")
    with closing(Judge(f"{file}:share")) as judge, closing(judge.open_cache()) as cache:
        answers = judge.read_rows([{"prompt": "Act.", "completion": text} for text in "ab"])
        asyncio.run(verify_answers(answers, judge, cache, stage, lambda *_: None))
    assert stage.reward_sum == 1
