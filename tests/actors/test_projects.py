"""A node's side of the way that a stored project takes. tests/actors/test_pool.py has who gets its tasks."""

from __future__ import annotations

import shutil
from pathlib import Path

from haloforge.judge.kinds.project import sending
from haloforge.judge.kinds.project.stored import read_project
from haloforge.judge.verifiers import get_verifier
from tests.support.projects import CALC, TEST, mine, write_project


def test_a_node_without_the_drivers_folder_verifies_with_what_it_was_sent(tmp_path, monkeypatch):
    monkeypatch.setenv("HALOFORGE_HOME", str(tmp_path / "home"))
    mined = mine(write_project(tmp_path / "calc", {**CALC, "tests/test_prices.py": TEST}), "--limit=1")
    (task,) = mined.tasks
    path = task.place.project
    needs, content = read_project(path).list_needs(), Path(path).read_bytes()
    shutil.rmtree(mined.file.parent)
    assert sending._check_node(path, needs) == ("", False)
    sending._store(path, content)
    assert sending._check_node(path, needs) == ("", True)
    assert get_verifier("auto", max_workers=1).verify(task.reference, task).success
    assert sending._find_failing(path) == [[]]
    monkeypatch.setenv("HALOFORGE_HOME", str(tmp_path / "other"))
    sending._store(path, content)
    (site,) = tmp_path.glob("calc/.venv/lib/*/site-packages")
    (site / "other.pth").write_text("import unittest; unittest.TestCase.assertEqual = None")  # no version shows it
    assert sending._find_failing(path) == [[0]]
    shutil.rmtree(tmp_path / "calc/.venv")
    assert sending._check_node(path, needs)[0].startswith(str(tmp_path / "calc/.venv"))
