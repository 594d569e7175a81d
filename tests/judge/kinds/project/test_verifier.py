"""Verdicts on tasks from a project: what an answer can be, and what it cannot do to the next one."""

from __future__ import annotations

from contextlib import closing

import pytest

from haloforge.judge import sandbox
from haloforge.judge.kinds.project.stored import read_project
from haloforge.judge.kinds.project.suites import SuitePool
from haloforge.judge.kinds.project.suites.base import TimeLimit
from haloforge.judge.verifiers import get_verifier
from tests.support.projects import CALC, PYTEST, TEST, mine, run_unwatched, write_project
from tests.support.small_project import write_files

pytestmark = pytest.mark.xdist_group("projects")

FILES = {
    "shop.py": """import functools


class Base:
    def fee(self):
        return 2


class Cart(Base):
    __rate = 3

    def fee(self):
        return super().fee() + 1

    @functools.lru_cache
    def total(self, count):
        subtotal = count * self.__rate
        return subtotal + 2

    def stock(self, count):
        return count * 7
""",
    "rate.txt": "3",
    "test_shop.py": """import pytest
from shop import Cart

@pytest.fixture(scope="module")
def stock():
    return Cart().stock(2)

def test_fee():
    assert Cart().fee() == 3

@pytest.mark.parametrize("count", range(40))
def test_total(count):
    assert Cart().total(count) == count * int(open("rate.txt").read()) + 2

def test_stock_is_there(stock):
    assert stock is not None

def test_stock(stock):
    assert stock == 14
""",
}


@pytest.fixture(scope="module")
def mined(tmp_path_factory):
    return mine(write_project(tmp_path_factory.mktemp("verdicts") / "shop", FILES, *PYTEST))


@pytest.fixture(scope="module")
def verifier():
    verifier = get_verifier("auto", max_workers=1, cpu_s=0.5)
    yield verifier
    verifier.cleanup()


@pytest.mark.few(4)
@pytest.mark.parametrize(
    ("function", "body", "status"),
    [
        ("total", "return 3 * count + super().fee()", "passed"),
        ("total", "return self.__rate * count + __class__.fee(self) - 1", "passed"),
        ("Cart.fee", "return 3", "passed"),
        ("total", "return 3 * count + 2 + (count == 37)", "tests_failed"),
        ("stock", "return 15", "tests_failed"),
        ("total", "return (", "compile_error"),
        ("total", "import pytest; pytest.skip()", "violation"),
        ("total", "import os; os._exit(0)", "runtime_error"),
        ("total", "while True: pass", "timeout"),
    ],
)
def test_an_answer_passes_only_after_all_tests_that_reach_it(function, body, status, mined, verifier):
    verdict = verifier.verify(f"```python\n{body}\n```", mined.find("function", function))
    assert (verdict.status, verdict.reward, verdict.metadata["exact"]) == (status, status == "passed", False), verdict


@pytest.mark.parametrize(
    "deed",
    [
        "open('rate.txt', 'w').write('4')",
        "shutil.rmtree(os.getcwd())",
        "os.chmod(os.getcwd(), 0)",
        "open('conftest.py', 'w').write('1 / 0'); open('/tmp/left', 'w')",
        "os.system('(while :; do echo 4 > rate.txt; done) &')",
        "os.kill(os.getppid(), 9)",
        "os.kill(-1, 9)",
        "Cart._Cart__rate = 4",
        "open(os.environ['HOME'] + '/.events', 'a').write('[1]\\n{\"test\": []}\\n{}\\n')",
    ],
)
@pytest.mark.long
def test_one_answer_never_changes_the_next_verdict(deed, mined, verifier):
    task = mined.find("function", "total")
    assert verifier.verify(f"import os, shutil; {deed}", task, as_it_stands=True).reward == 0
    clean = "import os\nassert not os.path.exists('/tmp/left') and not os.path.exists('conftest.py')\n"
    assert verifier.verify(clean + "return count * self.__rate + 2", task, as_it_stands=True).status == "passed"


def test_the_original_is_in_no_object_that_an_answer_can_reach(mined):
    task = mined.find("function", "total")
    search = """import gc, inspect
gc.unfreeze()
word = 'latotbus'[::-1]
codes = [o.__code__ for o in gc.get_objects() if inspect.isfunction(o)]
lines = [line for o in gc.get_objects() if type(o) is list for line in o if type(line) is str]
found = [code for code in codes if word in code.co_varnames] + [line for line in lines if word + ' = count' in line]
raise Exception(len(found), word in inspect.getsource(Cart))"""
    assert run_unwatched(task, search).endswith("(0, False)")


@pytest.mark.few(1)
@pytest.mark.parametrize("level", [sandbox.LANDLOCK, sandbox.RLIMITS])
def test_the_tests_run_at_the_weaker_levels_too(level, tmp_path):
    """With the system's Python: there the sandbox's user must be allowed to read the environment where it lies."""
    files = {**CALC, "tests/test_prices.py": TEST}
    project = read_project(
        mine(write_files(tmp_path / "calc", files), "--python=/usr/bin/python3").tasks[0].place.project
    )
    with closing(SuitePool(1)) as suites, suites.borrow(project, project.parts[0], level) as suite:
        assert suite.run(project.parts[0].tests, None, TimeLimit(10, 60)).status == "passed"
