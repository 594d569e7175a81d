"""Small projects to mine, and environments for them."""

from __future__ import annotations

import os
import shutil
import sys
import sysconfig
import venv
from contextlib import closing
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path

from typer.testing import CliRunner

from haloforge.core.records import Answer, Task
from haloforge.judge import sandbox
from haloforge.judge.kinds.project.placing import place_answer
from haloforge.judge.kinds.project.stored import read_project
from haloforge.judge.kinds.project.suites import SuitePool
from haloforge.judge.kinds.project.suites.base import TimeLimit
from haloforge.judge.tasks.prompts import read_prompts
from tests.support.cli import app
from tests.support.presets import add_presets
from tests.support.small_project import write_files

CALC = {
    "calc/__init__.py": "",
    "calc/prices.py": '''RATE = 0.25


def gross(net, count=1):
    """The price with taxes."""
    subtotal = net * count
    return subtotal + subtotal * RATE
''',
}
TEST = """import unittest
from calc.prices import gross

class Prices(unittest.TestCase):
    def test_gross(self):
        self.assertEqual(gross(8, 2), 20)
"""
"""For unittest, which starts quicker than pytest."""
PYTEST = ("pytest", "_pytest", "pluggy", "iniconfig", "packaging", "pygments", "py")


def make_environment(folder: Path, *packages: str) -> Path:
    """A virtual environment with these packages of ours, and none else. Returns its site-packages."""
    venv.EnvBuilder(symlinks=True).create(folder)
    site = folder / Path(sysconfig.get_path("purelib")).relative_to(sys.prefix)
    for name in packages:
        origin = Path(find_spec(name).origin)
        if origin.name == "__init__.py":
            shutil.copytree(origin.parent, site / name, copy_function=_link)
        else:
            _link(origin, site / origin.name)
        for info in origin.parents[1].glob(f"{name}-*.dist-info"):
            shutil.copytree(info, site / info.name)
    return site


def _link(source, target):
    try:
        os.link(source, target)
    except OSError:  # on another disk
        shutil.copy2(source, target)


def write_project(folder: Path, files: dict, *packages: str) -> Path:
    """With an environment in .venv."""
    make_environment(write_files(folder, files) / ".venv", *packages)
    return folder


def run_unwatched(task: Task, body: str) -> str:
    """The failure's message. It shows what a hack would find if it got past the watch."""
    project = read_project(task.place.project)
    placed = place_answer(Answer(body, task, as_it_stands=True), project.read_source(task.place.path), False)
    part = project.find_part(task.place.path)
    tests = [part.tests[number] for number in part.find_tests(task.place.path, placed.replaced)]
    with closing(SuitePool(1)) as suites, suites.borrow(project, part, sandbox.level()) as suite:
        original = place_answer(Answer(task.reference, task), project.read_source(task.place.path))
        assert suite.run(tests, original.edit, TimeLimit(10, 60)).status == "passed"
        return suite.run(tests, placed.edit, TimeLimit(10, 60)).message


@dataclass
class Mined:
    code: int
    said: str
    file: Path

    @property
    def tasks(self) -> list[Task]:
        assert self.code == 0, self.said
        return read_prompts(self.file, "refuse")

    def find(self, kind: str, function: str = "") -> Task:
        return next(t for t in self.tasks if t.metadata["category"] == kind and t.place.function.endswith(function))


def mine(project: Path, *flags: str, file: Path | None = None) -> Mined:
    file = file or project.parent / "mined" / "tasks.jsonl"
    options = add_presets({"--output": file, "--max-workers": 1}, flags)
    result = CliRunner().invoke(app, ["data", "mine", str(project), *options])
    assert isinstance(result.exception, SystemExit | None), result.exception
    return Mined(result.exit_code, " ".join(result.output.split()), file)
