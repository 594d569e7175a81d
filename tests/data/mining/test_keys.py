"""A project's keys reach no prompt, reference, verdict or stored copy. All keys here are made up."""

from __future__ import annotations

import zipfile
from contextlib import closing
from dataclasses import replace

import pytest

from haloforge import migrations
from haloforge.data.files import write_rows
from haloforge.data.mining import preparing
from haloforge.judge.importers.sources.files import read_rows
from haloforge.judge.judge import Judge
from haloforge.judge.kinds.project.keys import StandIns
from haloforge.judge.kinds.project.stored import _read_archive
from tests.support.projects import mine, write_project

KEYS = ("sk-madeup0123456789abcdef", "madeup-hunter2", "madeup-from-the-shell")
SOURCE = f"""API_KEY = "{KEYS[0]}"

def headers(user):
    name = user.strip().lower()
    return [name[:8], API_KEY]

def log_in(user):
    password = "{KEYS[1]}"
    return user.upper() + ":" + password

def count_ones():
    return API_KEY.count("1") + API_KEY.count("2")
"""
TESTS = f"""import unittest, pay

class T(unittest.TestCase):
    def test_short(self):
        self.assertEqual(pay.headers(" Ada "), ["ada", "{KEYS[0]}"])
    def test_long(self):
        self.assertEqual(pay.headers("Bartholomew")[0], "bartholo")
    def test_nine(self):
        self.assertEqual(pay.headers("Abcdefghi")[0], "abcdefgh")
    def test_log_in(self):
        self.assertEqual(pay.log_in("ada"), "ADA:{KEYS[1]}")
    def test_computes_with_the_key(self):
        self.assertEqual(pay.count_ones(), 2)
"""
FLAGS = ("--kinds=function", f"--env=SHOP_TOKEN_SECRET={KEYS[2]}")


@pytest.fixture
def project(tmp_path):
    return write_project(tmp_path / "shop", {"pay.py": SOURCE, "test_pay.py": TESTS})


def judge(row, answer, folder):
    place = row["place"] | {"project": str(folder / row["place"]["project"])}
    with closing(Judge("auto", {"max_workers": 1})) as one:
        return one.judge_rows([row | {"place": place, "completion": answer}])[0]


def test_mining_stores_no_key_and_asks_for_none(project):
    mined = mine(project, *FLAGS)
    assert [task.place.function for task in mined.tasks] == ["headers"]
    assert "keys and passwords replaced by stand-ins: 3" in mined.said
    assert "places that hold a key or password" in mined.said

    with zipfile.ZipFile(mined.tasks[0].place.project) as archive:
        stored = b"".join(map(archive.read, archive.namelist())).decode()
    assert "API_KEY = " in stored
    assert "madeup" not in stored + mined.file.read_text() + mined.said


def test_tasks_that_were_stored_with_their_keys_are_read_and_judged_without_them(project, monkeypatch):
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(preparing, "StandIns", lambda *_: StandIns({}))
        earlier_release.setattr(preparing, "STAND_INS_NOTE", "unused")
        earlier_release.setattr(migrations, "PROJECT", replace(migrations.PROJECT, steps=migrations.PROJECT.steps[:1]))
        earlier_release.setattr("haloforge.judge.kinds.project.stored.find_stand_ins", lambda *_: StandIns({}))
        mined = mine(project, *FLAGS)
    _read_archive.cache_clear()
    assert KEYS[0] in mined.file.read_text()

    tasks = {task.place.function: task for task in mined.tasks}
    rows = {row["place"]["function"]: row for _, row in read_rows(mined.file, "tasks")}
    assert "madeup" not in repr(tasks)
    write_rows(mined.file.with_name("copy.jsonl"), rows.values(), mined.file.parent)
    assert "madeup" not in mined.file.with_name("copy.jsonl").read_text()

    folder = mined.file.parent
    assert judge(rows["headers"], tasks["headers"].reference, folder).status == "passed"
    failed = judge(rows["headers"], "return [API_KEY[3:]]", folder)
    assert failed.status == "tests_failed"
    assert "madeup" not in repr(failed)

    outdated = judge(rows["count_ones"], tasks["count_ones"].reference, folder)
    assert outdated.status == "unknown"
    assert "its keys are replaced by stand-ins" in outdated.details
