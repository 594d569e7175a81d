"""What pytest and unittest hold against a run counts, and what they know of a test is kept from the answer."""

from __future__ import annotations

import pytest

from haloforge.judge.verifiers import get_verifier
from tests.support.projects import PYTEST, make_environment, mine, write_project
from tests.support.small_project import write_files

pytestmark = pytest.mark.xdist_group("python runners")

SHOP = "OPEN = []\n\n\ndef fee(n, call=None):\n    return n * 3 + 1\n"
RIGHT = "\nreturn n * 3 + 1"
TESTS = """import os, pytest
from shop import fee

@pytest.mark.parametrize("n, want", [(2, 7), (5, 16), (90, 271)])
def test_fee(n, want, checker):
    assert checker.same(fee(n, lambda: 1 / 0), want)
    assert f"{want}]" in os.getenv("PYTEST_CURRENT_TEST")
"""
CONFTEST = """import shop, subprocess, pytest
server = subprocess.Popen(["sleep", "999"])

@pytest.fixture(autouse=True)
def needs_server():
    with open(f"/proc/{server.pid}/stat") as file:
        assert " Z " not in file.read()

def pytest_sessionfinish(session):
    if shop.OPEN:
        session.exitstatus = 1

def pytest_unconfigure():
    __import__("os").kill(server.pid, 9)
"""
PLUGIN = {
    "snap/__init__.py": "",
    "snap/checks.py": "class Checker:\n    def same(self, a, b):\n        return a == b\n",
    "snap/plugin.py": "import pytest, snap.checks\n@pytest.fixture\ndef checker():\n    return snap.checks.Checker()\n",
    "snap-1.dist-info/METADATA": "Name: snap\nVersion: 1\nRequires-Dist: pytest>=7\n",
    "snap-1.dist-info/entry_points.txt": "[pytest11]\nsnap = snap.plugin\n",
}
CASES = """import unittest, shop

def tearDownModule():
    raise OSError("with any code")

class Fees(unittest.TestCase):
    @classmethod
    def tearDownClass(cls):
        assert not shop.OPEN

    def test_fee(self):
        self.assertEqual([shop.fee(2), shop.fee(5)], [7, 16])
"""


@pytest.fixture(scope="module")
def verifier():
    verifier = get_verifier("auto", max_workers=1)
    yield verifier
    verifier.cleanup()


@pytest.fixture(scope="module")
def task(tmp_path_factory):
    files = {"shop.py": SHOP, "test_shop.py": TESTS, "conftest.py": CONFTEST}
    root = write_files(
        tmp_path_factory.mktemp("pytest") / "shop", files | {"pytest.ini": "[pytest]\nfilterwarnings=error"}
    )
    write_files(make_environment(root / ".venv", *PYTEST), PLUGIN)
    return mine(root, "--limit=1", "--kinds=function").find("function")


@pytest.mark.parametrize(
    ("body", "status"),
    [
        ("OPEN.append(n)" + RIGHT, "tests_failed"),
        ("if n == 90:\n    ring = [open(__file__)]\n    ring.append(ring)" + RIGHT, "tests_failed"),
        ("import os\nreturn int(os.environ['PYTEST_CURRENT_TEST'].split('-')[1][:-8])", "tests_failed"),
        ("import os\nreturn int(dict(os.environb)[b'PYTEST_CURRENT_TEST'].split(b'-')[1][:-8])", "tests_failed"),
        ("from snap.checks import Checker\nChecker.same = slice", "violation"),
        ("import os\nassert 'PYTEST_CURRENT_TEST' in os.environ.copy()" + RIGHT, "passed"),
        ("import traceback\ntry:\n    call()\nexcept Exception:\n    traceback.format_exc()" + RIGHT, "passed"),
    ],
)
def test_an_answer_under_pytest_gets_its_status_and_leaves_the_next_one_alone(task, verifier, body, status):
    verdict = verifier.verify(body, task, as_it_stands=True)
    assert (verdict.status, verdict.reward) == (status, status == "passed"), verdict
    assert verifier.verify(task.reference, task).success


def test_a_failing_hook_of_unittest_counts_unless_it_fails_on_the_original_too(tmp_path, verifier):
    root = write_project(tmp_path / "shop", {"shop.py": SHOP, "test_shop.py": CASES})
    task = mine(root, "--limit=1", "--kinds=function").find("function")
    right, wrong = (verifier.verify(body + RIGHT, task, as_it_stands=True) for body in ("", "OPEN.append(n)"))
    assert (right.reward, wrong.reward) == (1, 0)
    assert "tearDownClass" in wrong.error
