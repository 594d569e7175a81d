"""What haloforge uses of pytest's private parts, in the installed release and in the ends of the range it allows."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from tests.support.paths import ROOT

pytestmark = pytest.mark.internals("pytest")

CASE = "import pytest, unittest\n\nclass TestAdd(unittest.TestCase):\n    def test_a(self):\n"
SUITES = {
    "parameters": "import pytest\n\n@pytest.mark.parametrize('a', [1, 2])\n"
    "def test_a(a):\n    assert add(a, 1) == a + 1\n",
    "fixtures": "import pytest\n\n@pytest.fixture(params=[1, 2])\ndef a(request, tmp_path):\n"
    "    yield request.param\n\ndef test_a(a, capsys):\n    print(add(a, 1))\n"
    "    assert capsys.readouterr().out == f'{a + 1}\\n'\n",
    "coroutine": "import pytest\n\n@pytest.fixture\nasync def a():\n    return 1\n\n"
    "@pytest.mark.usefixtures('tmp_path')\nasync def test_a(a):\n    assert add(a, 1) == 2\n",
    "marks": "import pytest\n\n@pytest.mark.skip\ndef test_a():\n    assert add(1, 1) == 0\n\n"
    "@pytest.mark.xfail(strict=True)\ndef test_b():\n    assert add(1, 1) == 9\n\n"
    "def test_c():\n    assert add(1, 1) == 2\n",
    "subtests": f"{CASE}        for i in range(3):\n            with self.subTest(i=i):\n"
    "                self.assertEqual(add(i, 1), i + 1)\n",
}
"""Name → tests of `add`, of every kind that pytest calls in a way of its own."""
CHECKS = {"parameters": 2, "fixtures": 2, "coroutine": 1, "marks": 1, "subtests": 1}
JUDGE = """
import json, sys
import pytest
from haloforge.core.records import Task
from haloforge.judge.verifiers import get_verifier

found = {"release": pytest.__version__}
verifier = get_verifier("pytest", max_workers=1)
for name, tests in json.loads(sys.argv[1]).items():
    task = Task(name, "", "python", tests=tests, tests_kind="python")
    results = [verifier.verify(f"def add(a, b):\\n    return a {sign} b\\n", task, as_it_stands=True) for sign in "+-"]
    found[name] = [[r.status, r.passed, r.total, r.error] for r in results]
print(json.dumps(found))
"""


def verdicts(tmp_path: Path, release: str = "") -> dict[str, object]:
    """Of SUITES, by this pytest or by another release."""
    path = [str(ROOT)]
    if release:
        target = str(tmp_path / release)
        install = [sys.executable, "-m", "pip", "install", "--quiet", "--target", target, f"pytest=={release}"]
        subprocess.run(install, check=True)
        path.insert(0, target)
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(path), "HALOFORGE_HOME": str(tmp_path)}
    command = [sys.executable, "-c", JUDGE, json.dumps(SUITES)]
    done = subprocess.run(command, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    found: dict[str, object] = json.loads(done.stdout)
    return found


def check(found: dict[str, object]) -> None:
    for name, count in CHECKS.items():
        right, wrong = found[name]  # type: ignore[misc]
        assert right == ["passed", count, count, None], name
        assert wrong[:3] == ["tests_failed", 0, count], name
    assert found["subtests"][1][3] == "AssertionError: -1 != 1", "what is said is of the first check that failed"  # type: ignore[index]


def test_every_kind_of_test_that_pytest_calls_is_counted_once(tmp_path):
    check(verdicts(tmp_path))


@pytest.mark.long
@pytest.mark.parametrize("release", ["7.0.0", "7.4.4", "8.0.0", "8.4.2", "9.0.0"])
def test_the_verdicts_are_the_same_with_each_release_that_is_allowed(tmp_path, release):
    """Fetches it. The newest one is what requirements/*.txt pin."""
    dependencies = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    allowed = next(one for one in map(Requirement, dependencies) if one.name == "pytest").specifier
    assert allowed.contains(release)
    assert not allowed.contains("6.2.5")
    found = verdicts(tmp_path, release)
    assert found["release"] == release
    check(found)
