"""Deadlines, and what starts a run again. tests/end_to_end/test_chaos.py does the latter with a real run."""

from __future__ import annotations

import asyncio
import json
import signal
import subprocess
import sys
import time
from contextlib import nullcontext
from datetime import datetime

import pytest
from ray.exceptions import OutOfMemoryError, RayTaskError

from haloforge.actors import cluster
from haloforge.actors.calls import await_result, translate_ray_errors
from haloforge.config import ClusterBlock
from haloforge.config.deadline import Deadline, parse_deadline
from haloforge.core.errors import BadInput, ProcessLost, RunStopped
from haloforge.jobs import restarts
from haloforge.jobs.ray_session import start_job
from haloforge.processes import children
from haloforge.progress import listeners
from haloforge.progress.listeners import ProgressFile
from haloforge.progress.stages import ENGINE_START, Stage
from tests.support.fake_runs import make_run, play, results
from tests.support.in_sandboxes import wait_until
from tests.support.processes import alive

FAKE_DRIVER = """
import json, os, pathlib, sys, time
folder, deeds = pathlib.Path(sys.argv[1]), sys.argv[2].split()
about = {"pid": os.getpid(), "started_at": time.time(), "how": "trainer-0 died", "stage": {"name": "train"}}
(folder / "progress.json").write_text(json.dumps(about))
if "work" in deeds:
    print("{}", file=(folder / "cycle_1_samples.jsonl").open("a"), flush=True)
if "hang" in deeds:
    time.sleep(600)
os.kill(os.getpid(), 9) if "killed" in deeds else sys.exit(int(deeds[-1]))
"""


@pytest.mark.parametrize(("until", "hours"), [("07:00", 8.5), ("7 am", 8.5), ("23:00", 0.5), ("10:30PM", 24)])
def test_a_time_of_day_is_its_next_coming(until, hours):
    deadline = parse_deadline(until, None, datetime(2026, 12, 24, 22, 30))
    assert round(deadline.seconds_left / 3600, 1) == hours


@pytest.mark.parametrize(("until", "hours"), [("25:00", None), ("7", None), ("07:00", 8), (None, 0), (None, 1e999)])
def test_what_is_no_deadline_is_refused(until, hours):
    with pytest.raises(BadInput, match=r"--until|--hours"):
        parse_deadline(until, hours)


def test_the_hours_until_the_deadline_are_said_with_the_time_zone(monkeypatch, caplog):
    caplog.set_level("INFO", "haloforge")
    with monkeypatch.context() as container:
        container.setenv("TZ", "UTC0")
        time.tzset()
        parse_deadline("07:00", None, datetime(2027, 1, 5, 6))  # 22:00 in California
    time.tzset()
    assert caplog.messages == ["deadline in 1 h (it is now 06:00 UTC)"]


def test_a_run_without_time_does_nothing_and_goes_on_later(tmp_path):
    run = make_run(tmp_path / "late")
    run.deadline = Deadline.after(0)
    assert play(run)["best_cycle"] is None
    assert not run.trainer.updates
    again = make_run(tmp_path / "late")
    again.deadline = Deadline.after(3600)
    play(again)
    play(make_run(tmp_path / "whole"))
    assert results(tmp_path / "late") == results(tmp_path / "whole")


@pytest.fixture
def supervise(tmp_path, monkeypatch):
    """Gives the exit code, and what each try was told."""
    monkeypatch.setattr(restarts, "CLEANUP_S", 0)
    monkeypatch.setattr(children, "POLL_S", 0.05)
    (tmp_path / "raft.log").touch()  # as a driver does when it takes the folder

    def run(*tries):
        begun = []

        def build(has_begun):
            begun.append(has_begun)
            return [sys.executable, "-c", FAKE_DRIVER, str(tmp_path), tries[len(begun) - 1]]

        return restarts.keep_going(build, tmp_path), begun

    return run


def test_a_run_is_started_again_as_long_as_it_gets_on(supervise, tmp_path):
    (tmp_path / "progress.json").write_text('{"started_at": 1}')
    assert supervise("75", "killed", "work 75", "1", "0") == (0, [False, True, True, True, True])
    assert "starting the run again: the driver was killed by signal 9" in (tmp_path / "raft.log").read_text()


def test_three_deaths_at_the_same_work_end_it_with_the_cause(supervise):
    with pytest.raises(RunStopped, match=r"3 times without progress.*trainer-0 died"):
        supervise("work 75", "75", "75")


@pytest.mark.parametrize("code", [2, 3, 130, 143])
def test_a_run_that_ended_itself_or_was_stopped_stays_so(supervise, code):
    assert supervise(str(code)) == (code, [False])


def test_a_run_that_hangs_is_named_and_started_again(supervise, tmp_path, monkeypatch):
    monkeypatch.setattr(restarts, "FIRST_PAUSE_S", 0.25)
    monkeypatch.setattr(restarts, "PAUSE_FACTOR", 1)
    assert supervise("hang", "0", "0")[0] == 0
    assert "in stage 'train'" in (tmp_path / "raft.log").read_text()


def test_a_slow_run_gets_ten_times_its_longest_pause(tmp_path):
    times = iter([0, 0, 1000, 10_999, 11_001])
    watch, hung = restarts.RunWatch(tmp_path, lambda: next(times)), []
    for done in (0, 1, 1, 1):
        (tmp_path / "progress.json").write_text(json.dumps({"pid": 7, "stage": {"name": "train", "done": done}}))
        hung.append(watch.hangs(7))
    assert hung == [False, False, False, True]


@pytest.mark.parametrize(
    ("cycles", "restarted", "limit"), [((4, 4, 5), False, 1800), ((4, 5, 6), False, 200), ((4, 5, 6), True, 1800)]
)
def test_a_try_gets_half_an_hour_until_a_whole_cycle_has_shown_what_is_usual(tmp_path, cycles, restarted, limit):
    now = 0
    watch = restarts.RunWatch(tmp_path, lambda: now)
    for done, cycle in enumerate(cycles):
        now, stage = 20 * done, {"name": "train", "cycle": cycle, "done": done}
        (tmp_path / "progress.json").write_text(json.dumps({"pid": 7, "stage": stage}))
        assert not watch.hangs(7)
    if restarted:
        watch.take_stall()
        assert not watch.hangs(7)
    now += limit - 1
    assert not watch.hangs(7)
    now += 2
    assert watch.hangs(7)


def test_an_engine_may_take_long_to_start_in_each_cycle_and_a_hang_between_is_still_noticed_soon(tmp_path):
    now = 0
    watch = restarts.RunWatch(tmp_path, lambda: now)
    for cycle in range(4):
        for stage, seconds in (({"name": ENGINE_START}, 4000), ({"name": "train", "cycle": cycle}, 1)):
            (tmp_path / "progress.json").write_text(json.dumps({"pid": 7, "stage": stage}))
            assert not watch.hangs(7)
            now += seconds
            assert not watch.hangs(7)
    now += 120
    assert watch.hangs(7)


def test_neither_a_slow_start_nor_an_earlier_hang_delays_noticing_a_hang(tmp_path):
    now, noticed = 0, []
    watch = restarts.RunWatch(tmp_path, lambda: now)

    def report(**stage):
        (tmp_path / "progress.json").write_text(json.dumps({"pid": 7, "stage": stage}))
        assert not watch.hangs(7)

    for _ in range(3):
        report(name="start engine, trainer and verifiers")
        now += 300
        for done in range(4):
            report(name="train", cycle=done, done=done)
            now += 1
        hung_at = now
        while not watch.hangs(7):
            now += 30
        noticed.append(now - hung_at)
        watch.take_stall()
    assert noticed == [120] * 3


@pytest.mark.parametrize(("number", "code"), [(signal.SIGTERM, 143), (signal.SIGKILL, -9)])
def test_a_child_ends_with_its_parent(number, code):
    script = "from haloforge.processes import children as c\nc.POLL_S = 0.05\nc.run_child(['sleep', '600'], print)"
    with subprocess.Popen([sys.executable, "-u", "-c", script], stdout=subprocess.PIPE) as parent:
        child = int(parent.stdout.readline())
        parent.send_signal(number)
        assert parent.wait() == code
    wait_until(lambda: not alive(child), seconds=60)


@pytest.mark.parametrize(("stage", "limit"), [("train", "FIRST_PAUSE_S"), ("start engine", "START_PAUSE_S")])
def test_the_driver_starts_again_after_a_stall_or_a_loss_and_gives_up_at_the_third(
    tmp_path, monkeypatch, caplog, stage, limit
):
    for name in ("CLEANUP_S", limit):
        monkeypatch.setattr(restarts, name, 0.01)
    monkeypatch.setattr(listeners, "TICK_S", 0.01)
    monkeypatch.setattr(cluster, "connect", lambda *_: nullcontext())
    hangs = iter([True, False, False])

    async def attempt(watch):
        async with start_job("run", ClusterBlock(), True, watch) as (_, progress):
            with progress.during(Stage(stage)):
                await asyncio.sleep(60 * next(hangs))
                raise ExceptionGroup("", [ProcessLost("generator-1 died")])

    with pytest.raises(RunStopped, match=r"3 times without progress.*generator-1 died"):
        restarts.run_with_restarts(attempt, tmp_path)
    assert f"in stage {stage!r}" in caplog.text


@pytest.mark.parametrize(
    ("error", "attempts"),
    [
        (RuntimeError("HIP error: unspecified launch failure"), 2),
        (RuntimeError("CUDA error: CUBLAS_STATUS_EXECUTION_FAILED when calling `cublasGemmEx`"), 2),
        (RunStopped("vLLM did not start on model: Memory access fault by GPU node-1 on address 0x7f"), 2),
        (RuntimeError("mat1 and mat2 shapes cannot be multiplied"), 1),
        (BadInput("vLLM does not accept model with these settings: CUDA error"), 1),
    ],
)
def test_only_an_error_of_the_gpu_in_an_actor_starts_the_run_again(tmp_path, monkeypatch, error, attempts):
    monkeypatch.setattr(restarts, "CLEANUP_S", 0)
    made = []

    async def call():
        made.append(1)
        if len(made) == 1:
            raise RayTaskError("update", "", error)

    with pytest.raises((RunStopped, BadInput)) if attempts == 1 else nullcontext():
        restarts.run_with_restarts(lambda _: await_result(call(), "trainer-0"), tmp_path)
    assert len(made) == attempts


def test_an_actor_that_ray_kills_for_memory_is_reported_in_a_line():
    async def call():
        raise OutOfMemoryError("The node is low on memory.\nIt was 22GB used\nOOM kill reason: " + "- objects\n" * 400)

    with pytest.raises(ProcessLost, match=r"^trainer-0 died: The node is low on memory\. It was 22GB used$"):
        asyncio.run(await_result(call(), "trainer-0"))
    with pytest.raises(ProcessLost, match=r"The node is low on memory\.$"), translate_ray_errors():
        asyncio.run(call())


@pytest.mark.parametrize("jump", [-86_400, 86_400])
def test_a_clock_that_jumps_moves_no_deadline_and_makes_no_run_look_dead(tmp_path, monkeypatch, jump):
    now, stage, deadline = [1e9], Stage("learn"), Deadline.after(3600)
    monkeypatch.setattr("time.time", lambda: now[0])
    file, watch = ProgressFile(tmp_path, lambda: now[0]), restarts.RunWatch(tmp_path)
    file.begin(stage)
    assert not watch.hangs(file.facts["pid"])
    now[0] += jump
    assert not watch.hangs(file.facts["pid"])
    stage.done = 7
    file.tick()
    assert json.loads((tmp_path / "progress.json").read_text())["stage"]["done"] == 7
    assert 3000 < deadline.seconds_left <= 3600


@pytest.mark.long
def test_a_full_object_store_is_one_message():
    script = """
import ray
from haloforge.actors.cluster import connect
from haloforge.progress.terminal import exit_on_error
with exit_on_error(), connect("full"):
    held = [ray.put(bytes(64 << 20)) for _ in range(4)]
"""
    full = ["RAY_DEFAULT_OBJECT_STORE_MAX_MEMORY_BYTES=100000000", "RAY_local_fs_capacity_threshold=0"]
    done = subprocess.run(
        ["env", "-u", "RAY_ADDRESS", *full, sys.executable, "-c", script], capture_output=True, text=True
    )
    assert done.returncode == 3, done.stderr
    assert "error: Ray's object store is full" in done.stderr.splitlines()[-1]


def test_an_sft_is_hung_half_an_hour_after_its_model_has_last_computed(tmp_path):
    now = 0
    watch = restarts.RunWatch(tmp_path, lambda: now)
    (tmp_path / "progress.json").write_text(json.dumps({"pid": 7, "stage": {"name": "train", "done": 10}}))
    for now in range(0, 8 * 3600, 60):  # an evaluation, which logs nothing
        watch.note_work(now)
        assert not watch.hangs(7)
    now += 1801
    assert watch.hangs(7)


def test_an_actor_that_does_not_answer_in_time_is_lost():
    with pytest.raises(ProcessLost, match="verifier-0 did not answer within"):
        asyncio.run(await_result(asyncio.sleep(60), "verifier-0", 0.01))
