"""What a person sees of a run: the live line, the log lines and progress.json."""

from __future__ import annotations

import asyncio
import io
import json
import logging
import os
import re
import socket
from pathlib import Path

import pytest
from rich.console import Console

from haloforge.core.errors import RunStopped
from haloforge.progress import listeners
from haloforge.progress.listeners import (
    LiveLine,
    LogLines,
    ProgressFile,
    closing_progress,
    format_duration,
    log_to_file,
    ticking,
)
from haloforge.progress.stages import ListenerGroup, ProgressListener, Stage
from tests.support.fake_runs import make_run, play
from tests.support.fakes import CutOff, FakeGenerator
from tests.support.terminal import on_screen


class Clock:
    """A clock that is set by hand."""

    def __init__(self) -> None:
        self.now = 1000.0

    def __call__(self) -> float:
        return self.now


class Told(ProgressListener):
    """Writes down what it is told."""

    def __init__(self) -> None:
        self.said: list[tuple] = []

    def begin(self, stage):
        self.said.append(("begin", stage.name, stage.cycle, stage.total))

    def end(self, stage):
        self.said.append(("end", stage.name, stage.cycle, stage.done))

    def row(self, cycle, row):
        self.said.append(("row", cycle, row["step"]))

    def trained(self, cycle, rows):
        self.said.append(("trained", cycle, len(rows)))

    def cycle(self, entry):
        self.said.append(("cycle", entry["cycle"], bool(entry.get("complete"))))


def verifying(clock: Clock) -> Stage:
    """Of 40 samples 10 were there; then, in 5 s, 12 more were drawn and 10 verified."""
    stage = Stage("generate & verify", 2, 3, total=40, done=10, cached=10, generated=10, solved=4, clock=clock)
    clock.now += 5
    stage.generated, stage.done, stage.tokens, stage.solved = 22, 20, 500, 9
    return stage


def test_rate_and_eta_leave_out_what_was_there_before():
    stage = verifying(Clock())
    assert stage.rate == pytest.approx(10 / 5)
    assert stage.eta_s == pytest.approx(20 / 2)
    assert stage.record()["tokens_per_s"] == pytest.approx(100)


def test_a_stage_that_has_ended_stands_still():
    clock = Clock()
    with ProgressListener().during(verifying(clock)) as stage:
        pass
    clock.now += 100
    assert stage.seconds == pytest.approx(5)


@pytest.mark.parametrize(("seconds", "text"), [(0.4, "0:00"), (59.6, "1:00"), (3599, "59:59"), (36061, "10:01:01")])
def test_times_are_minutes_and_seconds_then_hours(seconds, text):
    assert format_duration(seconds) == text


@pytest.mark.parametrize(
    ("width", "line"),
    [
        (
            120,
            "cycle 2/3 · generate & verify ━━━━━━       verified 20/40, ETA 0:10, solved 9 (45%), generated 22, "
            "2.0 samples/s, 100 t…",
        ),
        (100, "cycle 2/3 · generate & verify ━━━━━━       verified 20/40, ETA 0:10, solved 9 (45%), generated 22, …"),
        (70, "cycle 2/3 · generate & verify verified 20/40, ETA 0:10, solved 9 (45%…"),
    ],
)  # fmt: skip
def test_in_a_terminal_there_is_one_line_which_goes_when_the_stage_ends(width, line):
    clock, screen = Clock(), io.StringIO()
    shown = LiveLine(Console(file=screen, force_terminal=True, width=width, height=20, color_system=None))
    with shown.during(verifying(clock)) as stage:
        shown.tick()
        assert on_screen(screen.getvalue()) == [line]
        stage.done, stage.solved = 40, 29
        shown.tick()
        (now,) = on_screen(screen.getvalue())
        assert "verified 40/40, solved 29" in now
    assert on_screen(screen.getvalue()) == []
    with shown.during(Stage("train", 2, 3, unit="steps", clock=clock)) as stage:
        clock.now += 2
        stage.take_row({"step": 1, "steps": 12, "train_loss": 0.6})
        clock.now += 4
        stage.take_row({"step": 3, "steps": 12, "train_loss": 0.51236})
        shown.tick()
        assert re.search(r"train .*step 3/12, ETA 0:18, loss 0.5124, 0.5 steps/s", on_screen(screen.getvalue())[0])


def test_an_error_takes_the_live_line_away():
    screen = io.StringIO()
    shown = LiveLine(Console(file=screen, force_terminal=True, width=80, height=20))
    with pytest.raises(CutOff), closing_progress(shown), shown.during(Stage("train", 1)):
        raise CutOff
    assert on_screen(screen.getvalue()) == []


def test_elsewhere_lines_come_first_last_and_within_ten_seconds(caplog):
    caplog.set_level(logging.DEBUG, "haloforge")
    clock = Clock()
    lines = LogLines(clock=clock)
    with lines.during(Stage("generate & verify", 1, 3, total=100, clock=clock)) as stage:
        for _ in range(40):
            clock.now += 1
            stage.done += 2
            stage.generated += 2
            lines.tick()
    said = [record.getMessage() for record in caplog.records]
    assert said[0] == "cycle 1/3 · generate & verify: 100 samples"
    assert [re.findall(r"verified (\d+)/100", line) for line in said[1:]] == [["18"], ["36"], ["54"], ["72"], ["80"]]
    assert said[1] == (
        "cycle 1/3 · generate & verify: verified 18/100, ETA 0:41, solved 0 (0%), generated 18, 2.0 samples/s, 0:09"
    )
    assert {record.levelno for record in caplog.records} == {logging.INFO}


def test_a_stage_that_only_waits_is_not_silent(caplog):
    caplog.set_level(logging.INFO, "haloforge")
    clock = Clock()
    lines = LogLines(clock=clock)
    with lines.during(Stage("start engine", clock=clock)):
        clock.now += 10
        lines.tick()
    assert caplog.messages == ["start engine", "start engine: 0:10"]


@pytest.mark.parametrize(("terminal", "quiet", "kinds"), [
    (True, False, ["LiveLine", "LogLines 10"]), (False, False, ["LogLines 20"]),
    (True, True, ["LogLines 10"]), (False, True, ["LogLines 10"]),
])  # fmt: skip
def test_a_live_line_only_in_a_terminal_and_neither_with_quiet(monkeypatch, terminal, quiet, kinds):
    monkeypatch.setattr("sys.stderr", Terminal() if terminal else io.StringIO())
    monkeypatch.setenv("TERM", "xterm")
    found = listeners.make_terminal_listeners(quiet)
    assert [f"{type(p).__name__} {getattr(p, '_level', '')}".strip() for p in found] == kinds


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def test_the_loop_tells_every_stage_with_its_counts(tmp_path):
    heard = Told()
    run = make_run(tmp_path / "run", num_cycles=1)
    run.progress = heard
    statistics = play(run)
    kept = statistics["cycles"][1]["kept"]
    rows = [("row", 1, n + 1) for n in range(kept)]
    assert heard.said == [
        ("begin", "weight sync", 0, None), ("end", "weight sync", 0, 0),
        ("begin", "evaluate", 0, 12), ("end", "evaluate", 0, 12), ("cycle", 0, True),
        ("begin", "generate & verify", 1, 40), ("end", "generate & verify", 1, 40),
        ("begin", "train", 1, None), *rows, ("end", "train", 1, kept), ("cycle", 0, True), ("trained", 1, kept),
        ("begin", "weight sync", 1, None), ("end", "weight sync", 1, 0),
        ("begin", "evaluate", 1, 12), ("end", "evaluate", 1, 12), ("cycle", 1, True),
    ]  # fmt: skip


def test_an_engine_that_starts_again_is_shown_as_that_and_not_as_training(tmp_path):
    heard = Told()
    shown_while_waking = []

    class Restarting(FakeGenerator):
        async def wake(self):
            shown_while_waking.append([said[:2] for said in heard.said[-2:]])

    run = make_run(tmp_path / "run", Restarting(), num_cycles=1)
    run.progress = heard
    run.restarts_engine = True
    play(run)
    assert shown_while_waking[-1] == [("end", "train"), ("begin", "start engine")]


def test_a_resumed_stage_begins_with_what_is_there(tmp_path):
    generator = FakeGenerator()
    generator.fail_after = 12 + 21  # the evaluation's, then some of the cycle's
    with pytest.raises(CutOff):
        play(make_run(tmp_path / "run", generator))
    run = make_run(tmp_path / "run", num_cycles=1)
    folder = tmp_path / "run"
    drawn, verified = (len((folder / f"cycle_1_{n}.jsonl").read_text().splitlines()) for n in ("samples", "verified"))
    counts = {}

    class Counting(ProgressListener):
        def begin(self, stage):
            counts.setdefault(stage.name, (stage.generated, stage.done, stage.cached))

    run.progress = Counting()
    play(run)
    assert counts["generate & verify"] == (drawn, verified, verified)
    assert 0 < drawn < 40


def test_progress_json_is_whole_whenever_it_is_read(tmp_path, monkeypatch):
    clock = Clock()
    file = ProgressFile(tmp_path, clock)
    read = lambda: json.loads((tmp_path / "progress.json").read_text())  # noqa: E731
    assert (read()["state"], read()["pid"], read()["host"]) == ("running", os.getpid(), socket.gethostname())
    file.facts["dashboard"] = "http://there"
    with file.during(Stage("train", 1, 3, unit="steps", total=10)) as stage:
        stage.done = 4
        file.tick()
        assert read()["stage"]["done"] == 0, "not rewritten more often than every two seconds"
        clock.now += 2
        with (tmp_path / "progress.json").open() as opened_before:
            file.tick()
            assert json.load(opened_before)["stage"]["done"] == 0, "who reads while it is rewritten reads the old one"
        assert (read()["stage"]["done"], read()["dashboard"]) == (4, "http://there")
        stage.done = 5
        clock.now += 2

        def cut_off(*_):
            raise CutOff

        monkeypatch.setattr(Path, "replace", cut_off)
        with pytest.raises(CutOff):
            file.tick()
        assert read()["stage"]["done"] == 4, "a write that is cut off leaves the file before it"
        monkeypatch.undo()
    file.close("nothing was kept")
    assert (read()["state"], read()["how"]) == ("stopped", "nothing was kept")


def test_what_ended_a_run_is_told_in_one_line(tmp_path):
    file = ProgressFile(tmp_path)
    with pytest.raises(ExceptionGroup), closing_progress(file):
        raise ExceptionGroup("tasks", [RunStopped("nothing was kept\nsecond line")])
    assert json.loads((tmp_path / "progress.json").read_text())["how"] == "nothing was kept"
    with pytest.raises(asyncio.CancelledError), closing_progress(file):
        raise asyncio.CancelledError
    assert json.loads((tmp_path / "progress.json").read_text())["how"] == "interrupted"
    with closing_progress(file):
        pass
    assert json.loads((tmp_path / "progress.json").read_text())["state"] == "finished"


def test_it_ticks_while_the_block_runs(monkeypatch):
    monkeypatch.setattr(listeners, "TICK_S", 0.001)
    ticks = 0

    class Counting(ProgressListener):
        def tick(self):
            nonlocal ticks
            ticks += 1

    async def play():
        async with ticking(ListenerGroup(Counting(), Counting())):
            await asyncio.sleep(0.05)

    asyncio.run(play())
    assert ticks >= 4
    assert ticks % 2 == 0


def end(log):
    log.warning("second")
    raise CutOff


def test_the_log_file_has_everything_and_is_appended(tmp_path):
    log, file = logging.getLogger("haloforge"), tmp_path / "raft.log"
    log.setLevel(logging.DEBUG)
    with log_to_file(file):
        log.debug("first")
    with pytest.raises(CutOff), log_to_file(file):
        end(log)
    log.info("outside")
    text = file.read_text()
    assert re.search(r"DEBUG first\n.*WARNING second\n.*DEBUG ended by CutOff\nTraceback", text)
    assert "outside" not in text


def test_the_first_samples_and_the_first_step_give_no_eta():
    now = [0.0]
    sampling, training = (Stage("x", unit=unit, total=1000, clock=lambda: now[0]) for unit in ("samples", "steps"))
    now[0], sampling.done, sampling.in_flight = 60.0, 1, 250
    training.take_row({"step": 1})
    assert (sampling.eta_s, training.eta_s) == (None, None)
    now[0], sampling.done = 100.0, 250
    training.take_row({"step": 401})
    assert (sampling.eta_s, training.eta_s) == (300, pytest.approx(59.9))
    now[0] = 110.0
    assert training.eta_s == pytest.approx(49.9)  # it counts down until the next row


def test_the_eta_of_mining_is_that_of_its_limit_if_that_comes_first():
    now = [0.0]
    stage = Stage("find tasks", unit="functions", total=100, found=10, limit=24, clock=lambda: now[0])
    now[0], stage.done = 10.0, 5
    assert stage.eta_s == 190
    stage.found = 17
    assert stage.eta_s == 10


def test_a_slow_rate_is_not_shown_as_zero():
    stage = Stage("train", unit="steps", total=25, done=10)
    stage.started, stage.ended = 0.0, 1700.0
    assert ", 0.006 steps/s, " in listeners.format_counts(stage.record())
