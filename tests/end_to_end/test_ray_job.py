"""The README's `cluster/head.sh` and `ray job submit`, beside the Ray that another haloforge command has started.

Both use their default ports, because those are what could collide. Both orders of starting are tested.
tests/jobs/test_ending.py checks quickly which commands a job prints; here they are also run.
"""

from __future__ import annotations

import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from tests.support.whole_runs import count_cycles

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("actors")]

HEAD_PORTS = (6379, 8265)
COMMAND = """
import sys, ray
from haloforge.actors.cluster import connect

with connect("beside") as cluster:
    print(cluster.dashboard, flush=True)
    sys.stdin.read()
    print(ray.get(ray.remote(lambda: "still working").remote()))
"""


@pytest.fixture
def environment(tmp_path) -> Iterator[dict[str, str]]:
    """Gives the variables of a user who has typed the README's `export`, with a home and a token of their own."""
    for port in HEAD_PORTS:
        try:
            socket.create_server(("", port)).close()
        except OSError:
            pytest.skip(f"port {port}, which cluster/head.sh takes, is in use")
    with tempfile.TemporaryDirectory() as short:  # Ray's sockets need a short path
        variables = {name: value for name, value in os.environ.items() if not name.startswith("RAY_")}
        variables |= {"HOME": str(tmp_path), "HALOFORGE_HOME": str(tmp_path / "home"), "RAY_TMPDIR": short}
        variables |= {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "PYTHON": sys.executable}
        run(variables, "ray", "get-auth-token", "--generate")
        yield variables | {"RAY_AUTH_MODE": "token"}


def run(environment: dict[str, str], *command: str | Path, code: int = 0) -> str:
    done = subprocess.run(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    assert done.returncode == code, done.stdout[-4000:]
    return done.stdout


@contextmanager
def run_command_with_its_own_ray(environment: dict[str, str]) -> Iterator[None]:
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", COMMAND], env=environment, text=True, **pipes) as command:
        assert command.stdout.readline().startswith("http://127.0.0.1:")
        yield
        assert command.communicate()[0] == "still working\n"


@contextmanager
def run_head(environment: dict[str, str]) -> Iterator[list[str]]:
    """Gives the words that submit a job to this head and to no other Ray."""
    try:
        address = re.search(r"cluster/join\.sh (\S+)", run(environment, ROOT / "cluster/head.sh"))[1]
        yield ["ray", "job", "submit", "--address", address, "--"]
    finally:
        run(environment, ROOT / "cluster/stop.sh")


def test_a_head_that_starts_beside_a_command_runs_raft_as_a_job(environment, small_base, tmp_path):
    (tmp_path / "home").mkdir()
    for name in ("base", "prompts.jsonl", "heldout.jsonl", "run.yaml"):  # a job looks for its inputs there
        (tmp_path / "home" / name).symlink_to(small_base / name)
    files = ("--config=run.yaml", f"--output={tmp_path}/run")
    with run_command_with_its_own_ray(environment), run_head(environment) as submit:
        output = run(environment, *submit, "python", "-m", "haloforge.raft", *files, "--cycles=1")
    assert "using the running cluster" in output
    assert count_cycles(tmp_path / "run") == 1


def find_printed(output: str, before: str) -> str:
    return re.findall(rf"{before}\s+(.+)", output)[-1]


def test_the_commands_that_a_job_prints_work_as_printed(environment, small_base, tmp_path, monkeypatch):
    (mine := tmp_path / "my tasks").mkdir()
    for name in ("prompts.jsonl", "heldout.jsonl", "run.yaml"):
        shutil.copyfile(small_base / name, mine / name)
    raft = ("python", "-m", "haloforge.raft", f"--model={small_base}/base")
    with run_head(environment) as submit:
        monkeypatch.chdir(mine)
        unseen = run(environment, *submit, *raft, "--tasks=prompts.jsonl", "--dry-run", code=1)
        assert "dry run: " in run(environment, "sh", "-c", find_printed(unseen, "type there:"))
        ending = run(environment, ROOT / "cluster/submit.sh", *raft, "--config=run.yaml", "--cycles=1")
        monkeypatch.chdir(tmp_path)
        assert "greedy on 2 tasks: " in run(environment, "sh", "-c", find_printed(ending, "export:"))
        status = run(environment, "sh", "-c", find_printed(ending, "tables and timings:"))
        assert "using the running cluster" in run(environment, "sh", "-c", find_printed(status, "two more cycles:"))
    assert count_cycles(tmp_path / "home/models/raft") == 3


def test_a_command_that_starts_beside_a_head_leaves_it_taking_jobs(environment, capfd):
    with run_head(environment) as submit, run_command_with_its_own_ray(environment):
        assert "\n42\n" in run(environment, *submit, "python", "-c", "print(6 * 7)")
    assert "this command starts a second Ray" in capfd.readouterr().err
