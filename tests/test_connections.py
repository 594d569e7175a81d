"""The commands connect only to the servers that they are given, and tell these nothing about their use.

A hook in every Python process lists each connection, and refuses all but those to the test's stand-ins. It cannot see
native code such as ONNX Runtime's, so for that the opt-outs are checked. tests/actors/test_contacts.py covers jobs.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from haloforge.core.usage_reports import OPT_OUTS
from haloforge.jobs.child import call_in_child
from tests.support.chat_service import serve_chat
from tests.support.hub import hub
from tests.support.hub_client import make_environment
from tests.support.paths import ROOT

HOOK = """
import os, sys

def watch(event, arguments):
    if event in ("socket.connect", "socket.sendto") and isinstance(arguments[1], tuple):
        host, port = arguments[1][:2]
    elif event == "socket.getaddrinfo":
        host, port = arguments[:2]
    else:
        return
    address = f"{host.decode() if isinstance(host, bytes) else host}:{port}"
    with open(os.environ["CONNECTIONS"], "a") as file:
        print(address, file=file)
    if address not in os.environ["ALLOWED"].split():
        raise ConnectionRefusedError(address)

sys.addaudithook(watch)
"""
TASK = {"prompt": "Print 4 in Python.", "language": "python", "test_cases": [{"input": "", "output": "4"}]}
DATA_SETS = {"ada/tasks": {"train.jsonl": json.dumps(TASK).encode()}}
COMMANDS = [
    "doctor",
    "verify answer.py --expect 4",
    "data answer ada/tasks --output answers.jsonl --url URL --model m",
    "data generate --topic python_testing --limit 1 --output topic.jsonl --url URL --model m",
    "data generate --tools schemas.json --limit 1 --output calls.jsonl --url URL --model m",
    "data generate --docs manual.md --library json --limit 1 --output docs.jsonl --url URL --model m",
    "benchmark run --tasks ada/tasks --output result.json --url URL --model m",
]


@pytest.fixture(autouse=True)
def place(tmp_path, home, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in [*OPT_OUTS, *(name for name in os.environ if name.lower().endswith("_proxy"))]:
        monkeypatch.delenv(name, raising=False)
    Path("answer.py").write_text("print(4)")
    Path("schemas.json").write_text('[{"name": "wipe"}]')
    Path("manual.md").write_text("# Reading\n\n`json.loads` reads a text.")


@pytest.fixture
def service(monkeypatch):
    with serve_chat(monkeypatch) as server:
        yield server


def run_watched(arguments, hub_url, *allowed_urls):
    """Run Python under the hook. Return its outcome, and the addresses that it tried to reach."""
    Path("hook").mkdir(exist_ok=True)
    Path("hook/sitecustomize.py").write_text(HOOK)
    connections = Path("connections.txt").absolute()
    connections.write_text("")
    variables = {
        **os.environ,
        **make_environment(hub_url, Path("hub").absolute()),
        "PYTHONPATH": f"{Path('hook').absolute()}:{ROOT}",
        "CONNECTIONS": str(connections),
        "ALLOWED": " ".join(urlsplit(url).netloc for url in allowed_urls),
    }
    done = subprocess.run([sys.executable, *arguments], env=variables, capture_output=True, text=True)
    return done, {f"http://{address}" for address in connections.read_text().split()}


def test_the_hook_lists_and_refuses_a_connection(service):
    program = f"import urllib.request; urllib.request.urlopen({service.url!r})"
    done, tried = run_watched(["-c", program], service.url)
    assert tried == {service.url}
    assert done.returncode
    assert not service.paths


@pytest.mark.long
@pytest.mark.parametrize("command", COMMANDS)
def test_a_command_reaches_only_the_servers_that_it_is_given(service, command):
    service.answer = lambda _: "```python\nprint(4)\n```"
    with hub(DATA_SETS) as server:
        arguments = ["-m", "haloforge", *command.replace("URL", service.url).split()]
        done, tried = run_watched(arguments, server.url, server.url, service.url)

    assert done.returncode in (0, 1), done.stdout + done.stderr
    assert tried == {url for url, word in ((service.url, "URL"), (server.url, "ada/tasks")) if word in command}
    # With its reports on, the hub's client adds the version of torch, and the coding agent that runs it.
    of_hubs_client = [agent for agent in server.user_agents if not agent.startswith("datasets/")]
    assert not [agent for agent in of_hubs_client if "torch/" in agent or "agent/" in agent]


@pytest.mark.long
def test_a_program_that_has_imported_datasets_before_us_reports_no_data_set(service):
    program = f"""
import datasets
datasets.config.S3_DATASETS_BUCKET_PREFIX = {service.url!r}  # where it sends its reports
from haloforge.judge.api.importers import read_prompts
print(len(read_prompts("ada/tasks")))
"""
    with hub(DATA_SETS) as server:
        done, tried = run_watched(["-c", program], server.url, server.url)
    assert (done.stdout, tried) == ("1\n", {server.url}), done.stderr


def test_a_job_that_is_called_from_python_has_the_opt_outs_and_its_caller_does_not():
    assert call_in_child(os.getenv, "ORT_DISABLE_TELEMETRY", quiet=True) == "1"
    assert "ORT_DISABLE_TELEMETRY" not in os.environ


def test_a_commands_child_processes_have_the_opt_outs():
    program = "import os; from haloforge.commands.entry import run_app; "
    program += "run_app(lambda: os.system('echo $ORT_DISABLE_TELEMETRY $HF_HUB_DISABLE_TELEMETRY'))"
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "1 1\n"
