"""`make test-all`: each test is in one part, and a part goes on where it was."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from tests.parts import PARTS, digest_sources, run_part, select
from tests.support.in_sandboxes import wait_until
from tests.support.paths import ROOT
from tests.support.processes import alive

SUITE = """
import pathlib, pytest

def note(name):
    with open("called", "a") as file:
        print(name, file=file)

@pytest.mark.xdist_group("one")
def test_passes():
    note("passes")

def test_is_mended():
    note("mended")
    assert pathlib.Path("mended").exists()

def test_skips():
    note("skips")
    pytest.skip()
"""


def test_each_file_of_tests_is_in_exactly_one_part():
    def list_files(path):
        path = ROOT / path.removeprefix("--ignore=")
        assert path.exists(), f"tests/parts.py names {path}"
        return {path} if path.is_file() else set(path.rglob("test_*.py"))

    found: list[Path] = []
    for part in PARTS:
        ignored = [word for word in select(part) if word.startswith("--ignore=")]
        taken = set().union(*(list_files(word) for word in select(part) if word not in ignored))
        found += taken.difference(*map(list_files, ignored))
    assert sorted(found) == sorted(list_files("tests"))


@pytest.mark.parametrize("workers", ["0", pytest.param("1", marks=pytest.mark.long)])
def test_only_what_has_not_passed_runs_again(tmp_path, workers):
    (tmp_path / "test_suite.py").write_text(SUITE)
    command = [sys.executable, "-m", "pytest", "-p", "xdist.plugin", "-p", "tests.support.resuming", "--passed=passed"]
    environment = {**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}

    def run():
        (tmp_path / "called").write_text("")
        done = subprocess.run([*command, "-n", workers, "--dist=loadgroup"], cwd=tmp_path, env=environment)
        return done.returncode, sorted((tmp_path / "called").read_text().split())

    assert run() == (1, ["mended", "passes", "skips"])
    (tmp_path / "mended").touch()
    assert run() == (0, ["mended", "skips"])
    assert run() == (0, ["skips"])


def test_a_change_of_the_source_starts_anew_and_a_run_or_bytecode_does_not(tmp_path):
    for name in ("haloforge/__pycache__", "runs"):
        (tmp_path / name).mkdir(parents=True)
    (tmp_path / "haloforge/a.py").write_text("1")
    first = digest_sources(tmp_path)
    (tmp_path / "haloforge/__pycache__/a.pyc").write_text("1")
    (tmp_path / "runs/log").write_text("1")
    assert digest_sources(tmp_path) == first
    (tmp_path / "haloforge/a.py").write_text("2")
    assert digest_sources(tmp_path) != first


def test_the_scheduled_workflow_runs_every_part():
    workflow = yaml.safe_load((ROOT / ".github/workflows/test-all.yml").read_text())
    assert sorted(workflow["jobs"]["part"]["strategy"]["matrix"]["part"]) == sorted(PARTS)


@pytest.mark.long
def test_a_part_names_its_skips_and_fails_if_it_has_nothing_else(tmp_path, monkeypatch):
    monkeypatch.setitem(PARTS, "small", (str(tmp_path),))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    suite = "import pytest\npytestmark = pytest.mark.long\ndef test_a(): pytest.skip('no tool')\ndef test_b(): pass\n"
    (tmp_path / "test_suite.py").write_text(suite)
    for arguments, wanted in ((["-k", "not test_b"], False), ([], True)):
        passed, lines = run_part("small", tmp_path / "record", ["-c", os.devnull, f"--rootdir={tmp_path}", *arguments])
        assert (passed, lines.splitlines()[1:]) == (wanted, ["  1 skipped: no tool"])


@pytest.mark.long
@pytest.mark.parametrize("start", ["", "def test_a(): "], ids=["file", "test"])
def test_with_require_a_skip_fails_unless_its_reason_is_allowed(tmp_path, monkeypatch, start):
    (tmp_path / "test_a.py").write_text(f"import pytest\n{start}pytest.importorskip('absent_package')\n")
    (tmp_path / "test_b.py").write_text("def test_b(): pass\n")
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    command = [sys.executable, "-m", "pytest", "-p", "tests.conftest", "--require"]
    assert subprocess.run(command, cwd=tmp_path).returncode != 0
    assert subprocess.run([*command, "--may-skip=absent_package"], cwd=tmp_path).returncode == 0


def test_without_micromamba_the_tests_under_a_newer_python_fail(tmp_path):
    (tmp_path / "dirname").symlink_to(shutil.which("dirname"))
    command = [shutil.which("bash"), ROOT / "toolbox/newer-python.sh"]
    done = subprocess.run(command, env={"PATH": str(tmp_path), "HOME": str(tmp_path)}, capture_output=True, text=True)
    assert (done.returncode, "micromamba" in done.stderr) == (2, True)


def test_a_run_ends_with_the_tests_that_started_it(tmp_path):
    (tmp_path / "endless.py").write_text("import os, time\nprint(os.getpid(), flush=True)\ntime.sleep(600)")
    start = (
        "import pathlib, sys; from tests.support.whole_runs import command;"
        "print(command(pathlib.Path(sys.argv[1]), module='endless').stdout.readline())"
    )
    pid = int(subprocess.check_output([sys.executable, "-c", start, tmp_path], cwd=ROOT))
    wait_until(lambda: not alive(pid), seconds=20)
