"""`haloforge mcp`, through the SDK's own client over standard input and output."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
import time
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path

import pytest
from anyio.from_thread import start_blocking_portal
from typer.testing import CliRunner

from haloforge.assistant.bounds import MAX_TEXT_BYTES, require_bounded_run
from haloforge.assistant.driver import start_run
from haloforge.assistant.workers import Workers
from haloforge.core.errors import BadInput, RunStopped
from haloforge.jobs.raft import resolve_config
from haloforge.judge.tasks.prompts import read_prompts
from tests.support.cli import app
from tests.support.fake_runs import begun
from tests.support.paths import ROOT
from tests.support.processes import start_fake_driver
from tests.support.tiny_models import build_model

pytestmark = pytest.mark.xdist_group("assistant")

RIGHT = "def double(n):\n    return 2 * n\n"
WRONG = "def double(n):\n    return n * n\n"
WEAK = "assert double(2) == 4\n"
STRONG = WEAK + "assert double(3) == 6\n"
TASK = {"id": "double", "prompt": "Write double(n).", "language": "python", "tests": STRONG}


class Refused(Exception):
    """A tool's error, as the assistant reads it."""


@contextmanager
def connect(folder: Path, *flags: str):
    """A function that calls the tools of a new server."""
    from mcp import Client, StdioServerParameters

    environment = {k: v for k, v in os.environ.items() if k != "RAY_ADDRESS"} | {"HALOFORGE_HOME": str(folder / "home")}
    arguments = ["-m", "haloforge", "mcp", str(folder), "--timeout", "600", *flags]
    server = StdioServerParameters(command=sys.executable, args=arguments, env=environment)
    with start_blocking_portal() as portal, portal.wrap_async_context_manager(Client(server)) as client:

        def call(tool, **arguments):
            result = portal.call(client.call_tool, tool, arguments)
            if result.is_error:
                raise Refused(result.content[0].text)
            return json.loads(result.content[0].text)

        call.tools = portal.call(client.list_tools).tools
        yield call


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    folder = tmp_path_factory.mktemp("assistant") / "project"
    folder.mkdir()
    (folder.parent / "tasks.jsonl").write_text(json.dumps(TASK))
    (folder.parent / "outside.py").write_text(RIGHT)
    (folder / "link.py").symlink_to("../outside.py")
    (folder / "linked").mkdir()
    (folder / "linked/progress.json").symlink_to("../../tasks.jsonl")
    (folder / "double.py").write_text(WRONG)
    (folder / "test_double.py").write_text(STRONG)
    (folder / "pickle.py").write_text("raise SystemExit('a file of the project was imported')")
    os.mkfifo(folder / "pipe.py")
    begun(folder / "runs/old", cycles=5)
    return folder


@pytest.fixture(scope="module")
def call(project):
    with connect(project, "--tasks", "../tasks.jsonl", "--collect", "collected.jsonl") as call:
        yield call


def test_the_manual_has_every_tool_with_its_arguments(call):
    manual = (ROOT / "docs/guides/assistants.md").read_text().split("\n## ")[2]
    assert {tool.name for tool in call.tools} == {
        line.split("`")[1] for line in manual.split("\n") if line[:3] == "| `"
    }
    assert [name for tool in call.tools for name in tool.input_schema["properties"] if f"`{name}`" not in manual] == []


def test_an_assistant_is_told_that_training_on_a_project_is_experimental(call):
    (start_run,) = (tool for tool in call.tools if tool.name == "start_run")
    assert "Training on a project is experimental" in start_run.description


def test_a_verdict_has_reason_and_line_and_is_that_of_the_command(call, project, home, monkeypatch):
    verdict = call("verify", code_file="double.py", tests_file="test_double.py")
    assert verdict["verdict"] == "tests_failed"
    assert verdict["line"] == {"in": "tests", "number": 2, "text": "assert double(3) == 6"}
    monkeypatch.chdir(project)
    typed = CliRunner().invoke(app, ["verify", "double.py", "--tests", "test_double.py", "--json"])
    assert typed.exit_code == 1
    shared = {name: value for name, value in verdict.items() if name not in ("tests_by", "note", "collected")}
    assert json.loads(typed.stdout) == {"id": "double.py", **shared}


def test_weakened_tests_are_named_as_the_assistant_s_and_fixed_ones_stay(call, project):
    own = call("verify", code=WRONG, tests=WEAK)
    assert (own["verdict"], own["tests_by"]) == ("passed", "assistant")
    (project.parent / "tasks.jsonl").write_text(json.dumps(TASK | {"tests": WEAK}))
    fixed = call("verify", code=WRONG, task="double")
    assert (fixed["verdict"], fixed["tests_by"]) == ("tests_failed", "user")
    assert call("tasks")["rows"] == [{"task": "double", "language": "python", "prompt": TASK["prompt"]}]


def test_the_audit_names_wrong_programs_that_pass_until_the_tests_are_better(call):
    weak = call("audit_tests", code=RIGHT, tests=WEAK)
    assert [one["program"] for one in weak["examples"]] == ["always returns 4", "line 2: * → +"]
    strong = call("audit_tests", code=RIGHT, task="double")
    assert strong["tried"] > strong["accepted"] == 0


def test_solved_tasks_are_collected_once_and_without_their_answers(call, project):
    file = project / "collected.jsonl"
    file.write_text(json.dumps(TASK))
    (project / "row.json").write_text(json.dumps({"tests": STRONG, "reference": RIGHT, "remark": RIGHT}))
    for code, prompt in [(WRONG, "Fails."), (RIGHT, ""), (RIGHT, f"Write this: {RIGHT}")]:
        assert call("verify", code=code, tests=STRONG, prompt=prompt)["collected"].startswith("no: ")
    assert call("verify", code=RIGHT, tests=WEAK, prompt="Double it.")["collected"] == "yes"
    call("verify", code=RIGHT, tests_file="row.json", prompt="Double it.")
    kept = [(task.text, task.language, task.tests) for task in read_prompts(file, "refuse")]
    assert kept == [(TASK["prompt"], "python", STRONG), ("Double it.", "python", STRONG)]
    assert "2 * n" not in file.read_text()


@pytest.mark.few(6)
@pytest.mark.parametrize(
    ("tool", "arguments", "words"),
    [
        ("verify", {"code": WRONG, "task": "double", "tests": WEAK}, "tests of a task are fixed"),
        ("verify", {"code": RIGHT}, "give one of tests"),
        ("verify", {"code": RIGHT, "task": "triple"}, "no task 'triple'"),
        ("verify", {"code": RIGHT, "tests": WEAK, "language": "elvish"}, "language is 'elvish'"),
        ("verify", {"code": "#" * (MAX_TEXT_BYTES + 1), "tests": WEAK}, "1048577 bytes"),
        ("verify", {"code_file": "link.py", "tests": WEAK}, "leads out of"),
        ("verify", {"code": RIGHT, "tests_file": "../outside.py"}, "leads out of"),
        ("verify", {"code_file": "pipe.py", "tests": WEAK}, "is no file"),
        ("audit_tests", {"code": WRONG, "tests": STRONG}, "needs a right program"),
        ("start_run", {"run": "run", "cycles": 1}, "does not take cycles; it takes run, config"),
        ("status", {"run": "linked"}, "leads out of"),
        ("status", {"run": "runs/new"}, "RAFT run; .*: runs/old"),
        ("stop", {"run": ".."}, "leads out of"),
        ("verdicts", {"run": "runs/old", "page": 99}, "the last one is 8"),
        ("verdicts", {"run": "runs/old", "cycle": 9}, "the last 5"),
        ("verdicts", {"run": "runs/old", "verdict": "good"}, "expected one of passed"),
    ],
)
def test_a_bad_call_is_refused_with_the_reason(call, tool, arguments, words):
    with pytest.raises(Refused, match=words):
        call(tool, **arguments)


def test_the_status_is_that_of_the_command_with_fewer_cycles(call, project, monkeypatch):
    monkeypatch.chdir(project)
    whole = json.loads(CliRunner().invoke(app, ["status", "runs/old", "--json"]).stdout)
    del whole["failures"]  # it names every failed task, which would fill an assistant's context
    assert (whole["state"], len(whole["results"])) == ("finished", 6)
    results = [whole["results"][cycle] for cycle in sorted({0, whole["best_cycle"], 3, 4, 5})]
    assert call("status", run="runs/old") == whole | {"results": results, "warnings": whole["warnings"][-3:]}


@pytest.mark.parametrize(("held_out", "file"), [(False, "verified"), (True, "eval_verified")])
def test_the_pages_have_every_verdict_of_a_kind_once(call, project, held_out, file):
    rows = [json.loads(line) for line in (project / f"runs/old/cycle_1_{file}.jsonl").read_text().splitlines()]
    ask = partial(call, "verdicts", run="runs/old", cycle=1, verdict="passed", held_out=held_out)
    listed = [row["id"] for page in range(ask()["pages"]) for row in ask(page=page + 1)["rows"]]
    assert listed == [row["id"] for row in rows if row["success"]]
    assert [row["id"] for row in ask(id=listed[-1])["rows"]] == listed[-1:]


def test_stop_reaches_a_run_that_somebody_else_started(call, project):
    with start_fake_driver(project / "runs/old") as driver:
        assert call("stop", run="runs/old")["state"] == "stopping"
    assert driver.returncode == -signal.SIGINT


@pytest.mark.parametrize(
    ("settings", "words"),
    [
        ({"prompts": "../tasks.jsonl"}, "leads out of"),
        ({"model": "link.py"}, "leads out of"),
        ({"prompts": "at-home.jsonl"}, "leads out of"),
        ({"evaluation": {"prompts": {"a": "../tasks.jsonl"}}}, "leads out of"),
        ({"replay": {"file": "../tasks.jsonl"}}, "leads out of"),
        ({"raft": {"teacher_answers": "../tasks.jsonl"}}, "leads out of"),
        ({"verifier": {"class": "double.py:Mine"}}, "verifier.type"),
        ({"model": {"trust_remote_code": True}}, "model.trust_remote_code"),
        ({"hardware": {"env": {"A": "b"}}}, "hardware.env"),
        ({"allow_weak": True}, "allow_weak"),
    ],
)
def test_settings_that_leave_the_bounds_are_refused_typed_or_in_a_file(project, home, monkeypatch, settings, words):
    monkeypatch.chdir(project)
    home.mkdir()
    (home / "at-home.jsonl").touch()
    (project / "run.yaml").write_text(json.dumps(settings))
    for config, typed in (("run.yaml", {}), ("", settings)):
        with pytest.raises(BadInput, match=words):
            start_run("runs/new", config, typed, dry_run=True, allow_weak=False)


def test_a_config_of_ours_may_set_what_an_assistant_may_not_add_to(project, monkeypatch):
    monkeypatch.chdir(project)
    ours = resolve_config("strix_halo.yaml", {})
    assert ours.config.hardware.env
    require_bounded_run(ours, allow_weak=False)
    with pytest.raises(BadInput, match=r"hardware\.env"):
        require_bounded_run(resolve_config("strix_halo.yaml", {"hardware.env.A": "b"}), allow_weak=False)


@pytest.mark.parametrize(("run", "words"), [("runs", "holds something else"), ("../run", "leads out of")])
def test_a_run_gets_no_folder_outside_or_with_other_things_in_it(project, monkeypatch, run, words):
    monkeypatch.chdir(project)
    with pytest.raises(BadInput, match=words):
        start_run(run, "", {}, dry_run=True, allow_weak=False)


@pytest.mark.parametrize(
    ("flags", "words"),
    [
        ("absent", "cannot work in absent"),
        ("--collect double.py", "expected a file named *.jsonl"),
        ("--tasks ../tasks.jsonl --collect ../tasks.jsonl", "would write fixed tests"),
    ],
)
def test_bad_flags_end_the_server_before_it_serves(project, monkeypatch, flags, words):
    monkeypatch.chdir(project)
    done = CliRunner().invoke(app, ["mcp", *flags.split()])
    assert done.exit_code == 2
    assert words in done.stderr


def test_a_call_without_end_is_ended_with_its_process_and_the_next_is_answered():
    async def play(workers):
        first = await workers.run(os.getpid)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(workers.run(signal.pause), 0.05)
        assert not Path(f"/proc/{first}").exists()
        assert await workers.run(partial(abs, -1)) == 1
        with pytest.raises(RunStopped, match="has ended; call again"):
            await workers.run(partial(os._exit, 1))
        with closing(Workers(1, 0.05)) as hasty, pytest.raises(RunStopped, match=r"no result within 0\.05 s"):
            await hasty.run(signal.pause)

    with closing(Workers(1, 600)) as workers:
        asyncio.run(play(workers))


def wait_for_status(call, run, is_reached):
    while not is_reached(status := call("status", run=run)):
        assert status["state"] in ("starting", "running"), status
        time.sleep(0.2)
    return status


@pytest.mark.long
def test_a_run_that_is_still_reading_its_inputs_outlives_the_client_and_can_be_stopped(tmp_path):
    os.mkfifo(tmp_path / "endless.jsonl")
    build_model(tmp_path / "model")
    settings = {"model": "model", "prompts": "endless.jsonl", "generation.max_new_tokens": 8}
    with connect(tmp_path) as call:
        assert "collected" not in call("verify", code=RIGHT, tests=STRONG, prompt="Double it.")
        with pytest.raises(Refused, match="prompts missing"):
            call("start_run", run="run")
        assert not (tmp_path / "run").exists()
        call("start_run", run="run", dry_run=False)
        assert "prompts missing" in wait_for_status(call, "run", lambda s: s["state"] == "stopped")["last_start"]
        assert call("start_run", run="run", settings=settings, dry_run=False)["folder"] == "run"
    with connect(tmp_path) as call:
        try:
            assert call("status", run="run")["state"] == "starting"
            with pytest.raises(Refused, match="another one is going on"):
                call("start_run", run="second", dry_run=False)
        finally:
            assert call("stop", run="run")["state"] == "stopping"
        assert "interrupted" in wait_for_status(call, "run", lambda s: s["state"] == "stopped")["last_start"]
