"""No verdict outlives a package that its tests import: not in the cache, in an output file, or in a running judge."""

from __future__ import annotations

import json
from contextlib import closing
from pathlib import Path

import pytest
from typer.testing import CliRunner

from haloforge.core.errors import MissingTool
from haloforge.judge import judge as judge_module
from haloforge.judge.judge import Judge
from haloforge.judge.provenance.stamps import stamp_files
from haloforge.judge.sandbox import canaries
from haloforge.judge.verifiers.installed import stamp_libraries
from haloforge.judge.verifiers.toolchain import has_tool
from tests.support.cli import app

ROW = {
    "id": "vat",
    "language": "javascript",
    "tests": 'assert.strictEqual(vat(), require("rates").vat);',
    "completion": "function vat() { return 25; }",
}
needs_node = pytest.mark.skipif(not has_tool("node"), reason="needs node")


@pytest.fixture(autouse=True)
def place(tmp_path, home, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("NODE_PATH", str(tmp_path / "packages"))
    Path("rows.jsonl").write_text(json.dumps(ROW) + "\n")


def install(vat):
    """The version stays the same, as when a package is edited in place."""
    package = Path("packages/rates")
    package.mkdir(parents=True, exist_ok=True)
    (package / "package.json").write_text('{"name": "rates", "version": "1.0.0"}')
    (package / "index.js").write_text(f"exports.vat = {vat}")


def verify(*options):
    return CliRunner().invoke(app, ["verify", "rows.jsonl", *options], catch_exceptions=False)


@needs_node
@pytest.mark.long
@pytest.mark.parametrize("options", [(), ("--output=out.jsonl",)])
def test_neither_a_pass_nor_a_failure_outlives_a_package(options):
    exit_codes = []
    for vat in (25, 7, 25):
        install(vat)
        exit_codes.append(verify(*options).exit_code)
    assert exit_codes == [0, 1, 0]
    assert "0 in" in verify(*options).output if options else "1 from the cache" in verify().output


@needs_node
def test_a_judge_that_goes_on_running_notices_an_update(monkeypatch):
    monkeypatch.setattr(judge_module, "LIBRARY_CHECK_S", 0.0)
    install(25)
    with closing(Judge("node")) as judge:
        assert judge.judge_rows([ROW])[0].success
        install(7)
        assert not judge.judge_rows([ROW])[0].success


def test_jars_and_mounts_count_but_not_the_commands_own_output_in_a_mount(tmp_path, monkeypatch):
    monkeypatch.setenv("CLASSPATH", str(tmp_path / "jars/*"))
    for folder in ("jars", "include"):
        Path(folder).mkdir()

    def stamp():
        return stamp_libraries({"mounts": [str(tmp_path / "include")]}, leave_out=(f"{tmp_path}/include/out.",))

    stamps = [stamp()]
    for file in ("include/out.jsonl", "include/rates.h", "jars/rates.jar"):
        Path(file).write_text("new")
        stamps.append(stamp())
    assert [stamps.index(stamp) for stamp in stamps] == [0, 0, 2, 3]


def test_a_stamp_follows_links_to_folders_also_in_a_circle(tmp_path):
    install(1)
    Path("linked").mkdir()
    Path("linked/rates").symlink_to(tmp_path / "packages/rates")
    Path("packages/rates/loop").symlink_to(tmp_path / "linked")
    before = stamp_files(["linked"])
    install(22)
    assert stamp_files(["linked"]) != before


@pytest.mark.few(1)
@pytest.mark.parametrize("source", ["def reward(completions, **_): return [1]", "def reward(completion): return 1"])
def test_a_function_that_runs_no_code_needs_no_sandbox(monkeypatch, source):
    monkeypatch.setattr(canaries, "_answers", dict.fromkeys((False, True), MissingTool("no sandbox works here")))
    Path("graded.py").write_text(source)
    Path("rows.jsonl").write_text(json.dumps({"prompt": "Say yes.", "completion": "yes"}) + "\n")
    assert verify(f"--verifier={Path.cwd()}/graded.py:reward", "--output=out.jsonl").exit_code == 0
    assert "no sandbox works here" in verify().output
