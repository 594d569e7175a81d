"""Joining a cluster: what is refused, what is uploaded, and what the scripts do without one."""

from __future__ import annotations

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from haloforge import config as schema
from haloforge.actors import cluster, connection_checks, working_dir
from haloforge.actors.base_models import ModelStore
from haloforge.actors.cluster import connect
from haloforge.actors.connection_checks import check_port_free, check_reachable
from haloforge.actors.folders import read_folder
from haloforge.actors.ray_internals import list_packed_files
from haloforge.actors.working_dir import check_size
from haloforge.config import ClusterBlock, RaftConfig
from haloforge.core.errors import BadInput, RunStopped
from haloforge.core.fingerprints import fingerprint
from haloforge.migrations.models import fingerprint_by_sizes
from haloforge.model.checkpoint import ensure_permanent_folder
from tests.support.paths import ROOT
from tests.support.tiny_models import change_last_weight

SCRIPTS = sorted((ROOT / "cluster").glob("*.sh"))


@pytest.fixture
def listening():
    """Ports of listeners: one that answers as a web server does, one that never says anything."""
    servers = [socket.create_server(("127.0.0.1", 0)) for _ in range(2)]

    def answer() -> None:
        connection, _ = servers[0].accept()
        connection.recv(100)
        connection.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")
        connection.close()

    threading.Thread(target=answer, daemon=True).start()
    yield [server.getsockname()[1] for server in servers]
    for server in servers:
        server.close()


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return server.getsockname()[1]


def test_an_address_that_does_not_answer_is_refused_with_what_to_do_before_ray_waits_for_it(monkeypatch):
    monkeypatch.delenv("RAY_ADDRESS", raising=False)
    monkeypatch.setattr("ray.init", lambda **_: pytest.fail("ray.init waits for minutes"))
    port = free_port()
    with (
        pytest.raises(BadInput, match=rf"127\.0\.0\.1:{port} \(cluster.address\).*head.sh"),
        connect("refused", ClusterBlock(address=f"127.0.0.1:{port}")),
    ):
        pass


@pytest.mark.parametrize("address", ["http://10.0.0.1:8265", "10.0.0.1", "10.0.0.1:ray", "ray://10.0.0.1:10001"])
def test_an_address_of_another_shape_is_told_which_is_wanted(address):
    with pytest.raises(BadInput, match=r"RAY_ADDRESS is .*but must be host:port"):
        check_reachable(address, "RAY_ADDRESS")


def test_a_port_that_is_not_rays_is_told_from_one_that_is(listening, monkeypatch):
    web, silent = listening
    with pytest.raises(BadInput, match=r"not Ray's own port.*not the dashboard's"):
        check_reachable(f"127.0.0.1:{web}", "cluster.address")
    monkeypatch.setattr(connection_checks, "CONNECT_TIMEOUT_S", 0.3)
    with pytest.raises(BadInput, match="no Ray cluster answers"):
        check_reachable(f"127.0.0.1:{silent}", "cluster.address")


def test_a_dashboard_port_in_use_is_refused_by_its_number_before_ray_starts(listening, monkeypatch):
    monkeypatch.delenv("RAY_ADDRESS", raising=False)
    check_port_free(free_port())
    with (
        pytest.raises(BadInput, match=rf"cluster.dashboard_port {listening[0]}: "),
        connect("refused", ClusterBlock(dashboard_port=listening[0])),
    ):
        pass


def fails_to_start(started, times):
    """As ray.init does on a machine that is too busy: some processes run already, and an Exception comes."""

    def init(**options):
        started.append((subprocess.Popen(["sleep", "600"]), Path(options["_temp_dir"])))
        if len(started) > times:
            return "Ray's context"
        raise Exception("The current node timed out during startup. This could happen because some of the raylet …")

    return init


def test_a_ray_that_does_not_start_is_taken_down_and_started_once_more(monkeypatch, caplog):
    started = []
    monkeypatch.setattr(cluster.ray, "init", fails_to_start(started, 1))
    assert cluster._start_local({}) == "Ray's context"
    (first, folder), (second, its_folder) = started
    assert first.wait(5) == -signal.SIGKILL
    assert not folder.exists()
    assert second.poll() is None
    assert its_folder.is_dir()
    second.kill()
    (line,) = [record.message for record in caplog.records if record.levelname == "WARNING"]
    assert "(The current node timed out during startup): trying once more" in line


def test_a_ray_that_does_not_start_twice_ends_the_run_in_one_line(monkeypatch):
    started = []
    monkeypatch.delenv("RAY_ADDRESS", raising=False)
    monkeypatch.setattr(cluster.ray, "init", fails_to_start(started, 2))
    with (
        pytest.raises(RunStopped, match=r"^Ray did not start on this machine.*second try.*again later.*$"),
        connect("x"),
    ):
        pass
    assert [process.wait(5) for process, _ in started] == [-signal.SIGKILL] * 2


def test_the_uploaded_working_directory_has_no_environments_models_or_runs(tmp_path):
    for name in (".gitignore", ".rayignore"):
        shutil.copy(ROOT / name, tmp_path)
    there = ("haloforge/a.py", "configs/b.yaml", "prompts.jsonl")
    kept_back = (".venv/lib/x.so", "venv/lib/x.so", "models/m/w.safetensors", "runs/r/rows.jsonl", "a/__pycache__/x")
    for name in (*there, *kept_back):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text("x")
    found = {str(path.relative_to(tmp_path)) for path in list_packed_files(tmp_path)}
    assert found == {*there, ".gitignore", ".rayignore"}


def test_this_checkout_is_a_small_working_directory():
    found = list_packed_files(ROOT)
    assert ROOT / "haloforge/raft.py" in found
    assert sum(found.values()) < 16 * working_dir.MIB, "something large is in none of .gitignore and .rayignore"


def test_too_large_a_working_directory_is_refused_with_the_largest_files(tmp_path, monkeypatch):
    monkeypatch.setattr("ray._private.runtime_env.packaging.GCS_STORAGE_MAX_SIZE", 3 * working_dir.MIB)
    (tmp_path / "weights.bin").write_bytes(bytes(4 * working_dir.MIB))
    (tmp_path / "small.py").write_text("")
    with pytest.raises(BadInput, match=r"at most 3 MiB.*\n  4\.0 MiB  .*weights\.bin"):
        check_size(tmp_path)
    assert check_size(tmp_path, excludes=["*.bin"]) == "1 files, 0.0 MiB"


def model(folder: Path) -> Path:
    folder.mkdir(parents=True)
    (folder / "config.json").write_text('{"model_type": "qwen2"}')
    (folder / "model.safetensors").write_bytes(os.urandom(1000))
    return folder


def test_a_model_is_found_where_it_is_or_received_whole_and_then_found(tmp_path, home):
    here = model(tmp_path / "here")
    store = ModelStore(fingerprint(here))
    assert store.find(str(here)) == str(here), "a node that sees the driver's folder needs no copy"
    assert store.find(str(tmp_path / "elsewhere")) is None
    store.expect()
    for chunk in read_folder(here):
        store.receive(chunk)
        assert store.find(str(tmp_path / "elsewhere")) is None, "half a model is none"
    there = Path(store.finish())
    assert there == home / "cache/models" / fingerprint(here)
    assert (there / "model.safetensors").read_bytes() == (here / "model.safetensors").read_bytes()
    assert store.find(str(tmp_path / "elsewhere")) == str(there)
    assert [p.name for p in there.parent.iterdir()] == [there.name]
    change_last_weight(there)
    assert store.find(str(model(tmp_path / "other"))) is None, "neither the path nor the cache has these weights"


def test_a_model_that_did_not_arrive_whole_is_not_put_in_place(tmp_path, home):
    here = model(tmp_path / "here")
    store = ModelStore(fingerprint(here))
    store.expect()
    store.receive(next(read_folder(here)))
    with pytest.raises(OSError, match="arrived incomplete"):
        store.finish()
    assert list((home / "cache/models").iterdir()) == []


def test_a_model_that_came_with_a_job_is_kept_where_it_stays(tmp_path, home, monkeypatch):
    in_copy, outside = model(tmp_path / "copy/mine/base"), model(tmp_path / "outside")
    monkeypatch.chdir(tmp_path / "copy")
    assert ensure_permanent_folder(str(in_copy)) == str(in_copy), "outside a job everything stays"
    job = {"runtime_env": {"working_dir": "gcs://_ray_pkg_1.zip"}}
    monkeypatch.setenv("RAY_JOB_CONFIG_JSON_ENV_VAR", json.dumps(job))
    kept = Path(ensure_permanent_folder(str(in_copy)))
    assert kept == home / "cache/models" / fingerprint(in_copy)
    assert dict(read_folder(kept)) == dict(read_folder(in_copy))
    assert ensure_permanent_folder("mine/base") == str(kept)
    assert ensure_permanent_folder(str(outside)) == str(outside)
    monkeypatch.setenv("RAY_JOB_CONFIG_JSON_ENV_VAR", json.dumps({"runtime_env": {}}))
    assert ensure_permanent_folder(str(in_copy)) == str(in_copy), "without --working-dir the folder is the user's own"


def test_a_job_never_gets_a_cached_copy_of_other_weights(tmp_path, home, monkeypatch):
    first, second = model(tmp_path / "copy/first"), model(tmp_path / "copy/second")
    shutil.copytree(first, home / "cache/models" / fingerprint_by_sizes(second))  # as an earlier release kept it
    monkeypatch.chdir(tmp_path / "copy")
    monkeypatch.setenv("RAY_JOB_CONFIG_JSON_ENV_VAR", json.dumps({"runtime_env": {"working_dir": "gcs://1.zip"}}))
    for sent in (first, second, first):
        kept = Path(ensure_permanent_folder(str(sent)))
        assert dict(read_folder(kept)) == dict(read_folder(sent))
        change_last_weight(kept)


def test_the_config_for_two_machines_loads():
    found = schema.load(RaftConfig, ROOT / "configs/two_machines.yaml")
    assert found.verifiers.count is None
    assert found.placement.generator_node is None


# ── the scripts ─────────────────────────────────────────────────────────────────────────────────────────────────────


def script(name: str, *arguments: str, home: Path, **environment: str) -> subprocess.CompletedProcess[str]:
    variables = {"PATH": os.environ["PATH"], "HOME": str(home), "PYTHON": sys.executable, **environment}
    return subprocess.run(
        [str(ROOT / "cluster" / name), *arguments], env=variables, cwd=home, capture_output=True, text=True
    )


@pytest.mark.parametrize("file", SCRIPTS, ids=lambda file: file.name)
def test_scripts_are_sound(file):
    check = ["shellcheck", "-x", "-P", str(ROOT)] if shutil.which("shellcheck") else ["bash", "-n"]
    done = subprocess.run([*check, str(file)], capture_output=True, text=True, cwd=ROOT)
    assert done.returncode == 0, done.stdout + done.stderr


def test_without_a_token_joining_and_submitting_say_how_to_get_it(tmp_path):
    for name, argument in (("join.sh", "10.0.0.1"), ("submit.sh", "python")):
        done = script(name, argument, home=tmp_path)
        assert done.returncode == 2
        assert "no token here" in done.stderr
        assert "auth_token" in done.stderr


def test_joining_what_does_not_answer_says_so_before_anything_is_installed(tmp_path):
    done = script("join.sh", f"127.0.0.1:{free_port()}", home=tmp_path, RAY_AUTH_TOKEN="0" * 64)
    assert done.returncode == 2
    assert "nothing answers at 127.0.0.1" in done.stderr


def test_a_head_on_a_port_in_use_is_refused_by_its_number(tmp_path, listening):
    done = script("head.sh", "--node-ip-address=127.0.0.1", f"--port={listening[1]}", home=tmp_path)
    assert done.returncode == 2
    assert f"port {listening[1]} on 127.0.0.1 is in use" in done.stderr


@pytest.mark.long
def test_a_head_makes_its_token_where_rays_variable_says(tmp_path):
    token, ports = tmp_path / "keys/token", (f"--port={free_port()}", f"--dashboard-port={free_port()}")
    try:
        began = script("head.sh", "--num-cpus=1", *ports, home=tmp_path, RAY_AUTH_TOKEN_PATH=str(token))
    finally:
        script("stop.sh", home=tmp_path)
    assert began.returncode == 0, began.stdout + began.stderr
    assert (len(token.read_text()), token.stat().st_mode & 0o777) == (64, 0o600)


def test_the_python_on_the_path_serves_where_there_is_no_environment(tmp_path):
    shutil.copytree(ROOT / "cluster", tmp_path / "cluster")
    variables = {"PATH": f"{Path(sys.executable).parent}:{os.defpath}", "HOME": str(tmp_path)}
    subprocess.run([tmp_path / "cluster/head.sh", "--help"], env=variables, check=True)


@pytest.mark.few(1)
@pytest.mark.parametrize("folder", [socket.gethostname(), ""], ids=["this host's", "an earlier version's"])
def test_stop_ends_what_is_recorded_and_nothing_else(tmp_path, folder):
    assert "nothing that" in script("stop.sh", home=tmp_path).stdout
    record = tmp_path / ".haloforge/cluster" / folder / "ray.pid"
    record.parent.mkdir(parents=True)
    with subprocess.Popen(["sleep", "60"]) as other, subprocess.Popen(["sleep", "60"]) as ours:
        record.write_text(f"{other.pid} 12345\n")  # the number of a process that has ended, given to another since
        assert "had ended already" in script("stop.sh", home=tmp_path).stdout
        assert other.poll() is None
        started = Path(f"/proc/{ours.pid}/stat").read_text().rpartition(") ")[2].split()[19]
        record.write_text(f"{ours.pid} {started}\n")
        assert "has ended" in script("stop.sh", home=tmp_path).stdout
        assert ours.wait(5) == -15
        assert other.poll() is None
        other.kill()
    assert not record.exists()


@pytest.mark.parametrize(("noted", "stays"), [("10.0.0.1:6379", False), ("10.0.0.1:7000", True)])
def test_stop_takes_its_own_address_from_where_ray_init_would_wait_for_it(tmp_path, noted, stays):
    state = tmp_path / ".haloforge/cluster" / os.uname().nodename
    for file, text in {state / "ray.pid": "999999999 1\n", state / "address": "10.0.0.1:6379"}.items():
        state.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
    (tmp_path / "ray").mkdir()
    (address_file := tmp_path / "ray/ray_current_cluster").write_text(noted)
    script("stop.sh", home=tmp_path, RAY_TMPDIR=str(tmp_path))
    assert address_file.exists() == stays


@pytest.mark.long
def test_a_machine_that_has_python_and_the_checkout_alone_joins_with_the_heads_ray(tmp_path):
    """Both on this machine, with homes and ports of their own; tests/end_to_end/test_two_hosts.py has two hosts."""
    left_out = shutil.ignore_patterns(".venv", ".git", ".mypy_cache", "__pycache__", "runs", "models")
    shutil.copytree(ROOT, tmp_path / "checkout", symlinks=True, ignore=left_out)
    head, second = tmp_path / "head", tmp_path / "second"
    for home in (head, second):
        home.mkdir()
    began = script("head.sh", "--num-cpus=1", f"--port={free_port()}", f"--dashboard-port={free_port()}", home=head)
    assert began.returncode == 0, began.stdout + began.stderr
    address = began.stdout.partition("cluster/join.sh ")[2].split()[0]
    shutil.copytree(head / ".ray", second / ".ray")
    kinds = ("node-manager-port", "object-manager-port", "dashboard-agent-grpc-port", "runtime-env-agent-port")
    kinds += ("metrics-export-port", "dashboard-agent-listen-port")
    # Not `free_port()`: while join.sh installs, the kernel may give such a port to another socket.
    ports = [f"--{kind}={port}" for port, kind in enumerate(kinds, start=6390)]
    ports += ["--min-worker-port=12002", "--max-worker-port=12999"]
    environment = {"PATH": f"{sys.base_prefix}/bin:{os.environ['PATH']}", "HOME": str(second)}  # the head's Python
    environment |= {name: value for name, value in os.environ.items() if name.startswith(("PIP_", "UV_"))}
    joining = [tmp_path / "checkout/cluster/join.sh", address, "--num-cpus=1", *ports]
    try:
        joined = subprocess.run(joining, env=environment, cwd=second, capture_output=True, text=True)
    finally:
        stopping = [tmp_path / "checkout/cluster/stop.sh"]
        second_stop = subprocess.run(stopping, env=environment, capture_output=True, text=True)
        head_stop = script("stop.sh", home=head)
    assert joined.returncode == 0, joined.stdout + joined.stderr
    assert "installing Ray" in joined.stdout
    assert "same as the head" in joined.stdout
    assert f"works for {address}" in joined.stdout
    assert "has ended" in second_stop.stdout
    assert "has ended" in head_stop.stdout
