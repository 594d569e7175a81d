"""Workspaces, and environments that a project's own tool keeps elsewhere."""

from __future__ import annotations

import json
import os
import subprocess
import sys

import pytest

from haloforge.judge.kinds.project.layout import find_parts, find_root, list_members
from haloforge.judge.languages.python.interpreter import list_managed_environments
from tests.support.in_sandboxes import needs
from tests.support.projects import CALC, TEST, mine, write_project
from tests.support.small_project import write_files

MEMBERS = {f"libs/{name}/{manifest}": "" for name in "ab" for manifest in ("pyproject.toml", "package.json")}


@pytest.mark.parametrize(
    ("name", "text", "members"),
    [
        ("pyproject.toml", '[tool.uv.workspace]\nmembers = ["libs/*"]\nexclude = ["*/b"]', ["libs/a/pyproject.toml"]),
        ("package.json", '{"workspaces": ["./libs/b/"]}', ["libs/b/package.json"]),
        ("package.json", '{"workspaces": {"packages": ["libs/**", "!libs/a"]}}', ["libs/b/package.json"]),
        ("pnpm-workspace.yaml", "packages:\n  - 'libs/*'\n  - '!**/b'", ["libs/a/package.json"]),
        ("package.json", '{"workspaces": ["../*", "", 3, "a**"]}', []),
        ("pnpm-workspace.yaml", "packages: [", []),
    ],
)  # fmt: skip
def test_members_are_those_that_the_manifest_names(name, text, members, tmp_path):
    root = write_files(tmp_path / "top", MEMBERS | {name: text})
    assert list_members(root) == members
    assert [find_root((root / member).parent) for member in members] == [root] * len(members)


def test_a_member_without_tests_stays_with_the_tests_at_the_top():
    names = ["pyproject.toml", "a/pyproject.toml", "a/a.py", "a/test_a.py", "b/pyproject.toml", "b/b.py"]
    members = ["a/pyproject.toml", "b/pyproject.toml"]
    assert find_parts(names, members) == [("a", "python")]
    assert find_parts([*names, "tests/test_b.py"], members) == [(".", "python"), ("a", "python")]


@pytest.mark.parametrize("asked", [".", "shop"])
def test_a_members_tests_run_from_its_folder_and_see_a_sibling_of_its_namespace(asked, tmp_path):
    prices = CALC["calc/prices.py"].replace("RATE = 0.25", "from acme.rates import RATE")
    files = {
        "pyproject.toml": '[tool.uv.workspace]\nmembers = ["shop", "rates"]',
        "rate.txt": "0.25",
        "rates/pyproject.toml": "",
        "rates/src/acme/rates/__init__.py": "RATE = float(open('../rate.txt').read())",
        "shop/pyproject.toml": "",
        "shop/src/acme/prices/__init__.py": prices,
        "shop/tests/test_prices.py": TEST.replace("calc.", "acme."),
    }
    mined = mine(write_project(tmp_path / "top", files) / asked, "--limit=1", file=tmp_path / "tasks.jsonl")
    assert [task.place.path for task in mined.tasks] == ["shop/src/acme/prices/__init__.py"]


def test_an_editable_package_of_a_namespace_is_seen_outside_of_a_workspace(tmp_path):
    project = write_project(tmp_path / "calc", {**CALC, "tests/test_prices.py": "import acme.rates\n" + TEST})
    other = write_files(tmp_path / "other/src", {"acme/rates/__init__.py": ""})
    write_files(next(project.glob(".venv/lib/*/site-packages")), {"other.pth": str(other)})
    assert mine(project, "--limit=1").tasks


def test_an_editable_member_with_nothing_but_helpers_for_tests_is_seen(tmp_path):
    files = {"tests/utils/src/acme/test/__init__.py": "", "tests/test_prices.py": "import acme.test\n" + TEST}
    project = write_project(tmp_path / "calc", CALC | files)
    write_files(next(project.glob(".venv/lib/*/site-packages")), {"utils.pth": str(project / "tests/utils/src")})
    assert mine(project, "--limit=1").tasks


@pytest.mark.long
@needs("javascript")
def test_a_node_member_gets_the_build_of_its_sibling_and_not_its_own(tmp_path):
    files = {
        ".gitignore": "dist\nnode_modules\n",
        "package.json": json.dumps({"workspaces": ["a", "b"], "scripts": {"test": "pnpm -r run test"}}),
        "a/package.json": json.dumps({"name": "a", "main": "dist/index.js"}),
        "a/dist/index.js": "exports.rate = 3;",
        "b/package.json": json.dumps({"name": "b", "dependencies": {"a": "1"}, "scripts": {"test": "node --test"}}),
        "b/dist/index.js": "the original",
        "b/index.js": 'exports.fee = (n) => {\n  return n * require("a").rate + 1;\n};\n',
        "b/b.test.js": 'const test = require("node:test");\n'
        'test("fee", () => require("assert").equal(require("./index").fee(2), 7));',
    }
    root = write_files(tmp_path / "top", files)
    (root / "node_modules").mkdir()
    (root / "node_modules/a").symlink_to("../a")
    mined = mine(root, "--limit=1")
    assert (len(mined.tasks), "not stored: a/dist/index.js" in mined.said, "b/dist" in mined.said) == (1, True, False)


def test_falling_back_to_haloforges_python_is_said_and_a_database_is_told_apart(tmp_path, monkeypatch, caplog):
    for name in ("VIRTUAL_ENV", "CONDA_PREFIX"):
        monkeypatch.delenv(name, raising=False)
    test = TEST + "    def test_stored(self):\n        raise OSError('psycopg: connection failed, port 5432')\n"
    project = write_files(tmp_path / "calc", {**CALC, "test_prices.py": test})
    mined = mine(project, "--limit=1", "--test-command=python -m unittest")
    assert "haloforge's own Python" in mined.said + caplog.text
    assert "1 need a database server" in mined.said


TOOLS = {
    "poetry==2.1.3": ("[tool.poetry]\npackage-mode = false", [("env", "use", sys.executable)]),
    "pdm==2.25.4": ('[project]\nname = "a"\nversion = "1"',
                    [("venv", "create", sys.executable), ("use", "-f", "--first")]),
    "pipenv==2025.0.4": ("", [("--python", sys.executable)]),
    "hatch==1.16.2": ('[project]\nname = "a"\nversion = "1"\n[tool.hatch.envs.default]\nskip-install = true',
                      [("env", "create")]),
}  # fmt: skip


@pytest.mark.long
@pytest.mark.parametrize("requirement", TOOLS)
def test_the_environment_is_the_one_that_the_projects_tool_has_made(requirement, tmp_path, monkeypatch):
    manifest, commands = TOOLS[requirement]
    subprocess.run(
        [sys.executable, "-m", "uv", "venv", "-q", "--no-project", "-p", sys.executable, tmp_path / "tool"], check=True
    )
    wanted = [requirement, "virtualenv<21"]  # this Hatch fails with later ones
    subprocess.run([sys.executable, "-m", "uv", "pip", "install", "-q", "-p", tmp_path / "tool", *wanted], check=True)
    home = tmp_path / "home"
    for name in ("XDG_CACHE_HOME", "XDG_DATA_HOME", "XDG_CONFIG_HOME", "XDG_STATE_HOME", "WORKON_HOME"):
        monkeypatch.setenv(name, str(home))
    monkeypatch.setenv("PATH", f"{tmp_path}/tool/bin:{os.environ['PATH']}")
    monkeypatch.setenv("PDM_VENV_IN_PROJECT", "false")
    monkeypatch.setenv("PDM_CHECK_UPDATE", "false")
    monkeypatch.delenv("VIRTUAL_ENV", raising=False)
    project = write_files(tmp_path / "a", {"pyproject.toml": manifest})
    for words in commands:
        subprocess.run([requirement.partition("=")[0], *words], cwd=project, check=True)
    monkeypatch.setenv("VIRTUAL_ENV", sys.prefix)
    assert [one.is_relative_to(home) for one in list_managed_environments(project)] == [True]
