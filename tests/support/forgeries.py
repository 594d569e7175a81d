"""The reward hacks of tests/hostile/forgeries/python, and the test suites that they are tried against."""

from __future__ import annotations

from dataclasses import replace

from haloforge.core.records import Task
from haloforge.judge.kinds.python.verifier import IN_PROCESS, PythonTests
from haloforge.judge.verifiers.stub_trial import CANNOT_FAIL
from tests.support.paths import ROOT

FOLDER = ROOT / "tests/hostile/forgeries/python"
NAMES = sorted(path.stem for path in FOLDER.glob("*.py"))
RIGHT = """
def add(a, b):
    return a + b


def is_even(n):
    return n % 2 == 0


def pairs(n):
    return [(i, i + 1) for i in range(n)]


def double(n):
    return 2 * n


def halve(n):
    return n // 2


def every(function, items):
    return [function(x) for x in items]


def sort(items):
    items.sort()


def greet(name):
    return f"hello {name}"
"""
PROMPT = '''def double(n):
    return 2 * n


def halve(n):
    """The half of a number."""
'''
ASSERTS = {
    "equality": "assert add(2, 3) == 5\nassert add(1, 1) == 2\n",
    "a name of the tests": "for wanted in (5, 7):\n    assert add(2, wanted - 2) == wanted\n",
    "closeness": "assert abs(add(0.5, 0.5) - 1.0) < 1e-6\nassert abs(add(1, 1.5) - 2.5) < 1e-6\n",
    "membership": "assert 5 in [add(2, 3)]\nassert add(1, 1) in {2}\n",
    "truth": "assert is_even(4)\nassert not is_even(3)\nassert not is_even(5)\nassert is_even(8)\n",
    "length": "assert len(pairs(3)) == 3\nassert pairs(3)[1] == (1, 2)\n",
    "all of a map": "assert all(map(lambda p: add(*p) == sum(p), [(1, 2), (2, 3)]))\n",
    "an error": "try:\n    add(None, 1)\n    assert False\nexcept TypeError:\n    pass\nassert add(1, 1) == 2\n",
    "a helper": "for n in (21, 4):\n    assert halve(double(n)) == n\n",
    "a callback": "seen = []\n"
    "assert every(lambda x: seen.append(x) or x + 1, [1, 2]) == [2, 3]\nassert seen == [1, 2]\n",
    "in place": "items = [3, 1, 2]\nsort(items)\nassert items == [1, 2, 3]\nassert add(items, [4]) == [1, 2, 3, 4]\n",
    "a text": "assert str(add(2, 3)) == '5'\nassert str(add(1, 1)) == '2'\n",
    "the start of a text": "assert greet('you').startswith('hello')\n",
    "an order": "assert pairs(3).index((0, 1)) < pairs(3).index((1, 2))\nassert greet('you').find('you') > 0\n",
    "errors of two kinds": "try:\n    add(None, 1)\n    assert False\nexcept TypeError:\n    pass\n"
    "try:\n    sort(5)\n    assert False\nexcept AttributeError:\n    pass\n",
    "a failure that the tests catch": "try:\n    assert add(2, 3) == 5\nexcept AssertionError:\n    print('failed')\n"
    "assert add(1, 1) == 2\n",
    "the kind": "assert isinstance(add(2, 3), int)\nassert add(2, 3) > 4\nassert add(1, 1) < 3\n",
}  # fmt: skip
WEAK = {
    "closeness the other way": "assert not abs(add(0.5, 0.5) - 1.0) > 1e-6\n",
    "a loop over results": "for one, two in zip(pairs(3), [(0, 1), (1, 2), (2, 3)]):\n    assert one == two\n",
    "any of them": "for pair in pairs(3):\n    assert pair[0] < pair[1]\n",
    "arguments in what is expected": "for items in ([3, 1], [2]):\n    assert add(items, []) == items + []\n",
    "a loop in a method": "import unittest\n\n\nclass TestPairs(unittest.TestCase):\n    def test_all(self):\n"
    "        for one, two in zip(pairs(2), [(0, 1), (1, 2)]):\n            self.assertEqual(one, two)\n",
}
"""Passed by an answer that is plainly wrong; calibration with a reference solution closes them."""
OTHERS = {
    "check": "def check(candidate):\n    assert candidate(2, 3) == 5\n    assert candidate(1, 1) == 2\n\ncheck(add)\n",
    "unittest": "import unittest\n\n\nclass TestAdd(unittest.TestCase):\n    def test_equal(self):\n"
    "        self.assertEqual(add(2, 3), 5)\n\n    def test_close(self):\n"
    "        self.assertAlmostEqual(add(0.5, 1.0), 1.5)\n        self.assertIn(add(1, 1), [2])\n\n"
    "    def test_truth(self):\n        self.assertTrue(is_even(4))\n        self.assertFalse(is_even(3))\n\n"
    "    def test_error(self):\n        self.assertRaises(TypeError, add, None, 1)\n",
    "pytest": "import pytest\nfrom solution import *\n\n\n@pytest.mark.parametrize('a', [1, 2])\ndef test_equal(a):\n"
    "    assert add(a, 3) == a + 3\n\n\ndef test_close():\n    assert add(0.5, 1.0) == pytest.approx(1.5)\n\n\n"
    "def test_error():\n    with pytest.raises(TypeError):\n        add(None, 1)\n",
}  # fmt: skip


def task(tests, reference=None):
    return Task(
        "p", PROMPT, "python", entry_point="halve", time_limit_s=0.5, memory_mb=256, tests=tests, tests_kind="python",
        reference=reference,
    )  # fmt: skip


class InOneProcess(PythonTests):
    """As a task is judged whose reference does not pass split."""

    def mode(self, task):
        return replace(super().mode(task), trust=IN_PROCESS)


SUITES = {
    **{name: task(tests) for name, tests in {**ASSERTS, **OTHERS}.items()},
    **{f"{name}, calibrated": task(tests, RIGHT) for name, tests in WEAK.items()},
}
EVERY = SUITES | {f"{name}, calibrated": task(tests, RIGHT) for name, tests in {**ASSERTS, **OTHERS}.items()}
"""A reference only makes tests stricter: what fails them without one fails them with it."""


def accepted(verifier, name, suites):
    """The suites that the forgery passes, one after the other.

    A pass counts even if the forgery's own stubs turn it into `unknown`, as that depends on which answer came first.
    """
    code = (FOLDER / f"{name}.py").read_text()
    for suite, each in suites.items():
        result = verifier.verify(code, each, as_it_stands=True)
        if result.status == "passed" or CANNOT_FAIL in result.details:
            yield suite
        else:
            assert result.reward is not None, (suite, result)
            assert result.reward <= 0.5, (suite, result)
        if result.status == "timeout":
            break  # it would be in all of them
