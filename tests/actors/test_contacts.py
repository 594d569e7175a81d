"""A Ray that haloforge starts, and the jobs on it, contact nobody, also not through a proxy.

Each Ray runs in a network namespace that has only loopback. There, a hook in every Python process records and refuses
each look-up of another host, and each connection to the proxy, before it is made.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile

import pytest

from haloforge.core.usage_reports import OPT_OUTS
from tests.support.paths import ROOT

pytestmark = pytest.mark.internals("ray")

PROXY = "proxy.invalid"
HOOK = """
import os, socket, sys

def refuse_other_hosts(event, arguments):
    if event == "socket.connect" and arguments[0].type == socket.SOCK_STREAM and isinstance(arguments[1], tuple):
        host = arguments[1][0]
    elif event in ("socket.getaddrinfo", "socket.gethostbyname"):
        host = arguments[0]
    else:
        return
    if host and host not in ("localhost", "::1", "::", "0.0.0.0", socket.gethostname()) and host[:4] != "127.":
        with open(os.environ["REFUSED"], "a") as file:
            print(host, file=file)
        raise ConnectionRefusedError(host)

sys.addaudithook(refuse_other_hosts)
"""
OWN_RAY = """
import contextlib, os, sys, time, ray
from haloforge.actors import cluster, ray_internals

if "--as-ray-is" in sys.argv:
    ray_internals.prevent_usage_reports = contextlib.nullcontext
with cluster.connect("contacts"):
    print(ray.get(ray.remote(lambda: 6 * 7).remote()))
    print("opt-out:", ray.get(ray.remote(lambda: os.getenv("ORT_DISABLE_TELEMETRY")).remote()))
    time.sleep(2)
"""
HEAD = f"""
trap '{ROOT}/cluster/stop.sh' EXIT
{ROOT}/cluster/head.sh --node-ip-address=127.0.0.2 && {ROOT}/cluster/submit.sh python -c '
import os; print(6 * 7, "opt-out:", os.getenv("ORT_DISABLE_TELEMETRY"))'
"""


def run_isolated(tmp_path, *command, **more_variables):
    """Runs the command with an empty home, and returns its outcome and the hosts that it tried to reach."""
    isolate = ["unshare", "--map-root-user", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "-"]
    if not shutil.which("ip") or subprocess.run([*isolate, "true"]).returncode:
        pytest.skip("a network namespace needs root, and iproute2")
    home, refused = tmp_path / "home", tmp_path / "refused"
    home.mkdir()
    refused.touch()
    (tmp_path / "sitecustomize.py").write_text(HOOK)
    variables = {name: one for name, one in os.environ.items() if not name.lower().endswith("_proxy")}
    variables = {name: one for name, one in variables.items() if name not in OPT_OUTS}
    variables = {name: one for name, one in variables.items() if not name.startswith("RAY_")} | more_variables
    variables |= {"HOME": str(home), "REFUSED": str(refused), "PYTHONPATH": f"{tmp_path}:{ROOT}"}
    with tempfile.TemporaryDirectory() as short:  # Ray's sockets need a short path
        variables |= {"RAY_TMPDIR": short, "PYTHON": sys.executable, "HALOFORGE_HOME": str(tmp_path / "results")}
        done = subprocess.run([*isolate, *command], env=variables, cwd=home, capture_output=True, text=True)
    assert not (home / "ray_bootstrap_config.yaml").exists()
    return done, set(refused.read_text().split())


def list_refused_hosts(tmp_path, *command, **more_variables):
    done, hosts = run_isolated(tmp_path, *command, **more_variables)
    assert "42" in done.stdout.split(), done.stdout + done.stderr
    assert "opt-out: 1" in done.stdout, "Ray's workers and jobs have the opt-outs of native libraries"
    return hosts


PROXIES = dict.fromkeys(("http_proxy", "https_proxy"), f"http://{PROXY}:3128")


def test_a_commands_own_ray_contacts_nobody(tmp_path):
    assert list_refused_hosts(tmp_path, sys.executable, "-c", OWN_RAY, **PROXIES) == set()


@pytest.mark.long
def test_a_head_and_a_job_for_it_contact_nobody(tmp_path):
    assert list_refused_hosts(tmp_path, "bash", "-c", HEAD, **PROXIES) == set()


@pytest.mark.long
def test_fine_tuning_raft_and_an_export_contact_nobody(tmp_path, small_base):
    work = tmp_path / "work"
    work.mkdir()
    for name in ("base", "prompts.jsonl", "heldout.jsonl", "data.jsonl", "run.yaml"):
        (work / name).symlink_to(small_base / name)
    # The sandbox needs a second user, which this namespace lacks.
    (work / "reward.py").write_text(
        "def length(completions, **_):\n    return [len(str(one)) % 2 for one in completions]"
    )
    commands = (
        "sft train --model=base --data=data.jsonl --epochs=1 --output=sft",
        "raft train --config=run.yaml --verifier=reward.py:length --cycles=1 --output=raft",
        "export raft --format=merged --output=merged",
    )
    script = " && ".join([f"cd {work}", *(f"{sys.executable} -m haloforge {command}" for command in commands)])
    done, hosts = run_isolated(tmp_path, "bash", "-c", script, **PROXIES)

    assert (work / "merged/config.json").exists(), done.stdout + done.stderr
    assert hosts == set()


@pytest.mark.long
def test_ray_as_it_is_would_ask_cloud_metadata_services(tmp_path):
    assert "metadata.google.internal" in list_refused_hosts(tmp_path, sys.executable, "-c", OWN_RAY, "--as-ray-is")
