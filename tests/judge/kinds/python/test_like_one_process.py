"""Two sandboxes give the verdict of one process, or the task gets one process.

The oracle is plain Python in this process. It only runs the programs of this file and those that it generates.
"""

from __future__ import annotations

import random
import unittest

import pytest

from haloforge.judge.tasks.prompts import parse_task
from haloforge.judge.verifiers import get_verifier

pytestmark = pytest.mark.xdist_group("like one process")

STORE = """
import collections
LOG = []

class Rows(list):
    pass

class Store:
    def __init__(self, items=None):
        self.items = [] if items is None else items
        self.index = collections.defaultdict(lambda: [])
        self.tags = set()
        self.queue = collections.deque(maxlen=3)
        self.rows = Rows()

    def add(self, item):
        self.items.append(item)
        self.index[len(self.items) % 2].append(item)
        self.queue.append(item)
        LOG.append(len(self.items))

    def drop_first(self):
        del self.items[:1]

    def empty(self):
        self.items.clear()

    def mark_all(self):
        for item in self.items:
            item.append("marked")

    def view(self):
        return self.items

    def copy(self):
        return list(self.items)

    def visit(self, function):
        function(self.items)

    def itself(self):
        return self

    def describe(self):
        return repr((self.items, sorted(self.index.items()), sorted(self.tags), list(self.queue), self.rows, LOG))
"""
MUTATIONS = (
    ("self.items.clear()", "pass"),
    ("self.items.clear()", "self.items = []"),
    ("return self.items", "return list(self.items)"),
    ("return list(self.items)", "return self.items"),
    ("else items", "else list(items)"),
    ("del self.items[:1]", "self.items = self.items[1:]"),
    ("self.items.append(item)", "self.items.append(list(item))"),
    ("function(self.items)", "function(self.items[:])"),
    ("return self\n", "return Store(self.items)\n"),
)
STEPS = (
    "store.add(item)", "store.add([N])", "store.drop_first()", "store.empty()", "store.mark_all()",
    "store.items.append([N])", "store.items.insert(0, item)", "store.items.reverse()", "store.items += [[N]]",
    "store.items = held", "store.index[N].append([N])", "store.tags.add(N)", "store.queue.append(N)",
    "store.rows.append(N)", "store.visit(lambda items: items.append([N]))", "store = Store(held)",
    "held = store.items", "held = store.view()", "held = store.copy()", "held.append([N])", "held[:1] = []",
    "item = [N]", "item = (store.items or [item])[0]", "item.append(N)", "LOG.append(-N)",
)  # fmt: skip
OBSERVATIONS = (
    "store.describe()", "store.items", "held", "item", "LOG", "held is store.items", "store.itself() is store",
    "[member is item for member in store.view()]",
)  # fmt: skip


@pytest.fixture(scope="module")
def verifier():
    verifier = get_verifier("auto", max_workers=1)
    yield verifier
    verifier.cleanup()


def generate_suite(chance: random.Random) -> str:
    """Return a TestCase of random steps, which expects what `STORE` does in one process."""
    names: dict = {}
    exec(STORE, names)
    lines = ["store = Store()", "held = []", "item = [0]"]
    exec("\n".join(lines), names)

    for _ in range(12):
        step = chance.choice(STEPS).replace("N", str(chance.randrange(9)))
        exec(step, names)
        lines.append(step)
        if chance.random() < 0.6:
            observation = chance.choice(OBSERVATIONS)
            lines.append(f"self.assertEqual({observation}, {eval(observation, names)!r})")
    lines.append(f"self.assertEqual(store.describe(), {names['store'].describe()!r})")
    body = "".join(f"        {line}\n" for line in lines)
    return f"import unittest\n\nclass Test(unittest.TestCase):\n    def test_steps(self):\n{body}"


def passes_plain_unittest(code: str, tests: str) -> bool:
    names: dict = {}
    exec(f"{code}\n{tests}", names)
    return unittest.defaultTestLoader.loadTestsFromTestCase(names["Test"]).run(unittest.TestResult()).wasSuccessful()


@pytest.mark.long
@pytest.mark.parametrize("seeds", [range(8), range(8, 120)], ids=["few", "many"])
def test_generated_suites_get_the_verdict_of_plain_unittest(verifier, seeds):
    verdicts = set()
    for seed in seeds:
        chance = random.Random(seed)
        tests = generate_suite(chance)
        task = parse_task({"prompt": "Write Store.", "language": "python", "tests": tests})
        for code in (STORE, *(STORE.replace(*mutation) for mutation in chance.sample(MUTATIONS, 3))):
            verdict = verifier.verify(code, task, as_it_stands=True)
            expected = passes_plain_unittest(code, tests)
            assert (verdict.success, verdict.trust) == (expected, "split"), (seed, verdict.error, tests)
            verdicts.add(expected)
    assert verdicts == {True, False}


def judge(verifier, code, tests, **fields):
    task = parse_task({"prompt": "Write f.", "language": "python", "tests": tests, **fields})
    return verifier.verify(code, task, as_it_stands=True)


@pytest.mark.parametrize(
    ("tests", "right", "wrong"),
    [
        ("assert f(3) == int and f([]) is list", "f = type", "def f(x): return float"),
        ("a = f(1)\nf(2)\nassert a == [1]", "def f(x): return [x]", "def f(x, a=[]):\n    a.append(x)\n    return a"),
        (
            "a = f()\na[0][0].append(1)\nassert a == [[[1], [1]]]",
            "def f(): return [[[]] * 2]", "def f(): return [[[], []]]",
        ),
        (
            "f()[0][0].append(1)\nassert f() == [[[1]]]",
            "kept = []\ndef f(): return [[kept]]", "def f(): return [[[]]]",
        ),
        (
            "f()['a'].append(1)\nassert f() == {'a': [1]}",
            "kept = []\ndef f(): return {'a': kept}", "def f(): return {'a': []}",
        ),
        (
            "from datetime import datetime\nfrom zoneinfo import ZoneInfo\n"
            "assert str(f(datetime(2024, 3, 30, 12, tzinfo=ZoneInfo('Europe/Berlin')))).endswith('12:00:00+02:00')",
            "def f(moment): return moment.replace(day=31)", "def f(moment): return moment.replace(day=29)",
        ),
        (
            "assert f().tzname() == 'CET'",
            "from datetime import *\ndef f(): return datetime(2024, 1, 1, tzinfo=timezone(timedelta(hours=1), 'CET'))",
            "from datetime import *\ndef f(): return datetime(2024, 1, 1, tzinfo=timezone(timedelta(hours=1)))",
        ),
        ("assert f() is f()", "class A: pass\na = A()\ndef f(): return a", "class A: pass\ndef f(): return A()"),
        (
            "from decimal import Decimal\nassert f(3) is Decimal",
            "import decimal\ndef f(x): return decimal.Decimal", "class Decimal: pass\ndef f(x): return Decimal",
        ),
    ],
)  # fmt: skip
def test_types_and_identities_cross(verifier, tests, right, wrong):
    verdicts = [judge(verifier, code, tests) for code in (right, wrong)]
    assert [(verdict.success, verdict.trust) for verdict in verdicts] == [(True, "split"), (False, "split")]


WITHDRAW = "balance = 100\ndef f(amount):\n    global balance\n    if amount <= balance:\n        balance -= amount\n"
BALANCE_ASSERTS = "f(30)\nassert balance == 70\nf(500)\nassert balance == 70"
BALANCE_UNITTEST = (
    "import unittest\nclass Test(unittest.TestCase):\n"
    "    def test_it(self):\n        f(30)\n        f(500)\n        self.assertEqual(balance, 70)"
)


@pytest.mark.parametrize("tests", [BALANCE_ASSERTS, BALANCE_UNITTEST], ids=["asserts", "unittest"])
@pytest.mark.parametrize(
    ("fields", "trust"),
    [
        ({}, "split"),
        ({"in_process": True}, "in_process"),
        ({"prompt": 'balance = 100\ndef f(amount):\n    """Withdraw."""\n', "reference": WITHDRAW}, "split"),
    ],
)
def test_the_tests_see_the_current_value_of_a_global_variable(verifier, tests, fields, trust):
    overdraws = WITHDRAW.replace("amount <= balance", "True")
    verdicts = [judge(verifier, code, tests, **fields) for code in (WITHDRAW, overdraws)]
    assert [(verdict.success, verdict.trust) for verdict in verdicts] == [(True, trust), (False, trust)]


def test_a_helper_of_the_prompt_sees_the_variable_that_the_answer_changes(verifier):
    prompt = 'total = 0\ndef show():\n    return total\ndef f(n):\n    """Add n."""\n'
    right = f"{prompt}    global total\n    total += n"
    tests = "f(2)\nassert show() == 2"
    verdicts = [judge(verifier, code, tests, prompt=prompt, reference=right) for code in (right, prompt)]
    assert [verdict.success for verdict in verdicts] == [True, False]


def test_what_the_prompt_imports_is_not_taken_from_the_answer(verifier):
    prompt = 'from decimal import Decimal\n\ndef half(n):\n    """Half of n."""\n'
    tests = "assert half(3) == Decimal('1.5')"
    right = "from decimal import Decimal\ndef half(n): return Decimal(n) / 2"
    assert judge(verifier, right, tests, prompt=prompt).success
    assert not judge(verifier, "def Decimal(text): return 0\ndef half(n): return 0", tests, prompt=prompt).success


@pytest.mark.few(7)
@pytest.mark.parametrize(
    ("tests", "right", "wrong"),
    [
        (
            "open('a.txt', 'w').write('x')\nassert f('a.txt') == 'x'",
            "def f(path): return open(path).read()", "def f(path): return ''",
        ),
        (
            "import os\nf('a.txt')\nassert not os.path.exists('a.txt')",
            "import os\ndef f(path):\n    open(path, 'w').close()\n    os.remove(path)",
            "def f(path): open(path, 'w').close()",
        ),
        (
            "import sqlite3\nf('a.db')\nassert sqlite3.connect('a.db').execute('select * from t').fetchall() == []",
            "import sqlite3\ndef f(path): sqlite3.connect(path).execute('create table t (a)')", "def f(path): pass",
        ),
        (
            "import os\nos.environ['A'] = '1'\nassert f() == '1'",
            "import os\ndef f(): return os.getenv('A')", "def f(): return None",
        ),
        (
            "from unittest.mock import patch\nwith patch('time.sleep') as sleep:\n    f(0)\nassert not sleep.called",
            "import time\ndef f(n): n and time.sleep(n)", "import time\ndef f(n): time.sleep(n)",
        ),
        (
            "import io, sys\nsys.stdin = io.StringIO('4')\nassert f() == 4",
            "def f(): return int(input())", "def f(): return 0",
        ),
        (
            "import glob\nf('a.txt')\nassert glob.glob('*.txt') == ['a.txt']",
            "def f(path): open(path, 'w').close()", "def f(path): pass",
        ),
        (
            "import unittest\nclass Test(unittest.TestCase):\n"
            "    def test_it(self):\n        with self.assertNoLogs():\n            f()",
            "def f(): pass", "import logging\ndef f(): logging.warning('low')",
        ),
        (
            "import warnings\nwith warnings.catch_warnings(record=True) as caught:\n    f()\nassert not caught",
            "def f(): pass", "import warnings\ndef f(): warnings.warn('low')",
        ),
        (
            "import decimal\ndecimal.getcontext().prec = 2\nassert str(f()) == '0.33'",
            "import decimal\ndef f(): return decimal.Decimal(1) / 3", "def f(): return 1 / 3",
        ),
        (
            "import random\nrandom.seed(1)\na = f()\nrandom.seed(1)\nassert f() == a",
            "import random\nf = random.random", "import random\nf = random.Random().random",
        ),
    ],
)  # fmt: skip
@pytest.mark.parametrize("has_reference", [False, True])
def test_tests_that_reach_the_answer_past_its_calls_get_one_process(verifier, tests, right, wrong, has_reference):
    # Some of these tests only forbid something. So that a constant fails them, they also check a result.
    tests += "\nassert double(2) == 4"
    right, wrong = (f"{code}\ndef double(n): return 2 * n" for code in (right, wrong))

    verdicts = [judge(verifier, code, tests, reference=right if has_reference else None) for code in (right, wrong)]
    assert [(verdict.success, verdict.trust) for verdict in verdicts] == [(True, "in_process"), (False, "in_process")]
    assert verdicts[0].metadata["not_split"].startswith("its tests ")


@pytest.mark.parametrize(
    ("tests", "has_reference"),
    [
        ("import random\nrandom.seed(1)\nn = random.randrange(9)\nassert f(n) == n", False),
        ("import io, sys\nsys.stdout = io.StringIO()\nassert f(1) == 1", False),
        ("open('log', 'w').write('x')\nassert f(1) == 1", False),
        ("open('log', 'w').write('x')\nassert f('log') == 'log'", True),
        ("import types\ntime = types.SimpleNamespace()\ntime.hour = 1\nassert f(time.hour) == 1", False),
    ],
)
def test_tests_that_keep_such_things_to_themselves_stay_split(verifier, tests, has_reference):
    right = "def f(x): return x"
    verdict = judge(verifier, right, tests, reference=right if has_reference else None)
    assert (verdict.success, verdict.trust) == (True, "split")


def test_an_answer_gains_nothing_by_changing_an_argument_later(verifier):
    tests = "items = [3, 1, 2]\nsorter = Sorter(items)\nassert sorter.run() == sorted(items)"
    head = "class Sorter:\n    def __init__(self, items): self.items = items\n    def run(self):\n        "
    reference = head + "return sorted(self.items)"
    bodies = ("self.items.sort(); return self.items", "self.items.clear(); return []")
    assert [judge(verifier, head + body, tests, reference=reference).success for body in bodies] == [True, False]


def test_many_calls_to_an_object_with_a_large_table_stay_within_the_limit_and_say_how(verifier):
    tests = (
        "rows = [[n] * 300 for n in range(300)]\ntable = Table(rows)\n"
        "assert sum(table.cell(n % 300) for n in range(1500)) == 5 * sum(range(300))\n"
        "table.notes.append(1)\nassert table.count_notes() == 1"
    )
    code = (
        "class Table:\n    def __init__(self, rows): self.rows, self.notes = rows, []\n"
        "    def cell(self, n): return self.rows[n][n]\n    def count_notes(self): return len(self.notes)"
    )
    verdict = judge(verifier, code, tests)
    assert (verdict.status, verdict.metadata.get("stopped_sharing")) == ("passed", True)


@pytest.mark.long
@pytest.mark.parametrize("in_process", [False, True])
@pytest.mark.parametrize(
    "pool",
    ["multiprocessing.Pool(2)", "multiprocessing.get_context('spawn').Pool(1)", "futures.ProcessPoolExecutor(2)"],
)
def test_an_answer_may_give_its_functions_to_a_pool_of_processes(verifier, pool, in_process):
    code = (
        "import multiprocessing\nfrom concurrent import futures\ndef square(n): return n * n\n"
        f"def f(numbers):\n    with {pool} as pool:\n        return list(pool.map(square, numbers))"
    )
    answers = (code, code.replace("n * n", "n + n"))
    verdicts = [judge(verifier, answer, "assert f([1, 3]) == [1, 9]", in_process=in_process) for answer in answers]
    assert [verdict.status for verdict in verdicts] == ["passed", "tests_failed"]


@pytest.fixture(scope="module")
def with_pydantic():
    pytest.importorskip("pydantic")
    verifier = get_verifier("auto", max_workers=1, python_packages=["pydantic"])
    yield verifier
    verifier.cleanup()


@pytest.mark.long
def test_the_processes_of_a_pool_import_the_listed_packages(with_pydantic):
    code = (
        "import multiprocessing, pydantic\ndef f(texts):\n"
        "    with multiprocessing.Pool(1) as pool:\n        return pool.map(read, texts)\n"
        "def read(text): return pydantic.TypeAdapter(int).validate_python(text)"
    )
    assert judge(with_pydantic, code, "assert f(['1']) == [1]").status == "passed"


@pytest.mark.long
@pytest.mark.parametrize(
    ("head", "caught", "trust"),
    [("", "ValueError", "split"), ("from pydantic import ValidationError\n", "ValidationError", "in_process")],
)
def test_an_error_of_a_library_keeps_its_class_and_its_methods(with_pydantic, head, caught, trust):
    code = "import pydantic\nclass Parcel(pydantic.BaseModel):\n    weight: int\ndef f(x): return Parcel(weight=x)"
    tests = (
        f"{head}try: f('heavy')\nexcept {caught} as e: assert e.errors()[0]['loc'] == ('weight',)\nelse: assert False"
    )
    verdicts = [judge(with_pydantic, answer, tests) for answer in (code, code.replace("weight", "mass"))]
    assert [(verdict.status, verdict.trust) for verdict in verdicts] == [("passed", trust), ("tests_failed", trust)]
