"""A verdict on a mined task belongs to the environment that it was found in."""

from __future__ import annotations

import json
import shutil
import zipfile
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from haloforge.core.errors import MissingTool
from haloforge.judge.judge import Judge
from haloforge.judge.kinds.project.archives import MANIFEST
from haloforge.judge.kinds.project.stored import compute_digest, read_project
from haloforge.judge.tasks.bad_rows import BadRows
from haloforge.judge.tasks.writing import format_prompt_row
from tests.support.projects import mine, write_project
from tests.support.small_project import write_files

pytestmark = pytest.mark.xdist_group("rechecking")

CASE = "import unittest, shop\n{}\nclass T(unittest.TestCase):\n    def test(self):\n        self.assertEqual({})\n"
FILES = {
    "shop.py": "import rates\n\ndef taxed(n):\n    return n * rates.TAX\n\ndef double(n):\n    return n * 2\n\n"
    "def half(n):\n    return n // 2\n",
    "test_taxed.py": CASE.format("", "shop.taxed(2), 6"),
    "test_double.py": CASE.format("", "shop.double(4), 8"),
    "test_half.py": CASE.format("from rates import OLD", "shop.half(8), 4"),
}
RELEASES = {"1.0": "TAX = 3\nOLD = 1", "1.1": "TAX = 3\nOLD = 2", "2.0": "TAX = 4"}


def install(project, version):
    (site,) = project.glob(".venv/lib/*/site-packages")
    for old in site.glob("rates-*"):
        shutil.rmtree(old)
    write_files(site, {"rates.py": RELEASES[version], f"rates-{version}.dist-info/METADATA": ""})


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    project = write_project(tmp_path_factory.mktemp("rechecking") / "shop", FILES)
    install(project, "1.0")
    return project, {
        task.place.function: task for task in mine(project).tasks if task.metadata["category"] == "function"
    }


@pytest.fixture
def tasks(shop, tmp_path, monkeypatch):
    monkeypatch.setenv("HALOFORGE_HOME", str(tmp_path / "home"))
    install(shop[0], "1.0")
    return shop[1]


def judge(task, answer=None):
    """As a new command does."""
    with closing(Judge("auto", {"max_workers": 1}, cache=True)) as one:
        return one.judge_rows([format_prompt_row(task) | {"completion": answer or task.reference}])[0]


@pytest.mark.long
def test_a_cached_verdict_is_served_only_in_its_own_environment(shop, tasks):
    seen, answer = [], "return n * 3 * rates.OLD"
    for version in ("1.0", "1.0", "1.1", "2.0", "1.0"):
        install(shop[0], version)
        verdict = judge(tasks["taxed"], answer)
        seen.append((verdict.status, verdict.cached))
    assert seen == [("passed", False), ("passed", True), ("tests_failed", False), ("unknown", False), ("passed", True)]


def test_tasks_whose_tests_fail_or_are_gone_after_an_upgrade_are_left_out(shop, tasks):
    install(shop[0], "2.0")
    with closing(Judge("auto", {"max_workers": 1})) as one:
        left_out = one.check(list(tasks.values()), BadRows())
        assert left_out.keys() == {tasks["taxed"].id, tasks["half"].id}
        assert "rates 1.0 → 2.0" in left_out[tasks["taxed"].id]
        with pytest.raises(MissingTool, match="no task holds"):
            one.check([tasks["taxed"]], BadRows())


def test_mining_again_after_an_upgrade_records_anew(shop, tasks, tmp_path):
    file = tmp_path / "tasks.jsonl"
    shutil.copytree(Path(tasks["half"].place.project).parent, tmp_path / "tasks.project")
    install(shop[0], "2.0")
    assert {task.place.function for task in mine(shop[0], file=file).tasks} == {"double"}


def test_a_project_that_was_stored_without_versions_is_checked_and_works(shop, tasks, tmp_path):
    task = tasks["taxed"]
    with zipfile.ZipFile(task.place.project) as new:
        manifest = json.loads(new.read(MANIFEST)) | {"format": 1}
        notes = manifest.pop("notes")
        del manifest["parts"][0]["environment"]["versions"]
        path = tmp_path / f"{compute_digest(read_project(task.place.project).files, manifest)}.zip"
        with zipfile.ZipFile(path, "w") as old:
            old.writestr(MANIFEST, json.dumps(manifest | {"notes": notes}))
            for entry in new.infolist()[1:]:
                old.writestr(entry, new.read(entry))
    task = replace(task, place=replace(task.place, project=str(path)))
    assert judge(task).status == "passed"
    install(shop[0], "2.0")
    assert judge(task).status == "unknown"
