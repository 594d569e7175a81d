"""`haloforge test`: what it prints, and that all of its steps pass here."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from haloforge.core.errors import MissingTool
from haloforge.readiness import installing, machine_report, selftest, selftest_steps
from haloforge.readiness.selftest import FULL_STEPS, SEPARATOR_LINE, SMOKE_STEPS, StepFailed, Steps
from tests.support.in_sandboxes import running, wait_until
from tests.support.paths import ROOT
from tests.support.tiny_models import build_model


def tried(steps, *outcomes):
    """Steps that find something or raise, one after the other."""
    for name, outcome in zip(steps.names, outcomes, strict=False):
        with suppress(StepFailed), steps.step(name) as found:
            if isinstance(outcome, Exception):
                raise outcome
            found.append(outcome)


def test_passed_steps_are_printed_as_documented(capsys):
    steps = Steps(("Import modules", "Sandbox"))
    tried(steps, "torch", "level ns")
    assert steps.finish() == 0
    lines = [
        "  [OK] Import modules (0.0s)",
        "  [OK] Sandbox (0.0s)",
        "",
        SEPARATOR_LINE,
        "Test Results: 2/2 passed",
        SEPARATOR_LINE,
    ]
    assert capsys.readouterr().out.splitlines() == lines


def test_a_failed_step_says_why_and_what_to_do_and_others_say_that_they_were_not_tried(capsys):
    steps = Steps(("Sandbox", "Read a config", "Start Ray"))
    tried(steps, MissingTool("no sandbox holds\n→ haloforge doctor"), OSError("odd"))
    assert steps.finish() == 1
    said = capsys.readouterr().out
    assert "  [FAIL] Sandbox (0.0s)\n         no sandbox holds\n         → haloforge doctor\n" in said
    assert "         OSError: odd\n         → `haloforge doctor` checks the machine" in said
    assert "  [--] Start Ray: not tried" in said
    assert "Test Results: 0/3 passed" in said


def test_verbose_shows_what_was_found(capsys):
    tried(Steps(("Sandbox",), verbose=True), "level ns")
    assert "       level ns\n" in capsys.readouterr().out


def test_a_package_that_cannot_be_imported_has_a_remedy(monkeypatch):
    monkeypatch.setattr(selftest_steps, "IMPORTED_PACKAGES", ("no_such_package",))
    with pytest.raises(MissingTool, match=r"No module named 'no_such_package'\n→ "):
        selftest_steps.import_packages()


def test_a_measurement_that_takes_too_long_is_ended_with_all_that_it_started():
    assert machine_report.run_command(["sh", "-c", "sleep 1000.25 & echo begun; wait"], 0)[:2] == (None, "begun\n")
    wait_until(lambda: not running("1000.25", "sleep", anywhere=True))  # it closes its output a moment before it ends


def test_a_step_fails_if_its_actor_or_its_process_hangs(monkeypatch, capsys):
    async def hang():
        async with Steps(("Load the model",)).timed_step("Load the model"):
            await asyncio.sleep(60)

    monkeypatch.setattr(selftest, "START_PAUSE_S", 0.01)
    with pytest.raises(StepFailed):
        asyncio.run(hang())
    assert "[FAIL] Load the model" in capsys.readouterr().out
    monkeypatch.setattr(installing, "PYTHON_TIMEOUT_S", 0.01)
    assert "did not end within" in installing.explain_exit(installing.run_python("-c", "import time; time.sleep(60)"))


def command(*arguments, **options):
    environment = {k: v for k, v in os.environ.items() if k != "RAY_ADDRESS"}
    return subprocess.run(
        arguments, capture_output=True, text=True, env={**environment, "HF_HUB_OFFLINE": "1"}, **options
    )


@pytest.mark.long
@pytest.mark.xdist_group("runs")
@pytest.mark.parametrize(("level", "names"), [("smoke", SMOKE_STEPS), ("full", FULL_STEPS)])
def test_every_step_passes_here(level, names, home):
    done = command(sys.executable, "-m", "haloforge", "test", "--level", level, "--verbose")
    assert done.returncode == 0, done.stdout + done.stderr
    assert [line.split("] ")[1].rpartition(" (")[0] for line in done.stdout.splitlines() if "[OK]" in line] == [*names]
    assert f"Test Results: {len(names)}/{len(names)} passed" in done.stdout


@pytest.mark.long
@pytest.mark.xdist_group("runs")
def test_the_report_takes_a_model_through_each_placement(home, tmp_path):
    file = tmp_path / "report.md"
    done = command(ROOT / "toolbox/verify", "--model", build_model(tmp_path / "mine"), "--output", file)
    assert done.returncode == 0, done.stdout + done.stderr
    text = file.read_text()
    answers = json.loads(text.rpartition("```json\n")[2].removesuffix("```\n"))["answers"]
    for placement in ("cpu", "restart"):
        figures = answers[f"Placement {placement}: sample, train, sync"]
        assert figures["sampled tokens per second"] > 0
        assert 0 < figures["GiB used"] < figures["GiB planned"]
    assert "padded, tokens per second" in text
    assert str(tmp_path) not in text


def test_the_report_goes_on_after_a_part_fails_and_has_its_log_without_the_users_things(tmp_path, monkeypatch):
    (tmp_path / "my work").mkdir()
    monkeypatch.chdir(tmp_path / "my work")
    monkeypatch.setenv("HF_TOKEN", "swordfish123")
    told = f"{Path.cwd()}/a.py /mnt/ann/b.txt ~/x swordfish123 hf_abcdefghijk 10.1.2.3 https://a:b@proxy/ in /dev/kfd"
    Path("fails.py").write_text(f"raise OSError({told!r})")
    Path("works.py").write_text("print('{\"speed\": 5}')")
    monkeypatch.setattr(machine_report, "list_parts", lambda *_: [("first", ["fails"]), ("second", ["works"])])
    monkeypatch.setattr(machine_report, "find_model_folder", lambda _: ("a model", ""))
    assert not machine_report.write_report(None, tmp_path / "report.md", 5)
    text = (tmp_path / "report.md").read_text()
    assert "| second | speed: 5;" in text
    assert "## Log: first\n\n```\nTraceback" in text
    assert "OSError: <path> <path> <path> [hidden] [hidden] <address> https://[hidden]@proxy/ in /dev/kfd" in text
    assert not any(word in text for word in ("work/", "/ann", "swordfish", tmp_path.name))


def test_the_report_asks_its_quick_questions_before_any_placement():
    parts = [part for part, _ in machine_report.list_parts("", "scratch")]
    placements = [part for part in parts if part.startswith("Placement")]
    assert parts[-len(placements) :] == placements
    assert machine_report.QUESTIONS["memory"] in parts


@pytest.mark.parametrize(
    ("figures", "works", "advises_more_time"),
    [
        ({"GiB used": 1}, True, False),
        ({"not finished": machine_report.TIME_WAS_UP}, False, True),
        ({"not tried": machine_report.TIME_WAS_UP}, False, True),
        ({"not tried": "it does not fit"}, False, False),
    ],
)
def test_a_report_in_which_no_placement_has_finished_is_no_success(
    tmp_path, monkeypatch, capsys, figures, works, advises_more_time
):
    def run_part(part, *_):
        return machine_report.PartOutcome(part, figures if "sample, train, sync" in part else {"passed": ""})

    monkeypatch.setattr(machine_report, "run_part", run_part)
    monkeypatch.setattr(machine_report, "format_report", lambda *_: ["a page"])
    monkeypatch.setattr(machine_report, "find_model_folder", lambda _: ("a model", ""))
    assert machine_report.write_report(None, tmp_path / "report.md", 5) == works
    assert ("--minutes 10" in capsys.readouterr().out) == advises_more_time


@pytest.mark.xdist_group("training")
def test_the_trial_step_reaches_the_tiled_loss_and_notices_a_wrong_one(tmp_path, monkeypatch):
    from haloforge.core.errors import RunStopped
    from haloforge.readiness.on_device import take_step
    from haloforge.trainer import trl_internals

    model, right = str(build_model(tmp_path / "model")), trl_internals._predict_in_tiles
    take_step(model, tmp_path)
    monkeypatch.setattr(trl_internals, "_predict_in_tiles", lambda *given: [1.1 * part for part in right(*given)])
    with pytest.raises(RunStopped, match="the tiled loss is"):
        take_step(model, tmp_path)
