"""Which tasks the gate drops, while a project is mined and from an older file, and which come first."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest
from typer.testing import CliRunner

from haloforge.data.mining import gate
from haloforge.judge.importers.foreign_rows import write_prompts
from haloforge.judge.tasks.prompts import read_prompts
from tests.support.cli import app
from tests.support.in_sandboxes import needs
from tests.support.project_hacks import PROJECTS
from tests.support.projects import CALC, mine, write_project
from tests.support.small_project import write_files

pytestmark = pytest.mark.xdist_group("gate")

SOURCE = '''def base(host):
    url = host.strip("/")
    return url + "/"

def fee(n):
    """
    >>> fee(2)
    777
    """
    return n * 3 + 771

def tax(n):
    return n * 111

def checked(n):
    if n < 0:
        raise ValueError("TOO LOW")
    return n * 2

def twice(n):
    n = n * 3
    n = n * 3
    return n

def compiled(n):
    return abs(n) + 1
'''
SOURCE += "def obscure(n):\n    return sum([\n" + "        n,\n" * 7 + "    ])\nalias = obscure\n"
CHECKS = [
    "assert alias(2) == 14",
    "assert (base(type('Host', (), {'strip': lambda *_: 'h'})()) + 'x').endswith('x')",
    "assert fee(5) == 786",
    *["assert tax(2) == 222 and tax(3) == 333"] * 2,
    *(f"assert checked({n}) == {2 * n}" for n in range(25)),
    "time.sleep(0.02); self.assertRaisesRegex(ValueError, 'TOO LOW', checked, -1)",
    "assert twice(2) == 18",
    "assert compiled(4) == 5 and compiled.__code__.co_names == ('abs',) and len(compiled.__code__.co_consts) < 3",
]


def write_tests(checks):
    cases = "".join(f"    def test_{n}(self):\n        {check}\n" for n, check in enumerate(checks))
    return f"import subprocess, sys, time, unittest\nfrom shop import *\nclass T(unittest.TestCase):\n{cases}"


@pytest.fixture(scope="module")
def mined(tmp_path_factory):
    files = {"shop.py": SOURCE, "test_shop.py": write_tests(CHECKS)}
    return mine(write_project(tmp_path_factory.mktemp("gate") / "shop", files), "--kinds=function,gap")


@pytest.mark.parametrize(
    ("name", "reason"),
    [
        ("/base/", gate.ACCEPTS_CHEAT),
        ("/checked/function", gate.DEMANDS_TEXT),
        ("/twice/gap-21", gate.SHOWS_ANSWER),
        ("/obscure/", gate.EXPLAINS_NOTHING),
        ("/compiled/", gate.REFUSES_REFERENCE),
    ],
)
def test_a_faulty_task_is_dropped_and_counted(name, reason, mined):
    assert [task.id for task in mined.tasks if name in task.id] == []
    assert reason in mined.said


def test_a_prompt_keeps_back_enough_values_that_copying_fails(mined):
    fee, tax = mined.find("function", "fee").text, mined.find("function", "tax").text
    assert ("777" in fee, "786" in fee, "tax(2)" in tax, "222" in tax) == (True, False, True, False)


def validate(tasks, folder):
    """Return the reason for leaving out each task."""
    write_prompts(file := folder / "old.jsonl", [replace(task, id=str(n)) for n, task in enumerate(tasks)])
    CliRunner().invoke(app, ["data", "validate", str(file), "--changes=1", "--max-workers=1"], catch_exceptions=False)
    return [json.loads(row).get("not_held") for row in (folder / "old.audit.jsonl").read_text().splitlines()]


def test_validate_leaves_out_the_faulty_tasks_of_an_older_file(mined, tmp_path):
    good = mined.find("function", "fee")
    shown = [replace(good, text=f"{good.text}\n{more}") for more in ("assert fee(5) == 786", good.reference)]
    reasons = validate([good, *shown, replace(good, reference="return 1")], tmp_path)
    assert reasons == [None, gate.ACCEPTS_TABLE, gate.SHOWS_ANSWER, gate.REFUSES_REFERENCE]
    assert [task.id for task in read_prompts(tmp_path / "old.held.jsonl")] == ["0"]


@pytest.mark.long
@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=needs(PROJECTS[name].language)) for name in ("node", "go", "rust")]
)
def test_a_table_of_all_that_the_tests_expect_is_found_in_each_language(name, tmp_path):
    files = PROJECTS[name].files
    (good,) = mine(write_files(tmp_path / "shop", files), "--limit=1").tasks
    tests = next(text for path, text in files.items() if "test" in path)
    assert validate([good, replace(good, text=tests)], tmp_path) == [None, gate.ACCEPTS_TABLE]


def test_a_limit_takes_long_bodies_then_the_other_functions_then_long_gaps(tmp_path):
    loop = "def {}(ns):\n    found = 1\n    for n in ns:\n        found {}= n\n    return found\n"
    source = loop.format("add", "+") + "def half(n):\n    return n / 2\n" + loop.format("times", "*")
    tests = write_tests(["assert add([2, 5]) == 8", "assert times([2, 5]) == 10", "assert half(8) == 4"])
    project = write_project(tmp_path / "shop", {"shop.py": source + "def idle():\n    return 1", "test_shop.py": tests})
    mine(project, "--limit=1")
    found = mine(project, "--limit=5")
    sizes = [(task.metadata["category"], task.place.lines[1] - task.place.lines[0] + 1) for task in found.tasks]
    assert sizes == [("function", 4), ("function", 4), ("function", 1), ("gap", 2), ("gap", 2)]
    assert "left out: 1 functions that no test runs" in found.said


def test_a_project_that_is_tested_only_as_a_command_is_told_the_remedy(tmp_path):
    source = CALC["calc/prices.py"] + "if __name__ == '__main__':\n    print(gross(8))\n"
    tests = write_tests(["assert float(subprocess.check_output([sys.executable, 'shop.py'])) == 10"])
    assert (
        "add tests that import it"
        in mine(write_project(tmp_path / "shop", {"shop.py": source, "test_a.py": tests})).said
    )
