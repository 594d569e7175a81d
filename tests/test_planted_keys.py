"""Made-up keys are planted wherever one can stand, and searched for in all that is written, sent or printed.

Commands, loop, verifiers, folders and reports are the real ones. Ray, engine, trainer and the server are fakes.
"""

from __future__ import annotations

import base64
import contextlib
import gzip
import json
import re
import subprocess
import sys
from pathlib import Path
from urllib.parse import quote

import pytest
import yaml
from typer.testing import CliRunner

from haloforge import build_sql_prompt
from haloforge.config import flatten
from haloforge.core import secrecy
from haloforge.evaluation.verifier_settings import build_verifier_arguments
from haloforge.improve.folder import ImproveFolder
from haloforge.jobs import raft_setup
from haloforge.judge.verifiers import get_verifier
from haloforge.progress.listeners import ProgressFile, closing_progress
from haloforge.progress.stages import ListenerGroup
from haloforge.run.loop.run import RaftRun
from haloforge.run.reports import tracking
from tests.support.chat_service import serve_chat
from tests.support.cli import app
from tests.support.fakes import FakeGenerator, FakeTrainer, FakeVerifier
from tests.support.shop import make_task, write_database
from tests.support.tiny_models import build_model

VERIFIER = """
from haloforge.judge.verifiers import Verifier, VerifyResult

class Quoting(Verifier):
    def __init__(self, api_key, service, **rest):
        super().__init__(**rest)
        self.said = f"{api_key} at {service['url']}"

    def verify(self, code, task=None):
        return VerifyResult(code.startswith("good"), float(code.startswith("good")), self.said, self.said)
"""
SETTINGS = {
    "hardware": {"env": {"HF_TOKEN": "madeup-env", "HTTPS_PROXY": "http://ada:madeup@proxy.invalid"}},
    "verifier": {
        "type": "quoting.py:Quoting",
        "args": {"api_key": "madeup-argument", "service": {"url": "https://judge.invalid/?token=madeup"}},
    },
    "model": {"chat_template_kwargs": {"access_token": "madeup-variable"}},
    "generation": {"max_new_tokens": 16},
}
DATABASE = """
CREATE TABLE account (name, access_key, openaiKey, "Session ID", hobby, extra);
INSERT INTO account VALUES
  ('Ada', 'madeup-a1', 'madeup-b1', 'madeup-c1', 'likes tea', 'madeup0madeup0madeup0a'),
  ('Bo', 'madeup-a2', 'madeup-b2', 'madeup-c2', 'use hf_madeup123', 'madeup1madeup1madeup1a'),
  ('Cy', NULL, NULL, NULL, 'likes coffee', 'madeup');
CREATE TABLE api_keys (owner, value);
INSERT INTO api_keys VALUES ('Ada', 'madeup-d1');
CREATE TABLE settings (key, value);
INSERT INTO settings VALUES ('stripeKey', 'madeup-e1'), ('mail', '{"token": "madeup"}'), ('colour_theme', 'dark');
"""


@pytest.fixture(autouse=True)
def place(tmp_path, monkeypatch, home):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(secrecy, "_noted", set())
    monkeypatch.setenv("HALOFORGE_API_KEY", "madeup-shell")
    rows = [{"id": f"t{n}", "prompt": f"Print {n} in Python.", "language": "python"} for n in range(3)]
    Path("tasks.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    Path("quoting.py").write_text(VERIFIER)
    Path("given.yaml").write_text(yaml.safe_dump(SETTINGS))


def invoke(*words, code=0):
    """Run a command, and keep what it prints as a file."""
    done = CliRunner().invoke(app, words)
    assert done.exit_code == code, (done.output, done.exception)
    with Path("printed.txt").open("a") as file:
        file.write(done.output)
    return done.output


def read_unpacked(file):
    text = file.read_bytes().decode(errors="replace")
    parts = re.findall(r'id="packed-[\w-]+">([^<]*)<', text)
    return text + "".join(gzip.decompress(base64.b64decode(part)).decode() for part in parts)


def find_leaks():
    files = (file for file in Path().rglob("*") if file.is_file() and file.name != "given.yaml")
    return sorted(str(file) for file in files if "madeup" in read_unpacked(file) and file.parent.name != "secrets")


class FileTracker:
    def open(self, folder, settings, id):
        Path("tracked.json").write_text(json.dumps(settings))
        return "id"

    def log(self, *_):
        pass

    close = log


@pytest.fixture
def given(monkeypatch):
    """The configs that runs were set up with, on fakes in place of Ray's actors."""
    configs = []

    @contextlib.asynccontextmanager
    async def set_up_run(config, prepared, folder, *_):
        configs.append(config)
        verifier, pool = get_verifier(config.verifier.type, **build_verifier_arguments(config)), FakeVerifier()

        async def verify(sample, task):
            return verifier.verify_batch([sample.text], [task])[0]

        pool.verify = verify
        folder.statistics["run"]["base"] = prepared.start.base_dir
        raft_setup._record_identity(folder, prepared.identity(config), config, prepared, {})
        listeners = ListenerGroup(ProgressFile(folder.path), *tracking.start_trackers(config, folder.path))
        with closing_progress(listeners):
            ports = (FakeGenerator(), pool, FakeTrainer())
            yield RaftRun(config, folder, prepared.tasks, prepared.held_out, *ports, progress=listeners)

    monkeypatch.setattr(raft_setup, "set_up_run", set_up_run)
    monkeypatch.setattr(tracking, "require_extra", lambda _: None)
    monkeypatch.setitem(tracking.TRACKERS, "wandb", FileTracker)
    build_model(Path("model"))
    return configs


def test_a_run_and_its_report_have_no_key_and_the_run_resumes_with_all_of_them(given):
    train = ("raft", "train", "--output=run", "--debug")
    first = (*train, "--config=given.yaml", "--model=model", "--prompts=tasks.jsonl", "--set=watching.trackers=[wandb]")
    invoke("config", "show", "--config=given.yaml")
    invoke(*first, "--dry-run")
    invoke(*first, "--cycles=1")
    invoke(*train, "--cycles=2")
    assert (given[1].hardware.env, given[1].verifier) == (SETTINGS["hardware"]["env"], given[0].verifier)
    assert "verifier.args.api_key" in invoke(*train, "--set=verifier.args.api_key=madeup-other", code=2)
    invoke(*train, "--set=hardware.env.A_TOKEN=[madeup-list]", code=2)
    invoke(*train, "--set=hardware.env.A_TOKEN=madeup: [", code=2)
    invoke("status", "run")
    invoke("report", "run", "--output=report.html")
    assert "[hidden] at https://judge.invalid" in read_unpacked(Path("report.html"))
    assert "model.name" in Path("tracked.json").read_text()
    assert find_leaks() == []


def test_a_run_of_an_earlier_release_has_a_report_without_its_keys_and_resumes(given):
    invoke(
        "raft", "train", "--output=run", "--config=given.yaml", "--model=model", "--prompts=tasks.jsonl", "--cycles=1"
    )
    Path("run/resolved_config.yaml").write_text(yaml.safe_dump(given[0].model_dump(mode="json")))
    stored = json.loads((file := Path("run/raft_statistics.json")).read_text())
    stored["run"]["identity"]["verifier"]["args"] = SETTINGS["verifier"]["args"]
    file.write_text(json.dumps(stored))
    (file := Path("run/cycle_1_verified.jsonl")).write_text(file.read_text().replace("[hidden] at", "madeup-argument"))
    secrecy._noted.clear()
    invoke("report", "run", "--output=report.html")
    invoke("raft", "train", "--output=run", "--cycles=2")
    assert [name for name in find_leaks() if not name.endswith(".jsonl")] == [], "only its verdicts stay as they are"


def test_a_benchmark_and_its_comparison_have_no_key(monkeypatch):
    path, login = "madeup0madeup0madeup0a", base64.b64encode(b"ada:madeup/login").decode()
    said = f"denied: madeup-shell, {quote('madeup+query==')}, madeup/login, madeup-field, Basic {login}, /{path}"
    with serve_chat(monkeypatch) as service:
        monkeypatch.setenv("HALOFORGE_API_KEY", "madeup-shell")
        route = f"/{path}/v1/chat/completions"
        url = service.url.replace("://", "://ada:madeup%2Flogin@") + f"/{path}/v1?anything=madeup%2Bquery=="
        run = ("benchmark", "run", "--tasks=tasks.jsonl", "--model=m", f"--url={url}", "--config=given.yaml", "--debug")
        run += ("--request=api_key=madeup-field", "--set=hardware.env={A_TOKEN: madeup-typed}")
        service.routes[route] = lambda _: (401, said)
        assert "denied" in invoke(*run, "--output=refused.json", code=3)
        for answer in ("good", "bad"):
            service.routes[route] = lambda _, answer=answer: answer
            invoke(*run, f"--output={answer}.json")
        invoke(*run, "--output=bad.json", "--request=api_key=madeup-other", code=2)
    invoke("benchmark", "compare", "good.json", "bad.json", "--output=compared.html")
    assert "[hidden] at" in Path("compared.html").read_text()
    assert find_leaks() == []
    assert login not in Path("printed.txt").read_text()
    assert not Path("home/secrets").exists()


def test_no_key_of_a_database_reaches_a_prompt_or_a_verdict():
    write_database(database := Path("app.sqlite").absolute(), DATABASE)
    prompt = build_sql_prompt(database, "Who has madeup-a1?").removesuffix("madeup-a1?")
    assert "madeup" not in prompt
    assert all(shown in prompt for shown in ("'Ada'", "'likes tea'", "'colour_theme'", "'dark'"))
    for reference, answer in (
        ("SELECT name FROM account", "SELECT name || access_key FROM account"),
        ("SELECT access_key FROM account", "SELECT hobby FROM account"),
        ("SELECT * FROM api_keys", "SELECT * FROM settings"),
    ):
        details = get_verifier("sql", copies=False).verify(answer, make_task(database, reference)).details
        assert "[hidden]" in details
        assert "madeup" not in details


def test_the_folder_of_improve_has_no_key_and_its_steps_get_all_of_them():
    build_model(Path("model"))
    folder, typed = ImproveFolder(Path("night")), flatten(SETTINGS) | {"model.name": "model"}
    request = {"source": "tasks.jsonl", **typed}
    folder.create(request, typed)
    (folder.run / "cycle_1_final").mkdir(parents=True)
    assert folder.resume(request).verifier.args == SETTINGS["verifier"]["args"]
    assert find_leaks() == []


def test_the_traceback_of_a_crash_has_no_key():
    crash = "import os; from haloforge.progress.terminal import exit_on_error\nwith exit_on_error():\n"
    crash += "  raise KeyError(os.environ['HALOFORGE_API_KEY'])"
    assert (
        "KeyError: '[hidden]'" in subprocess.run([sys.executable, "-c", crash], capture_output=True, text=True).stderr
    )
