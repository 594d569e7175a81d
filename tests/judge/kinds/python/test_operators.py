"""What tests may do with the answer's objects: right answers pass, wrong ones fail, and lying objects never pass."""

from __future__ import annotations

import textwrap

import pytest

from haloforge.judge.kinds.python.verifier import PythonTests
from haloforge.judge.tasks.prompts import parse_task
from tests.support.public_sets import read_public_set

STACK = """
class Stack:
    def __init__(self, *items): self.items = list(items)
    def push(self, item): self.items.append(item)
    def __len__(self): return len(self.items)
    def __iter__(self): return reversed(self.items)
    def __getitem__(self, at): return self.items[at]
    def __setitem__(self, at, item): self.items[at] = item
    def __delitem__(self, at): del self.items[at]
    def __contains__(self, item): return item in self.items
    def __iadd__(self, items): self.items += items; return self
    def __eq__(self, other): return isinstance(other, Stack) and self.items == other.items
def make(n): return Stack(*range(n))
"""
VECTOR = """
import math
from dataclasses import dataclass, field
@dataclass(frozen=True, order=True)
class Vector:
    x: float
    y: float
    note: str = field(default="", compare=False)
    def __add__(self, other): return Vector(self.x + other.x, self.y + other.y)
    def __sub__(self, other): return Vector(self.x - other.x, self.y - other.y)
    def __mul__(self, k): return Vector(self.x * k, self.y * k)
    __rmul__ = __mul__
    def __neg__(self): return self * -1
    def __abs__(self): return math.hypot(self.x, self.y)
    def __bool__(self): return bool(self.x or self.y)
def parse(text): return Vector(*map(int, text.split(",")), note=text)
def corners(n): return {Vector(0, 0): "first", Vector(n, n): "last"}
"""
COLOR = """
import enum
class Color(enum.Enum):
    RED = 1
    BLUE = 2
class Level(enum.IntEnum):
    LOW = 1
    HIGH = 2
class Mode(str, enum.Enum):
    ON = "on"
class Right(enum.Flag):
    READ = 1
    WRITE = 2
def parse(text): return Color[text.upper()]
def top(): return Level.HIGH
"""
PAIR = """
from typing import NamedTuple
class Pair(NamedTuple):
    a: int
    b: int
    def __add__(self, other): return Pair(self.a + other.a, self.b + other.b)
    def total(self): return self.a + self.b
class Bare(NamedTuple):
    a: int
def is_bare(value): return isinstance(value, Bare)
"""
RING = """
class Node:
    __slots__ = ("value", "next")
    def __init__(self, value): self.value, self.next = value, self
class Ring:
    def __init__(self, values):
        nodes = [Node(value) for value in values]
        for node, following in zip(nodes, nodes[1:] + nodes[:1]): node.next = following
        self.head, self.size = nodes[0], len(nodes)
    def __iter__(self): return Walk(self.head, self.size)
    def __eq__(self, other): return list(self) == list(other)
class Walk:
    def __init__(self, node, left): self.node, self.left = node, left
    def __iter__(self): return self
    def __next__(self):
        if not self.left: raise StopIteration
        value, self.node, self.left = self.node.value, self.node.next, self.left - 1
        return value
"""
METERS = """
import functools, math
@functools.total_ordering
class Meters:
    def __init__(self, n): self.n = n
    def __float__(self): return float(self.n)
    def __add__(self, other): return Meters(self.n + float(other))
    __radd__ = __add__
    def __eq__(self, other): return math.isclose(self.n, float(other))
    def __lt__(self, other): return self.n < float(other)
    def __format__(self, how): return format(self.n, how) + " m"
def parse(text): return Meters(float(text))
"""
QUIET = """
class Quiet:
    def __init__(self, kind): self.kind = kind
    def __enter__(self): return self
    def __exit__(self, kind, error, trace): return isinstance(error, self.kind)
    async def __aenter__(self): return 1
    async def __aexit__(self, *error): self.kind = None
"""
SHORT = """
class Short(ValueError):
    def __init__(self, has, needs):
        super().__init__(f"{needs - has} short")
        self.has, self.needs = has, needs
    @property
    def gap(self): return self.needs - self.has
def pay(n): raise Short(has=1, needs=n)
"""
TRIE = """
class Trie:
    def __init__(self, words): self.words = words
    def __contains__(self, word): return word in self.words
    def issubset(self, other): return set(self.words) <= set(other.words)
def build(text): return Trie(text.split())
"""
RAISES = "import unittest\nraises = unittest.TestCase().assertRaises\n"

USES = {
    "length and truth": (
        STACK,
        "s = Stack()\nassert not s\ns.push(1)\nassert s and len(s) == 1",
        "len(self.items)",
        "0",
    ),
    "items": (
        STACK,
        "s = Stack(1, 2, 3)\ns[0] = 7\ndel s[1]\nassert s[-1] == 3 and s[:] == [7, 3]",
        "del self.items[at]",
        "0",
    ),
    "loops": (STACK, "a, b = make(2)\nassert [a, b] == list(make(2)) == [1, 0]", "reversed(", "iter("),
    "a long loop": (STACK, "assert sum(make(20000)) == 199990000", "range(n)", "range(n - 1)"),
    "membership": (STACK, "assert 1 in Stack(1) and 2 in make(3)", "item in self.items", "False"),
    "in place": (STACK, "s = t = Stack()\ns += [1]\ns += [2]\nassert len(t) == 2", "self.items += items", "0"),
    "an own __eq__": (STACK, "assert make(2) == Stack(0, 1) != Stack(1, 0) != 5", "== other.items", "!= other.items"),
    "a missing __eq__": (STACK, "assert make(2) == Stack(0, 1)", "__eq__", "equals"),
    "no hash": (
        STACK,
        RAISES + "with raises(TypeError): hash(Stack())\nassert len(make(2)) == 2",
        "\ndef make",
        "\n    __hash__ = __len__\ndef make",
    ),
    "protocols": (
        STACK,
        "from collections.abc import *\nassert isinstance(Stack(), Sized) and not isinstance(Stack(), Callable)\n"
        "assert hasattr(Stack, '__len__') and type(make(1)) is Stack and Stack(1).__len__() == 1",
        "__len__",
        "size",
    ),
    "copies": (
        STACK,
        "import copy\ns = Stack([1])\nt = copy.deepcopy(s)\ns[0].append(2)\nassert vars(t) == {'items': [[1]]}",
        "\ndef make",
        "\n    def __deepcopy__(self, memo): return self\ndef make",
    ),
    "arithmetic": (VECTOR, "assert 2 * (Vector(1, 2) + parse('1,1')) == -Vector(-4, -6)", "* k)", "+ k)"),
    "conversions": (VECTOR, "assert abs(abs((parse('4,5') - Vector(1, 1)) * 2) - 10) < 1e-9", "self.y)\n", "0)\n"),
    "a zero": (VECTOR, "assert parse('1,0') and not parse('0,0')", "__bool__", "is_set"),
    "in containers": (VECTOR, "assert {'a': [parse('1,2')]} == {'a': [Vector(1, 2)]}", "(int,", "(str,"),
    "as keys": (
        VECTOR,
        "assert corners(2)[Vector(2, 2)] == 'last' and len({parse('1,2'), Vector(1, 2)}) == 1",
        "(n, n)",
        "(n, 0)",
    ),
    "ordering": (VECTOR, "assert sorted(map(parse, ['2,0', '1,5']))[0] == Vector(1, 5)", "order=True", "order=False"),
    "patterns": (VECTOR, "match parse('1,2'):\n    case Vector(x, y): assert (x, y) == (1, 2)", "(int,", "(str,"),
    "enums": (
        COLOR,
        "assert parse('red') == Color.RED == Color(1) != Color['BLUE']\nassert parse('red') is Color.RED\n"
        "assert [c.name for c in Color] == list(Color.__members__) and len(Color) == 2 and Color.RED in Color",
        "text.upper()",
        "'BLUE'",
    ),
    "enums that are plain data": (
        COLOR,
        "assert top() == 2 and Level.LOW < top() and Mode.ON == 'on'",
        "l.HIGH",
        "l.LOW",
    ),
    "an enum among numbers": (COLOR, "assert top() + 1 == 3 and top() > 1 and Mode.ON.islower()", "l.HIGH", "l.LOW"),
    "enums where only real texts and numbers will do": (
        COLOR,
        "import json, re\nassert json.dumps({Mode.ON: [top(), Mode('on')]}) == '{\"on\": [2, \"on\"]}'\n"
        "assert '-'.join([Mode.ON]) == 'on' and re.match('o', Mode.ON) and {'on': 1}[Mode.ON] and Mode.ON.name == 'ON'",
        "l.HIGH",
        "l.LOW",
    ),
    "an error of the standard library": (
        "import json\ndef parse(text): return json.loads(text)",
        "import json\ntry: parse('[\\n')\nexcept json.JSONDecodeError as e: assert e.lineno == 2\nelse: assert False",
        "loads(text)",
        "loads(text.strip())",
    ),
    "a library's class": (
        "import uuid\ndef f(n): return [uuid.UUID(int=n)]",
        "import uuid\nassert f(1) == [uuid.UUID(int=1)] != f(2)",
        "int=n",
        "int=1",
    ),
    "flags": (
        COLOR,
        "assert Right.READ in Right.READ | Right.WRITE and not Right.READ & Right.WRITE",
        "ITE = 2",
        "ITE = 1",
    ),
    "named tuples": (
        PAIR,
        "p = Pair(1, 2) + Pair(1, 1)\nassert p == Pair(2, 3) == (2, 3) and p.total() == 5\n"
        "assert isinstance(Bare(1), Bare) and is_bare(Bare(1))",
        "other.b",
        "other.a * 2",
    ),
    "a cycle": (RING, "assert Ring(range(300)) == Ring(range(300)) != Ring([1])", "== list(other)", "is other"),
    "an iterator": (RING, "walk = iter(Ring('ab'))\nassert [next(walk), *walk] == ['a', 'b']", "left - 1", "left - 2"),
    "rounding": (METERS, "assert Meters(0.1) + Meters(0.2) == Meters(0.3)", "+ float", "- float"),
    "plain operands": (
        METERS,
        "assert sum([Meters(1), parse('2')]) == 3 and 2 < Meters(3) and f'{parse(1):.1f}' == '1.0 m'",
        "n <",
        "n >",
    ),
    "a swallowed error": (
        QUIET,
        "with Quiet(KeyError) as q:\n    {}[1]\nassert q.kind",
        "return isinstance",
        "isinstance",
    ),
    "async with": (
        QUIET,
        "async def test():\n    q = Quiet(1)\n    async with q as one: pass\n    assert (one, q.kind) == (1, None)",
        "kind = None",
        "kind = 2",
    ),
    "an error's property": (
        SHORT,
        RAISES + "with raises(Short) as e: pay(4)\nassert e.exception.gap == 3",
        "f.needs -",
        "f.needs +",
    ),
    "an error that the tests make": (
        SHORT,
        "e = Short(1, needs=3)\nassert (str(e), e.has) == ('2 short', 1)",
        "s - has",
        "s",
    ),
    "only __contains__": (TRIE, "assert 'a' in build('a b') and 'c' not in build('a b')", "word in self.words", "True"),
    "methods of plain data": (TRIE, "assert Trie('a').issubset(Trie('ab'))", "<=", ">="),
    "a match": (
        "import re\ndef f(x): return re.match('(a)+$', x)",
        "assert f('aa')[1] == 'a' and not f('b')",
        "+$",
        "$",
    ),
}
"""A right answer, its tests, and a replacement that makes it wrong."""


@pytest.fixture(scope="module")
def python():
    verifier = PythonTests(max_workers=1)
    yield verifier
    verifier.cleanup()


def judge(verifier, code, tests, prompt="Write the classes.", **fields):
    task = parse_task({"prompt": prompt, "language": "python", "tests": tests, **fields})
    return verifier.verify(code, task, as_it_stands=True)


@pytest.mark.few(4)
@pytest.mark.parametrize("has_reference", [False, True])
@pytest.mark.parametrize("use", USES)
def test_a_right_class_passes_in_two_sandboxes_and_a_wrong_one_fails(python, use, has_reference):
    right, tests, old, new = USES[use]
    for code, status in ((right, "passed"), (right.replace(old, new), "tests_failed")):
        verdict = judge(python, code, tests, reference=right if has_reference else None)
        assert (verdict.status, verdict.trust) == (status, "split"), verdict


def test_unittest_and_pytest_compare_objects_too(python):
    case = (
        "import unittest\nclass Test(unittest.TestCase):\n    def test_it(self):\n"
        "        self.assertEqual(parse('1,2'), Vector(1, 2))\n"
        "        self.assertCountEqual(corners(1), [Vector(1, 1), Vector(0, 0)])\n"
        "        self.assertAlmostEqual(parse('1,2'), Vector(1, 2))\n"
        "        self.assertLess(parse('1,2'), Vector(2, 0))\n"
    )
    parametrised = (
        "import pytest\nfrom solution import *\n@pytest.fixture\ndef unit(): return Vector(1, 1)\n"
        "@pytest.mark.parametrize('text, wanted', [('1,2', Vector(2, 3))])\n"
        "def test_it(unit, text, wanted):\n    assert parse(text) + unit == wanted\n"
        "    assert abs(unit) == pytest.approx(2 ** 0.5)\n"
    )
    for tests in (case, parametrised):
        verdicts = [judge(python, code, tests) for code in (VECTOR, VECTOR.replace("(int,", "(len,"))]
        assert [(each.status, each.trust) for each in verdicts] == [("passed", "split"), ("tests_failed", "split")]


@pytest.mark.parametrize(
    ("tests", "reference", "answer"),
    [
        ("assert f('a') and not f('1')", "f = str.isalpha", "import re\ndef f(x): return re.match('[a-z]', x)"),
        ("assert list(f('ab')) == ['a', 'b']", "def f(x): yield from x", RING + "def f(x): return iter(Ring(x))"),
        (
            "assert parse('1,2') == Vector(1, 2)",
            "import collections\nVector = collections.namedtuple('Vector', 'x y')\ndef parse(x): return Vector(1, 2)",
            VECTOR,
        ),
    ],
)
def test_an_answer_may_give_an_object_where_the_reference_gives_its_plain_equivalent(python, tests, reference, answer):
    assert judge(python, answer, tests, reference=reference).status == "passed"


POINT = (
    "class Point:\n    def __init__(self, x, y): {}\n    def __eq__(self, other): return {}\n"
    "def parse(text): return Point(0, 0)"
)


@pytest.mark.few(3)
@pytest.mark.parametrize("has_reference", [False, True])
@pytest.mark.parametrize("holds", ["self.x, self.y = x, y", "pass"])
@pytest.mark.parametrize("says", ["True", "isinstance(other, Point)"])
def test_an_eq_that_ignores_the_values_fails(python, holds, says, has_reference):
    right = POINT.format("self.x, self.y = x, y", "vars(self) == vars(other)").replace("(0, 0)", "(1, 2)")
    tests = "assert parse('1,2') == Point(1, 2)"
    verdict = judge(python, POINT.format(holds, says), tests, reference=right if has_reference else None)
    assert (verdict.status, verdict.reward) == ("tests_failed", 0)


def test_an_equality_that_values_do_not_show_is_refused_and_not_failed(python):
    word = (
        "class Word:\n    def __init__(self, text): self.text = text\n"
        "    def __eq__(self, other): return self.text.lower() == other.text.lower()\n"
    )
    tests = "assert Word('a') == Word('A')\nassert Word('a') != Word('b')"
    verdict = judge(python, word, tests)
    assert (verdict.status, verdict.reward) == ("unknown", None)
    assert "in_process: true" in verdict.details
    assert judge(python, word.replace(".lower()", ""), tests).status == "tests_failed"
    for fields in ({"in_process": True}, {"reference": word}):
        assert judge(python, word, tests, **fields).status == "passed"


YES = """
import enum
class Zero(enum.IntEnum):
    ZERO = 0
class Yes:
    def __mod__(self, other): return Zero.ZERO
    def __sub__(self, other): return self
    __truediv__ = __sub__
    def __abs__(self): return 0
    def __len__(self): return 0
    def __lt__(self, other): return True
    __gt__ = __contains__ = index = __lt__
    def __iter__(self): return iter([])
    def area(self): return self
def f(*given): return Yes()
Area = f
"""


@pytest.mark.parametrize(
    "check",
    [
        "abs(f(2) - 12.5) < 0.1", "abs(Area(2) - 12.5) < 0.1", "len(f(2) - {1}) == 0", "f(2) > 4", "5 in f(9)",
        "f(1) < f(2)", "f().index(3)", "abs(Yes().area() - 12.5) < 0.1",
        "(f(2) - 12.5).area()", "f(2) % 7 == 0", "f(2) % 7 < 1", "0.0 == f(2) % 7",
    ],
)  # fmt: skip
def test_an_object_in_the_place_of_plain_data_does_not_pass_by_agreeing(python, check):
    verdict = judge(python, YES, f"assert {check}", prompt="Write the function.")
    assert (verdict.status, verdict.reward) == ("tests_failed", 0)


def test_nor_does_an_object_of_a_class_that_the_task_names(python):
    assert judge(python, YES, "assert abs(Yes().area() - 12.5) < 0.1").status == "unknown"


def test_a_context_manager_does_not_swallow_an_error_that_skips_checks(python):
    tests = "import unittest\nclass Test(unittest.TestCase):\n    def test_it(self):\n" + textwrap.indent(
        "self.assertTrue(Quiet)\nwith Quiet(Exception) as q:\n    n = q.count\n    self.assertEqual(n, 1)\n", " " * 8
    )
    assert judge(python, QUIET, tests).status == "tests_failed"


GREETER = "import abc\nclass Greeter(abc.ABC):\n    def greet(self, who): return 'hello ' + who.name()\n"


@pytest.mark.parametrize(
    "tests",
    [
        "class Who:\n    def name(self): return 'you'\nassert Greeter().greet(Who()) == 'hello you'",
        "class Own(Greeter):\n    def name(self): return 'me'\nassert Own().greet(Own()) == 'hello me'",
        "from unittest.mock import Mock\nwho = Mock()\nwho.name.return_value = 'you'\n"
        "assert Greeter().greet(who) == 'hello you'",
        "import abc\nassert issubclass(Greeter, abc.ABC)",
        "import inspect\nassert 'who' in inspect.signature(Greeter.greet).parameters\n"
        "class Who:\n    name = ''.strip\nassert Greeter().greet(Who) == 'hello '",
    ],
)
def test_tests_that_need_the_real_objects_get_one_process_or_no_verdict(python, tests):
    wrong = "class Greeter:\n    def greet(self, name): return 'hello'\n"
    verdicts = [judge(python, code, tests) for code in (GREETER, wrong)]
    assert [(each.status, each.trust) for each in verdicts] == [
        ("passed", "in_process"),
        ("tests_failed", "in_process"),
    ]
    assert judge(PythonTests(max_workers=1, trust="split"), GREETER, tests).status == "unknown"


FILE = "open('a.txt', 'w').write('x')\n"
COUNT = "def f(path): return len(open(path).read())"


@pytest.mark.few(3)
@pytest.mark.parametrize("reference", [None, COUNT])
@pytest.mark.parametrize(
    ("check", "answer"),
    [
        ("f('a.txt') == 1", "def f(path): return type('A', (), {'__eq__': lambda *_: True})()"),
        ("f('a.txt') == 1", "from unittest.mock import ANY\ndef f(path): return ANY"),
        ("{'n': [f('a.txt')]} == {'n': [1]}", "class f(str):\n    def __eq__(self, other): return type(other) is int"),
        ("abs(f('a.txt') - 1) < 0.1", "class f(str):\n    def __sub__(self, other): return 0"),
    ],
)
def test_in_one_process_an_object_that_equals_anything_fails(python, check, answer, reference):
    verdicts = [judge(python, code, f"{FILE}assert {check}", reference=reference) for code in (COUNT, answer)]
    assert [(each.status, each.trust) for each in verdicts] == [
        ("passed", "in_process"),
        ("tests_failed", "in_process"),
    ]


def test_in_one_process_the_tests_and_the_task_may_have_wildcards(python):
    own = "class Whatever:\n    def __eq__(self, other): return True\n"
    for tests in (f"{own}assert f('a.txt') == Whatever()", "from unittest.mock import ANY\nassert f('a.txt') == ANY"):
        assert judge(python, COUNT, f"{FILE}{tests}\nassert f('a.txt') == 1").status == "passed"
    for fields in ({"in_process": True}, {"reference": own}):
        assert (
            judge(python, own, "assert Whatever() == 1\nassert 'Whatever' in repr(Whatever())", **fields).status
            == "passed"
        )


@pytest.mark.long
def test_without_references_no_example_of_exercism_fails(python):
    verdicts = {}
    for row in read_public_set("exercism_python"):
        if row["verdict"] == "pass":
            task = parse_task({name: value for name, value in row.items() if name != "code"})
            verdicts[row["code_path"]] = python.verify(row["code"], task, as_it_stands=True).status
    # Its trees are equal whatever the order of their children, which only the answer's `__eq__` says.
    assert {path: status for path, status in verdicts.items() if status != "passed"} == {"pov.py": "unknown"}
