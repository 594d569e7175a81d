"""`haloforge status`: which run it finds, and what it says of its folder."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from typer.testing import CliRunner

from haloforge.core.errors import BadInput, RunStopped
from haloforge.progress.listeners import (
    ProgressFile,
    closing_progress,
)
from haloforge.progress.stages import Stage
from haloforge.run.folders.run import RunFolder
from haloforge.run.reports import report, status
from tests.support.cli import app
from tests.support.fake_runs import begun, make_run
from tests.support.fakes import CutOff, FakeGenerator
from tests.support.terminal import on_screen


def test_status_of_a_run_that_is_cut_off_and_of_one_that_is_finished(tmp_path):
    generator = FakeGenerator()
    generator.fail_after = 2 * 12 + 40 + 25  # in the second cycle's samples
    with pytest.raises(CutOff):
        begun(tmp_path / "run", generator=generator)
    found = status.read_status(tmp_path / "run")
    assert (found.state, found.cycle, found.cycles) == ("stopped", 2, 3)
    assert found.headline == "stopped in cycle 2 while in “generate & verify” (CutOff); the same command continues it"
    assert "ETA" not in "".join(found.lines())
    counted = {n: len((tmp_path / f"run/cycle_2_{n}.jsonl").read_text().splitlines()) for n in ("samples", "verified")}
    assert found.rows == counted
    begun(tmp_path / "run")
    found = status.read_status(tmp_path / "run")
    assert (found.state, found.headline, found.cycle) == ("finished", "finished", 3)


def test_status_of_a_run_that_could_train_on_nothing_says_why_and_gives_no_command_that_repeats_it(tmp_path):
    with pytest.raises(RunStopped):
        begun(tmp_path / "run", generator=FakeGenerator(lambda request, served: "bad"))
    found = status.read_status(tmp_path / "run")
    assert found.headline.startswith("stopped in cycle 3 while in “evaluate” (nothing was kept in cycles 1 and 2; ")
    shown = CliRunner().invoke(app, ["status", str(tmp_path / "run")])
    assert "not trained on: 80 of 80 samples\n  80 wrong output\n" in shown.output
    assert "likely cause: of the samples, 80 wrong output: give the tasks a `reference`" in shown.output
    assert "the model was not changed" in shown.output
    for word in ("same command", "continue", "best cycle", "tensorboard"):
        assert word not in shown.output


def test_status_of_a_running_run_names_its_holder_and_does_not_disturb_it(tmp_path):
    run = make_run(tmp_path / "run")
    run.folder.write_config(run.config.model_dump(mode="json"))
    file = ProgressFile(tmp_path / "run")
    file.facts["dashboard"] = "http://127.0.0.1:8265"
    with file.during(Stage("train", 1, 3, unit="steps", total=10)):
        found = status.read_status(tmp_path / "run")
        assert found.headline == f"running (pid {os.getpid()} on {socket.gethostname()})"
        assert "cycle 1/3 · train: step 0/10, 0:00" in found.lines()
        assert "dashboard: http://127.0.0.1:8265" in found.lines()
        with pytest.raises(BadInput, match="is being written"):
            RunFolder(tmp_path / "run").open()
    run.folder.close()
    assert status.read_status(tmp_path / "run").state == "stopped"


LOUD = "[bold red]x[/bold red] :bomb: \x1b]0;owned\x07 \x1b[2J \x9b31m \r\x08 \u202e \ud800"
"""What a sample, or a row's id, may say: markup, an emoji's name, and what moves a terminal."""


def only_text(written: str) -> bool:
    """Nothing but printable text, in which LOUD's markup and emoji stand as they were."""
    return all(ch.isprintable() or ch == "\n" for ch in written) and "[bold red]x[/bold red] :bomb: " in written


def test_status_shows_what_ended_a_run_as_text(tmp_path, monkeypatch):
    run = make_run(tmp_path / "run")
    run.folder.write_config(run.config.model_dump(mode="json"))
    with pytest.raises(RunStopped), closing_progress(ProgressFile(tmp_path / "run")):
        raise RunStopped(f"100 of 100 samples could not be judged: {LOUD}")
    run.folder.close()
    monkeypatch.chdir(tmp_path)
    shown = CliRunner().invoke(app, ["status", "run"])
    assert shown.exit_code == 0, shown.output
    assert only_text(shown.output), shown.output


def test_log_lines_and_errors_are_text_in_the_terminal_and_in_the_log_file(tmp_path):
    code = (
        "import sys; from haloforge.progress.terminal import exit_on_error, show, log;"
        "from haloforge.core.errors import RunStopped;"
        "from haloforge.progress.listeners import log_to_file; from pathlib import Path;"
        "from haloforge.progress.stages import Stage; from haloforge.progress.listeners import LiveLine;"
        "from rich.console import Console; loud = sys.argv[1].encode().decode('unicode_escape')\n"
        "with exit_on_error(), log_to_file(Path('raft.log')):\n"
        "    log.warning('verifying %s: %s; trying again', loud, loud)\n"
        "    show(loud)\n"
        "    live = LiveLine(Console(stderr=True, force_terminal=True, color_system=None, width=150, height=20))\n"
        "    with live.during(Stage('verify', total=1)): log.warning('meanwhile: %s', loud)\n"
        "    raise RunStopped(loud)\n"
    )
    said = LOUD.encode("unicode_escape", "surrogatepass").decode()
    command = [sys.executable, "-c", code, said]
    environment = {**os.environ, "PYTHONPATH": str(Path(status.__file__).parents[2])}
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True)
    assert done.returncode == 3, done.stderr
    assert only_text(done.stdout), done.stdout
    before, _, later = done.stderr.partition("trying again\n")
    live, _, last = later.partition("haloforge: error: ")
    assert only_text(before), before
    assert only_text(last), last
    above = next(row for row in on_screen(live) if "meanwhile" in row)
    assert only_text(above.replace("meanwhile: ", "")), above
    file = (tmp_path / "raft.log").read_text()
    assert only_text(file), file
    assert file.count("[bold red]") >= 3


def test_status_without_an_argument_takes_the_run_that_was_written_last(tmp_path, home, monkeypatch):
    here = tmp_path / "here"
    here.mkdir()
    monkeypatch.chdir(here)
    with pytest.raises(BadInput, match=r"no run folder at .*here/models/\*.*home/runs"):
        status.find_run_folder(None)
    for age, folder in enumerate((home / "runs/a", here / "models/raft", here / "runs/b")):
        folder.mkdir(parents=True)
        (folder / "resolved_config.yaml").write_text("{}")
        os.utime(folder / "resolved_config.yaml", (1000 - age, 1000 - age))
    (here / "runs/other").mkdir()
    assert status.find_run_folder(None) == home / "runs/a"
    (here / "runs/b/progress.json").write_text("{}")
    assert status.find_run_folder(None) == here / "runs/b"
    assert status.find_run_folder("runs/a") == home / "runs/a"
    with pytest.raises(BadInput, match=r"'runs/c' not found; looked at .*here/runs/c, .*home/runs/c"):
        status.find_run_folder("runs/c")
    with pytest.raises(BadInput, match="not a run folder: it has none of"):
        status.read_status(here / "runs/other")


@pytest.mark.parametrize("place", ["home/improved/shop/run", "here/evening/run", "here/runs/evening/run"])
def test_status_without_an_argument_finds_the_run_of_improve(tmp_path, home, monkeypatch, place):
    (tmp_path / "here").mkdir()
    monkeypatch.chdir(tmp_path / "here")
    begun(tmp_path / place, cycles=1)
    measuring = (tmp_path / place).with_name("after.samples")
    measuring.mkdir()
    (measuring / "progress.json").write_text("{}")
    assert status.find_run_folder(None) == tmp_path / place


def test_the_command_prints_the_state_and_the_table(tmp_path, monkeypatch):
    begun(tmp_path / "run", cycles=1)
    monkeypatch.chdir(tmp_path)
    shown = CliRunner().invoke(app, ["status", "run"])
    assert shown.exit_code == 0, shown.output
    assert shown.output.splitlines()[:2] == ["run: finished", "log: run/raft.log"]
    last = status.read_status(tmp_path / "run").statistics["cycles"][-1]
    assert f"{last['pass_rate']:.3f}" in shown.output
    assert f"{last['eval']['seen']['greedy']:.3f} [" in shown.output
    assert "--output run --cycles 3" in shown.output
    assert CliRunner().invoke(app, ["status", "absent"]).exit_code == 2


def test_an_actor_says_first_what_it_is_doing_then_its_figures():
    said = {
        "updates": 2,
        "doing": "train · cycle 3",
        "last": {"step": 4, "train_loss": 0.123456},
        "gpus": [],
        "x": None,
    }
    assert report.format_status(said) == "train · cycle 3, updates 2, last (step 4, train_loss 0.1235)"
    assert report.format_status({"doing": "idle", "gpus": [{"busy": 0.5}]}) == "idle, gpus (busy 0.5)"
