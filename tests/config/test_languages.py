"""The paths of a user's language mean the same files from any working directory."""

from __future__ import annotations

import json

import pytest

from haloforge import config as schema
from haloforge.config import RaftConfig, SftConfig
from haloforge.core.errors import BadInput


@pytest.fixture
def team(tmp_path, monkeypatch):
    """The config's folder, with tools and with what a trial by hand has left. The working directory is another."""
    for name in ("bin/vm", "vm", "interp.py", "lib/std.my", "run", "main", "main.my", "main.bc", "out", "a.out"):
        file = tmp_path / "team" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch()
    monkeypatch.chdir(tmp_path)
    return tmp_path / "team"


def read(team, kind=RaftConfig, **fields):
    (team / "my.yaml").write_text(json.dumps({"languages": {"my": {"file": "main.my", **fields}}}))
    return schema.load(kind, team / "my.yaml").languages["my"]


@pytest.mark.parametrize(
    ("fields", "run", "mounts"),
    [
        ({"run": "./bin/vm run {file}"}, "TEAM/bin/vm run {file}", []),
        ({"run": "python3 interp.py main.my"}, "python3 TEAM/interp.py main.my", ["TEAM/interp.py"]),
        ({"run": "python3 misspelt.py {file}"}, "python3 TEAM/misspelt.py {file}", ["TEAM/misspelt.py"]),
        ({"run": "vm -L lib {file}", "mounts": ["lib"]}, "vm -L TEAM/lib {file}", ["TEAM/lib"]),
        ({"run": "vm {file} /dev/stdin ."}, "vm {file} /dev/stdin .", []),
        ({"build": "cc {file}", "run": "./a.out"}, "./a.out", []),
        ({"build": "ghc {file}", "run": "./main"}, "./main", []),
        ({"build": "sh -c 'cc -o out {file}'", "run": "./out"}, "./out", []),
        ({"build": "./vm compile {file}", "run": "./vm main.bc"}, "TEAM/vm main.bc", []),
    ],
)
def test_a_relative_path_begins_at_the_config_unless_the_build_makes_that_file(team, fields, run, mounts):
    language = read(team, **fields)
    assert language.run.replace("'", "").replace(str(team), "TEAM") == run
    assert [path.replace(str(team), "TEAM") for path in language.mounts] == mounts


def test_stored_languages_mean_the_same_in_another_folder(team, monkeypatch):
    language = read(team, SftConfig, run="python3 interp.py {file}", mounts=["lib"])
    monkeypatch.chdir("/")
    assert RaftConfig(languages={"my": language.model_dump()}).languages["my"] == language


def test_a_tool_in_an_ended_jobs_working_directory_is_found_in_ours(team):
    gone = "/tmp/ray/session_1/runtime_resources/working_dir_files/_ray_pkg_0a1b"
    stored = {"file": "main.my", "run": f"{gone}/team/bin/vm {{file}}", "mounts": [f"{gone}/team/lib"]}
    language = RaftConfig(languages={"my": stored}).languages["my"]
    assert language == read(team, run="./bin/vm {file}", mounts=["lib"])


@pytest.mark.parametrize(
    ("fields", "words"),
    [({}, r"languages\.my\.run: Field required"), ({"run": "x", "mount": []}, r"unknown key 'languages\.my\.mount'")],
)
def test_a_missing_or_misspelt_field_is_named(team, fields, words):
    with pytest.raises(BadInput, match=words):
        read(team, **fields)
