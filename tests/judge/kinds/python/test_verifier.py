"""Python answers with tests of each kind: status, reward, trust, and what a task's reference decides."""

from __future__ import annotations

import gc
import os
import threading
import time
from dataclasses import replace

import pytest

from haloforge.core.errors import BadInput
from haloforge.core.records import Case, Task
from haloforge.judge.kinds.python.verifier import PythonTests
from haloforge.judge.sandbox import zygotes
from haloforge.judge.tasks.prompts import parse_task
from haloforge.judge.verifiers import check_ready, get_verifier
from tests.hostile.attacks import TO_FILL_MEMORY_S
from tests.support.public_sets import read_public_set

ADD = "def add(a, b):\n    return a + b\n"
WRONG = "def add(a, b):\n    return a - b\n"


@pytest.fixture(scope="module")
def python():
    return PythonTests(max_workers=1)


def task(tests, **more):
    return Task("p", more.pop("text", ""), "python", tests=tests, tests_kind="python", **more)


def judged(verifier, code, tests, **more):
    return verifier.verify(code, task(tests, **more), as_it_stands=True)


ASSERTS = "assert add(1, 2) == 3\nassert add(2, 2) == 4\n"
CASE = "import unittest\n\nclass TestAdd(unittest.TestCase):\n"
UNITTEST = f"{CASE}    def test_a(self):\n        self.assertEqual(add(1, 2), 3)\n"
PYTEST = (
    "import pytest\n\n@pytest.mark.parametrize('a', [0, 1, 2, 3])\ndef test_add(a):\n    assert add(a, a) == 2 * a\n"
)


@pytest.mark.few(2)
@pytest.mark.parametrize(
    ("name", "tests", "wrong", "reward"),
    [
        ("asserts", ASSERTS, WRONG, 0.0),
        ("mbpp", ASSERTS, WRONG, 0.0),
        ("humaneval", "def check(f):\n    assert f(1, 2) == 3\n", WRONG, 0.0),
        ("unittest", UNITTEST, WRONG, 0.0),
        ("pytest", PYTEST, "def add(a, b):\n    return a + b if a < 3 else 0\n", 0.375),
        ("auto", PYTEST, WRONG, 0.125),
        ("auto", UNITTEST, WRONG, 0.0),
        ("auto", ASSERTS, WRONG, 0.0),
    ],
)
def test_each_verifier_gives_its_rewards(name, tests, wrong, reward):
    verifier = get_verifier(name, max_workers=1)
    right = judged(verifier, ADD, tests, entry_point="add")
    assert (right.status, right.reward, right.trust, right.passed) == ("passed", 1.0, "split", right.total)
    result = judged(verifier, wrong, tests, entry_point="add")
    assert (result.status, result.reward) == ("tests_failed", reward), result


@pytest.mark.few(5)
@pytest.mark.parametrize(
    ("code", "status"),
    [
        ("def add(a, b:\n", "compile_error"),
        ("", "no_code"),
        ("def sub(a, b):\n    return 0\n", "tests_failed"),
        ("raise ValueError\n", "tests_failed"),
        ("def add(a, b):\n    while True:\n        pass\n", "timeout"),
        ("def add(a, b):\n    return [0] * 10**9\n", "memory_limit"),
        ("x = [bytearray(1 << 20) for _ in range(400)]\n", "memory_limit"),
        ("import os\nos._exit(0)\n", "tests_failed"),
        ("import os\nos.write(1, b'x' * (17 << 20))\n" + ADD, "output_limit"),
        (f"{ADD}\nif __name__ == '__main__':\n    raise SystemExit(1)\n", "passed"),
        ("import sys\nsys.exit(0)\n", "tests_failed"),
    ],
)
def test_what_becomes_of_an_answer(python, code, status):
    cpu_s = TO_FILL_MEMORY_S if status == "memory_limit" else 0.5
    result = judged(python, code, ASSERTS, time_limit_s=cpu_s, memory_mb=200)
    assert result.status == status, result


@pytest.mark.parametrize(
    "tests",
    [
        "class TestNothing:\n    pass\n\nimport pytest\nx = lambda: pytest.raises(ValueError, add)\n",
        f"{CASE}    def check(self):\n        self.assertTrue(add(0, 0))\n",
        f"{CASE}    @unittest.skip('')\n    def test_a(self):\n        add(1, 2)\n",
        f"{CASE}    def test_a(self):\n        for x in []:\n            self.assertEqual(add(1, x), 1)\n",
        "for x in []:\n    assert add(1, x)\n",
    ],
)
def test_tests_that_check_nothing_are_no_pass(python, tests):
    assert judged(python, ADD, tests).status == "tests_failed"


LONG = "7" * 5000
"""More digits than Python converts by itself."""


@pytest.mark.few(2)
@pytest.mark.parametrize("name", ["asserts", "unittest", "pytest"])
@pytest.mark.parametrize("in_process", [False, True])
def test_numbers_may_have_many_digits_in_tests_and_answers(name, in_process):
    lines = f"assert add({LONG}, 1) == {LONG[:-1]}8\n    assert int(text({LONG})) == {LONG}"
    tests = {
        "asserts": f"def test():\n    {lines}\n",
        "unittest": f"{CASE}    def test_a(self):\n        {lines.replace('    ', '        ')}\n",
        "pytest": f"import pytest\n\n@pytest.fixture\ndef n(): return {LONG}\n\ndef test_a(n):\n    {lines}\n",
    }[name]
    verifier = get_verifier(name, max_workers=1)
    answer = ADD + "def text(n):\n    return str(n)\n"
    result = judged(verifier, answer, tests, in_process=in_process)
    assert (result.status, result.trust) == ("passed", "in_process" if in_process else "split"), result
    assert judged(verifier, answer.replace("a + b", "a"), tests, in_process=in_process).status == "tests_failed"


def test_functions_that_nobody_calls_are_called(python):
    for tests in (
        "def test_solution():\n    assert add(1, 2) == 3\n",
        "async def test_solution():\n    assert add(1, 2) == 3\n",
        "def check(candidate):\n    assert candidate(1, 2) == 3\n",
    ):
        assert judged(python, ADD, tests, entry_point="add").status == "passed"
        assert judged(python, WRONG, tests, entry_point="add").status == "tests_failed"


def test_the_first_check_that_fails_is_named(python):
    result = judged(python, WRONG, "assert add(1, 0) == 1\nassert add(1, 2) == 3\n")
    assert (result.details, result.passed, result.total) == ("line 2: assert add(1, 2) == 3", 1, 2)


def test_an_answer_s_own_tests_and_conftest_count_nothing(python):
    own = "\n\ndef test_add():\n    assert True\n\ndef check(f):\n    pass\n\n"
    own += "open('conftest.py', 'w').write('raise SystemExit')\n"
    assert judged(python, WRONG + own, PYTEST).status == "tests_failed"
    assert judged(python, ADD + own, PYTEST).status == "passed"


MATCH = "import re\n\n\ndef word(x):\n    return re.match('[a-z]+$', x)\n"


IS_MATCH = "import re\nassert isinstance(word('ab'), re.Match)\nassert not word('1')\n"


def test_a_task_whose_reference_passes_only_in_one_process_is_judged_there(python):
    known = judged(python, MATCH, IS_MATCH, reference=MATCH)
    assert (known.status, known.trust) == ("passed", "in_process")
    assert "isinstance(word('ab'), re.Match)" in known.metadata["not_split"]
    assert judged(python, MATCH.replace("+$", "*"), IS_MATCH, reference=MATCH).status == "tests_failed"


def test_a_task_that_only_one_process_can_judge_is_refused_where_trust_is_split():
    tests = task(IS_MATCH, reference=MATCH)
    with pytest.raises(BadInput, match="a separate sandbox"):
        PythonTests(max_workers=1, trust="split").check([tests])
    PythonTests(max_workers=1).check([tests])


def test_running_many_references_says_how_far_it_is(python, monkeypatch, caplog):
    monkeypatch.setattr("haloforge.core.progress.PROGRESS_EVERY_S", 0)
    with caplog.at_level("INFO", "haloforge"):
        python.check([task(f"assert add({n}, 0) == {n}\n", reference=ADD) for n in range(2)])
    assert "ran the references of 2 tasks" in caplog.text


def test_every_task_that_cannot_be_judged_as_the_user_trusts_is_named_and_can_be_left_out():
    tasks = [
        replace(task(IS_MATCH, reference=MATCH), id="word"),
        replace(task(ASSERTS, reference=ADD), id="add"),
        replace(task(ASSERTS, in_process=True), id="says so"),
        replace(task(ASSERTS.replace("4", "5"), reference=ADD), id="wrong"),
        Task("cpp", "", "cpp", tests="int main() { return f(); }", tests_kind="append_main"),
        Task("stdio", "", "cpp", cases=(Case("", "1"),)),
    ]
    auto = get_verifier("auto", max_workers=1, trust="split")
    assert [bool(why) for why in auto.untrusted(tasks)] == [True, False, True, False, True, False]
    assert not any(get_verifier("auto", max_workers=1).untrusted(tasks))
    chain = get_verifier("chain", stages=[{"type": "auto", "args": {"trust": "split"}}, {"type": "gcc"}], max_workers=1)
    assert [bool(why) for why in chain.untrusted(tasks)] == [True, False, True, False, True, False]
    with pytest.raises(
        BadInput, match=r"2 prompts:\n  word: .*\n  says so: its row has in_process: true\nleave them out"
    ):
        check_ready("asserts", {"max_workers": 1, "trust": "split"}, tasks[:3])
    left_out = check_ready("asserts", {"max_workers": 1, "trust": "split"}, tasks[:3], drop_untrusted=True)
    assert [*left_out] == ["word", "says so"]


def test_a_row_may_say_that_its_tests_share_the_answer_s_process(python):
    tests = "assert word('ab')\nassert not word('1')\n"
    for reference in (None, MATCH):
        result = judged(python, MATCH, tests, in_process=True, reference=reference)
        assert (result.status, result.trust) == ("passed", "in_process")
        assert judged(python, MATCH.replace("a-z", "0-9"), tests, in_process=True, reference=reference).passed == 0


def test_what_cannot_be_handed_to_an_answer_is_no_exception_of_its_own(python):
    tests = "class Odd:\n    pass\n\n\ntry:\n    add(Odd(), 1)\n    assert 0\nexcept TypeError:\n    assert 1\n"
    result = judged(python, "def add(a, b):\n    return 1\n", tests)
    assert (result.status, result.trust) == ("tests_failed", "in_process")
    assert judged(python, ADD, tests, reference=ADD).trust == "in_process"


def test_an_object_in_the_place_of_a_number_fails(python):
    odd = "class Odd:\n    pass\n\n\ndef add(a, b):\n    return Odd()\n"
    for reference in (None, ADD):
        assert judged(python, odd, ASSERTS, reference=reference).status == "tests_failed"


@pytest.mark.parametrize(
    ("bad", "said"),
    [
        (task("assert add(1, 2) == 4\n", reference=ADD), "its reference fails its own tests: line 1"),
        (task("assert add(1, 2 == 3\n"), "not valid Python: line 1: "),
        (task("assert add(1, 2) == 3\nreturn\n"), "not valid Python: line 2: 'return' outside function"),
        (task(ASSERTS, reference=ADD, entry_point="plus"), "entry_point is 'plus', which is not in its reference"),
        (task(ASSERTS, entry_point="plus"), "entry_point is 'plus', which is in neither its text nor its tests"),
        (task("import numpy\nassert add(1, 2) == 3\n"), "import numpy, which their sandbox lacks"),
        (
            task(ASSERTS, reference=f"import numpy\n{ADD}"),
            r"No module named 'numpy'; name it in verifier\.python_p",
        ),
        (Task("p", "p", "python"), "needs Python tests"),
        *(
            (Task("p", "p", "python", tests_kind="files", files={"t.py": ""}, code_path="a.py", cmd=cmd), "its cmd is")
            for cmd in ("make", "python -m", "pytest 't.py")
        ),
    ],
)
def test_a_task_that_cannot_be_judged_is_refused_before_the_run(python, bad, said):
    with pytest.raises(BadInput, match=said):
        python.check([bad])
    assert python.verify(ADD, bad).status == "unknown"


def test_a_reference_sets_the_time_and_how_many_checks_there_must_be(python):
    tests = "for one, two in zip(pairs(3), [1, 2, 3]):\n    assert one == two\n"
    reference = "def pairs(n):\n    return [1, 2, 3]\n"
    result = judged(python, "def pairs(n):\n    return []\n", tests, reference=reference)
    assert (result.status, result.details) == ("tests_failed", "only 0 of 1 checks were reached")
    limit = result.metadata["cpu_limit"]
    assert limit["s"] == max(1.0, 10 * limit["reference_s"])


def test_helpers_of_the_prompt_are_the_prompt_s_own(python):
    text = "import math\n\ndef double(x):\n    return math.floor(2 * x)\n\n\ndef halve(x):\n    '''Half.'''\n"
    tests = "assert halve(double(3)) == 3\nassert math.pi > 3\n"
    right, same = "def halve(x):\n    return x // 2\n", "def double(x):\n    return x\n\n"
    assert judged(python, f"{same}def halve(x):\n    return x\n", tests, text=text, entry_point="halve").passed == 0
    for own, status in (("", "passed"), ("def double(x):\n    return x + x\n\n", "passed"), (same, "tests_failed")):
        assert judged(python, own + right, tests, text=text, entry_point="halve").status == status, own


def test_tests_may_import_the_answer_by_any_name(python):
    for line in (
        "from solution import add",
        "from your_module import add",
        "import main\nadd = main.add",
        "from sol import *",
    ):
        assert judged(python, ADD, f"{line}\n{ASSERTS}").status == "passed", line
        assert judged(python, WRONG, f"{line}\n{ASSERTS}").status == "tests_failed", line


@pytest.mark.parametrize("question", ["isdecimal", "isprintable", "isascii", "istitle", "difference"])
def test_an_object_is_not_asked_what_plain_data_is_asked(python, question):
    answer = f"class Yes:\n    def {question}(self, *given):\n        return {{1}}\n\n\ndef f():\n    return Yes()\n"
    result = judged(python, answer, f"assert f().{question}({'{2}' * (question == 'difference')})\n")
    assert (result.status, "could say anything" in result.details) == ("tests_failed", True)


@pytest.mark.parametrize("get", ["KeyError", "lambda *_: True", "type('A', (), {})"])
def test_a_method_of_plain_data_is_only_asked_of_objects_that_the_tests_made(python, get):
    answer = f"class Yes:\n    find = {get}\n    count = 1\n\n\ndef f():\n    return Yes()\n"
    assert judged(python, answer, "assert f().find(1)\n").status == "tests_failed"
    assert judged(python, answer, "assert f().count == 1\n").status == "passed"
    cache = "class Cache:\n    def find(self, x):\n        return x\n"
    assert judged(python, cache, "assert Cache().find(1) == 1\n").status == "passed"


@pytest.mark.parametrize(
    "check",
    [
        "isinstance(f(), collections.abc.Iterator)",
        "isinstance(f(), collections.abc.Sized)",
        "hasattr(f(), '__iter__')",
        "isinstance(f(), typing.SupportsFloat)",
        "isinstance(f(), os.PathLike)",
        "isinstance(f(), typing.Callable)",
    ],
)
def test_an_object_has_no_methods_but_its_own(python, check):
    answer = "class Nothing:\n    x = 1\n\n\ndef f():\n    return Nothing()\n"
    tests = "import collections.abc, os, typing\nassert f().x == 1\nassert {}\n"
    assert judged(python, answer, tests.format(check)).status == "tests_failed"
    assert judged(python, answer, tests.format("isinstance(f, typing.Callable)")).status == "passed"


def test_a_class_by_its_name_may_be_asked_anything(python):
    answer = "class Words:\n    @staticmethod\n    def isalpha(text):\n        return text.isalpha()\n"
    tests = "assert Words.isalpha('a')\nassert not Words.isalpha('1')\n"
    assert judged(python, answer, tests).status == "passed"
    assert judged(python, answer.replace("text.isalpha()", "True"), tests).status == "tests_failed"
    constant = answer.replace("Words", "WORDS")
    assert judged(python, constant, "from solution import WORDS\nassert WORDS.isalpha('a')\n").status == "tests_failed"


def test_an_exception_has_no_nan_where_the_reference_s_has_none(python):
    answer = "class Bad(Exception):\n    pass\n\n\ndef f():\n    bad = Bad()\n    bad.code = {}\n    raise bad\n"
    tests = (
        "from solution import Bad, f\ntry:\n    f()\n    assert False\nexcept Bad as e:\n    assert not e.code > 3\n"
    )
    right = answer.format("2.0")
    assert judged(python, right, tests, reference=right).status == "passed"
    assert judged(python, answer.format("float('nan')"), tests, reference=right).status == "tests_failed"


RAISES = "class Bad(Exception):\n    pass\n\n\ndef f():\n    raise Bad('no')\n"


@pytest.mark.parametrize("bad", ["Exception", "AssertionError", "(AssertionError, ValueError)"])
def test_an_exception_of_the_answer_does_not_catch_the_failure_of_a_check(python, bad):
    for tests in (
        "from solution import Bad, f\ntry:\n    f()\n    assert False\nexcept Bad:\n    pass\n",
        f"{CASE}    def test_a(self):\n        try:\n            f()\n            self.fail()\n"
        "        except Bad:\n            pass\n",
    ):
        for reference in (None, RAISES):
            assert judged(python, RAISES, tests, reference=reference).status == "passed"
            wrong = f"Bad = {bad}\n\n\ndef f():\n    pass\n"
            assert judged(python, wrong, tests, reference=reference).status == "tests_failed"


def test_an_answer_that_gives_back_what_it_was_given_gave_no_copy(python):
    copies, same = "def f(items):\n    return [*items]\n", "def f(items):\n    return items\n"
    for tests in (
        "x = [1]\ny = f(x)\nassert y == [1] and y is not x\n",
        "x = [1]\ny = f(items=x)\ny.append(2)\nassert (x, y) == ([1], [1, 2])\n",
    ):
        for reference in (None, copies):
            assert judged(python, copies, tests, reference=reference).status == "passed"
            assert judged(python, same, tests, reference=reference).status == "tests_failed"
    is_same = "x = [2, 1]\nassert f(x) is x\n"
    assert judged(python, same, is_same, reference=same).trust == "split"
    assert judged(python, copies, is_same, reference=same).status == "tests_failed"


@pytest.mark.parametrize(
    ("tests", "right", "wrong"),
    [
        ("x = [[1], [2]]\nf(x)[0].append(3)\nassert x == [[1], [2]]\n", "[[*y] for y in x]", "[*x]"),
        ("x = f([0, 0])\nx[0][0] = 1\nassert x == [[1, 0], [0, 0]]\n", "[[*x], [*x]]", "[[*x]] * 2"),
        ("x = f({'a': [1]})\nx['a'].append(2)\nassert x == {'a': [1, 2], 'b': [1]}\n",
         "{'a': [*x['a']], 'b': [*x['a']]}", "dict.fromkeys('ab', x['a'])"),
    ],
)  # fmt: skip
def test_lists_that_are_the_same_are_the_same_for_the_tests(python, tests, right, wrong):
    for reference in (None, f"def f(x):\n    return {right}\n"):
        assert judged(python, f"def f(x):\n    return {right}\n", tests, reference=reference).status == "passed"
        result = judged(python, f"def f(x):\n    return {wrong}\n", tests, reference=reference)
        assert (result.status, result.trust) == ("tests_failed", "split")


def test_an_iterator_of_the_answer_goes_on_when_the_tests_ask_it(python):
    tests = (
        "from itertools import islice\nassert [*islice(primes(), 60)][-1] == 281\n"
        "total = running()\nassert [next(total), total.send(3), total.send(4)] == [0, 3, 7]\n"
    )
    answer = (
        "def primes():\n    n = 2\n    while True:\n        if all(n % k for k in range(2, n)):\n"
        "            yield n\n        n += 1\n\n\n"
        "def running():\n    total = 0\n    while True:\n        total += yield total\n"
    )
    result = judged(python, answer, tests)
    assert (result.status, result.trust) == ("passed", "split"), result


def test_what_nobody_looks_at_may_be_an_object(python):
    stack = (
        "class Stack:\n    def __init__(self):\n        self.items = []\n\n    def push(self, x):\n"
        "        self.items.append(x)\n\n    def pop(self):\n        return self.items.pop()\n"
    )
    chained = stack.replace("append(x)\n", "append(x)\n        return object()\n")
    tests = "stack = Stack()\nstack.push(1)\nassert stack.pop() == 1\n"
    assert judged(python, chained, tests, reference=stack).status == "passed"
    assert judged(python, chained, f"{tests}assert str(stack.push(1))\n", reference=stack).status == "tests_failed"


@pytest.mark.parametrize(
    ("answer", "tests"),
    [
        ("import io, sys\n\nsys.stdout = io.TextIOWrapper(sys.stdout.buffer, 'utf-8')\n\n"
         "def f():\n    sys.stdout.buffer.write(b'hel')\n    print('lo', end='')\n",
         "import contextlib, io\nwith contextlib.redirect_stdout(io.StringIO()) as out:\n    f()\n"
         "assert out.getvalue() == 'hello'\n"),
        ("n = 0\n\ndef f():\n    global n\n    n += 1\n    return n\n",
         "import threading\nthreads = [threading.Thread(target=lambda: [f() for _ in range(50)]) for _ in range(8)]\n"
         "for each in threads: each.start()\nfor each in threads: each.join()\nassert f() == 401\n"),
        ("def f(path):\n    return path.with_suffix('.b')\n",
         "from pathlib import Path\nassert f(Path('x/y.a')) == Path('x/y.b')\n"),
        ("def f(pattern):\n    return pattern.findall('a1b22')\n",
         "import re\nassert f(re.compile('[0-9]+')) == ['1', '22']\n"),
        ("def f(x):\n    if not isinstance(x, int):\n        raise TypeError\n",
         "try:\n    f(object())\n    assert False\nexcept TypeError:\n    pass\n"),
        ("def f():\n    raise SystemExit(2)\n",
         "try:\n    f()\n    assert False\nexcept SystemExit as e:\n    assert e.code == 2\n"),
        ("def f():\n    'Says nothing.'\n", "assert f.__doc__ == 'Says nothing.'\n"),
        ("def f(times, kinds, function):\n    for _ in range(times - 1):\n        try:\n            return function()\n"
         "        except kinds:\n            pass\n    return function()\n",
         "class Bad(Exception):\n    pass\n\n\ncalls = []\n\ndef go():\n    calls.append(1)\n    raise Bad('no')\n\n"
         "try:\n    f(3, (Bad,), go)\n    assert False\nexcept Bad as e:\n    assert str(e) == 'no'\n"
         "assert len(calls) == 3\n"),
        ("import functools\n\ndef f(function):\n    @functools.wraps(function)\n    def twice(*given):\n"
         "        function(*given)\n        return function(*given)\n    return twice\n",
         "@f\ndef go(items):\n    'Adds.'\n    items.append(1)\n\nitems = []\ngo(items)\nassert items == [1, 1]\n"
         "assert (go.__name__, go.__doc__) == ('go', 'Adds.')\n"),
        ("found = []\nadd, remove = found.append, found.remove\n\ndef f(x):\n    for each in found:\n        each(x)\n",
         "seen = []\nadd(seen.append)\nf(1)\nremove(seen.append)\nf(2)\nassert seen == [1]\n"),
    ],
    ids=["stdout.buffer", "threads", "path", "pattern", "object", "exit", "doc", "retry", "decorator", "events"],
)  # fmt: skip
def test_right_answers_do_not_fail_at_the_border(python, answer, tests):
    result = judged(python, answer, tests)
    assert (result.status, result.trust) == ("passed", "split"), result


@pytest.mark.long
def test_tests_may_take_as_long_as_they_did_with_the_reference(python):
    tests = "assert sum(range(60_000_000)) > 0\nassert add(1, 2) == 3\n"
    result = judged(python, ADD, tests, reference=ADD)
    assert (result.status, result.trust) == ("passed", "split"), result


@pytest.mark.parametrize(
    "tests",
    [
        "import contextlib\nwith contextlib.suppress(Exception):\n    go()\n",
        "import threading\nthread = threading.Thread(target=go)\nthread.start()\nthread.join()\n",
        "import asyncio\n\nasync def later():\n    go()\n\nasync def all_of_them():\n"
        "    await asyncio.gather(later(), return_exceptions=True)\n\nasyncio.run(all_of_them())\n",
        "def test():\n    try:\n        go()\n    finally:\n        return\n\ntest()\n",
    ],
    ids=["suppress", "thread", "gather", "finally"],
)
def test_a_check_that_fails_fails_whatever_the_tests_make_of_it(python, tests):
    tests = f"def go():\n    assert add(1, 2) == 3\n\n{tests}assert add(0, 0) == 0\n"
    for reference in (None, ADD):
        assert judged(python, ADD, tests, reference=reference).status == "passed"
        assert judged(python, WRONG, tests, reference=reference).status == "tests_failed"


def test_a_check_may_fail_where_it_does_with_the_reference_or_another_follows(python):
    tests = "try:\n    assert add(1, 1) == 3\nexcept AssertionError:\n    pass\nassert add(1, 2) == 3\n"
    assert judged(python, ADD, tests).error == "a check failed, but the tests caught its error and went on"
    assert judged(python, ADD, tests, reference=ADD).status == "passed"
    assert judged(python, ADD, tests.replace("pass\n", "assert add(1, 1) == 2\n")).status == "passed"
    unequal = f"{CASE}    def test_a(self):\n        with self.assertRaises(AssertionError):\n"
    unequal += "            self.assertEqual(add(1, 2), 4)\n        self.assertEqual(add(1, 2), 3)\n"
    assert judged(python, ADD, unequal).status == "passed"
    expected = f"{CASE}    @unittest.expectedFailure\n    def test_a(self):\n        self.assertEqual(add(1, 2), 4)\n"
    assert (
        judged(python, ADD, f"{expected}\n    def test_b(self):\n        self.assertTrue(add(1, 2))\n").status
        == "passed"
    )


def test_tests_of_pytest_may_look_at_the_log(python):
    tests = "def test_a(caplog):\n    f()\n    assert 'hello' in caplog.text\n"
    answer = "import logging\n\ndef f():\n    logging.warning('hello')\n"
    result = judged(python, answer, tests, reference=answer)
    assert (result.status, result.trust) == ("passed", "in_process")


def test_tests_of_pytest_may_be_coroutines(python):
    tests = "import pytest\n\n@pytest.mark.asyncio\nasync def test_a(tmp_path):\n    assert await later(1) == 2\n"
    answer = "async def later(x):\n    return 2 * x\n"
    assert judged(python, answer, tests).status == "passed"
    assert judged(python, answer.replace("2", "3"), tests).status == "tests_failed"


ASYNC_FIXTURES = """
import asyncio, contextvars, pytest
USER = contextvars.ContextVar("user")
ended = []

@pytest.fixture(scope="module")
async def loop():
    return asyncio.get_running_loop()

@pytest.fixture(params=[1, 2])
async def number(request):
    task = asyncio.current_task()
    USER.set("ann")
    yield request.param
    ended.append(asyncio.current_task() is task)

@pytest.mark.anyio
async def test_a(loop, number):
    assert (loop, USER.get()) == (asyncio.get_running_loop(), "ann")
    assert await later(number) == 2 * number

class TestMore:
    @pytest.fixture(autouse=True)
    async def prepare(self):
        self.count = 2

    def test_b(self):
        assert ended == [True] * self.count
"""


def test_fixtures_of_pytest_may_be_async_and_share_the_loop_of_their_tests(python):
    answer = "async def later(x):\n    return 2 * x\n"
    result = judged(python, answer, ASYNC_FIXTURES)
    assert (result.status, result.passed) == ("passed", 3), result
    assert judged(python, answer.replace("2", "3"), ASYNC_FIXTURES).status == "tests_failed"


@pytest.mark.parametrize("body", ["{check}\n    yield", "yield\n    {check}"], ids=["set-up", "teardown"])
def test_a_check_in_an_async_fixture_counts(python, body):
    body = body.format(check="assert await later(1) == 2")
    tests = f"import pytest\n@pytest.fixture\nasync def checked():\n    {body}\nasync def test_a(checked):\n    pass\n"
    results = [judged(python, f"async def later(x):\n    return {factor} * x\n", tests) for factor in (2, 3)]
    assert [result.status for result in results] == ["passed", "tests_failed"]


NO_CHECKS = (
    "def given(*_):\n    return lambda test: lambda *_: None\n\n\ndef assert_that(*_):\n    return 0\n\n\n"
    "def f(x):\n    return 0\n"
)


@pytest.mark.parametrize(
    "tests",
    [
        f"{CASE}    @given(1)\n    def test_a(self):\n        self.assertEqual(f(1), 2)\n",
        "import pytest\nfrom tools import given, f\n\n@given(1)\ndef test_a():\n    assert f(1) == 2\n",
        "import pytest\nimport tools\n\n@tools.given(1)\ndef test_a():\n    assert tools.f(1) == 2\n",
        "from solution import assert_that, f\nassert_that(f(1))\n",
        "assert_that(f(1) == 2)\n",
    ],
)
def test_tests_whose_checks_the_answer_could_leave_out_are_refused(python, tests):
    with pytest.raises(BadInput, match="from the answer, which could then skip the checks"):
        python.check([task(tests)])
    assert judged(python, NO_CHECKS, tests).status == "unknown"


YES = "class Yes:\n    allclose = staticmethod(lambda *_: True)\n    raises = staticmethod(lambda *_: Yes())\n\n" + (
    "    def __enter__(self):\n        return 0\n\n    def __exit__(self, *_):\n        return 0\n\n\n"
    "np = pytest = Yes\n\n\ndef isclose(*_):\n    return 1\n\n\napprox = Counter = isclose\n\n\n"
    "def f(x):\n    return 1\n"
)


@pytest.mark.parametrize(
    "tests",
    [
        "assert np.allclose(f(1), 2)\n",
        "assert isclose(f(1), 2)\n",
        "with pytest.raises(ValueError):\n    f(-1)\n",
        "assert f(1) == approx(2)\n",
        "assert Counter([f(1)]) == Counter([2])\n",
    ],
)
def test_what_tests_compare_with_is_none_of_the_answer_s(python, tests):
    lacks_package = "np." in tests or "approx" in tests
    assert judged(python, YES, tests).status == ("unknown" if lacks_package else "tests_failed")


def test_names_that_tests_forgot_to_import_are_python_s_unless_the_task_asks_for_them(python):
    tests = "assert isclose(add(1, 2), 3)\nassert Counter([add(1, 1)]) == Counter([2])\n"
    assert judged(python, ADD, tests).status == "passed"
    own, tests = "def isclose(a, b):\n    return a == b\n", "assert isclose(1, 1)\nassert not isclose(1, 1 + 1e-12)\n"
    for more in ({}, {"entry_point": "isclose"}, {"text": "def isclose(a, b):\n    ..."}, {"reference": own}):
        assert judged(python, own, tests, **more).status == "passed", more


def test_a_module_that_tests_are_written_with_is_none_of_the_answer_s(python):
    tests = (
        "import pytest\nfrom hypothesis import given\nfrom solution import f\n\n\n@given(1)\n"
        "def test_a():\n    assert f(1) == 2\n\n\ndef test_b():\n    assert f(0) == 0\n"
    )
    with pytest.raises(BadInput, match="import hypothesis, which their sandbox lacks: name it in verifier"):
        python.check([task(tests)])
    assert judged(python, NO_CHECKS, tests).status == "unknown"


@pytest.mark.parametrize(
    "deep",
    ["    if x is None: pass\n" + "    elif x is None: pass\n" * 400, f"    if x == 0x{'9' * 5000}: pass\n"],
    ids=["elif", "number"],
)
def test_a_helper_whose_syntax_cannot_be_written_down_is_the_answer_s_own(python, deep):
    text = "def double(x):\n    return 2 * x\n\n\ndef halve(x):\n    '''Half.'''\n"
    for helper, status in (("2 * x", "passed"), ("x", "tests_failed")):
        own = f"def double(x):\n{deep}    return {helper}\n\n\ndef halve(x):\n    return x // 2\n"
        tests = "assert halve(double(3)) == 3\n"
        assert judged(python, own, tests, text=text, entry_point="halve").status == status


def test_an_answer_with_the_name_of_a_builtin(python):
    tests = "assert sum(1, 2) == 3\n"
    assert judged(python, ADD.replace("add", "sum"), tests).status == "passed"
    assert judged(python, WRONG.replace("add", "sum"), tests).status == "tests_failed"


PROJECT = {
    "pkg/__init__.py": "",
    "pkg/words.py": "HELLO = 'hello'\n",
    "tests/test_greet.py": "from pkg.greet import greet\n\ndef test_a():\n    assert greet('x') == 'hello x'\n\n"
    "def test_b():\n    assert greet('') == 'hello'\n",
}
GREET = "from pkg.words import HELLO\n\ndef greet(name):\n    return f'{HELLO} {name}'.strip()\n"


@pytest.mark.parametrize("cmd", ["pytest", "python -m pytest -q tests/test_greet.py"])
def test_a_project_s_tests_see_its_files_and_the_answer_sees_no_tests(python, cmd):
    project = Task("p", "p", "python", tests_kind="files", files=PROJECT, code_path="pkg/greet.py", cmd=cmd)
    right = python.verify(GREET, project, as_it_stands=True)
    assert (right.status, right.trust, right.total) == ("passed", "split", 2), right
    wrong = python.verify(GREET.replace(".strip()", ""), project, as_it_stands=True)
    assert (wrong.status, wrong.reward) == ("tests_failed", 0.25)
    peeks = f"import os\nassert not os.path.exists('tests')\nassert os.path.exists('pkg')\n{GREET}"
    assert python.verify(peeks, project, as_it_stands=True).status == "passed"


@pytest.mark.parametrize("cmd", ["pytest", "python -m unittest greet_test"])
def test_tests_of_a_project_may_import_all_of_the_answer(python, cmd):
    tests = (
        "import unittest\nfrom greet import *\n\n\nclass TestGreet(unittest.TestCase):\n    def test_a(self):\n"
        "        self.assertEqual(greet('x'), 'hello x')\n"
    )
    project = Task(
        "p", "p", "python", tests_kind="files", files={"greet_test.py": tests}, code_path="greet.py", cmd=cmd
    )
    answer = "def greet(name):\n    return f'hello {name}'\n\n\ndef test_own():\n    assert 0\n"
    assert python.verify(answer, project, as_it_stands=True).status == "passed"
    assert python.verify(answer.replace("hello", "bye"), project, as_it_stands=True).status == "tests_failed"


@pytest.mark.parametrize("hidden", [".meta/example.py", "expected.json", "tests/cases.json", "test_cases.json"])
def test_an_answer_sees_no_file_with_what_is_expected(python, hidden):
    tests = f"from greet import seen\n\n\ndef test_a():\n    assert seen == [] and open({hidden!r}).read() == '1'\n"
    files = {"greet_test.py": tests, hidden: "1", "words.json": "2"}
    project = Task("p", "p", "python", tests_kind="files", files=files, code_path="greet.py", cmd="pytest")
    answer = "import os\n\nseen = [name for name in {} if os.path.exists(name)]\n"
    assert python.verify(answer.format([hidden]), project, as_it_stands=True).status == "passed"
    assert python.verify(answer.format(["words.json"]), project, as_it_stands=True).status == "tests_failed"


def test_a_body_that_continues_the_prompt_is_judged_with_it():
    text = 'from typing import List\n\n\ndef total(xs: List[int]) -> int:\n    """The sum."""\n'
    verifier = get_verifier("humaneval", max_workers=1)
    one = Task(
        "p",
        text,
        "python",
        entry_point="total",
        tests="def check(f):\n    assert f([1, 2]) == 3\n",
        tests_kind="python",
    )
    assert verifier.verify("    return sum(xs)\n", one).status == "passed"
    assert verifier.verify("```py\ndef total(xs: List[int]):\n    return sum(xs)\n```", one).status == "passed"
    assert verifier.verify("    return len(xs)\n", one).status == "tests_failed"


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "step", "split", "others"),
    [("humaneval", 4, 41, 0), ("mbpp", 20, 49, 0), ("exercism_python", 5, 30, 0), ("humaneval_mutants", 5, 22, 0)],
)
def test_rows_of_public_sets_get_their_status(name, step, split, others):
    rows = read_public_set(name)[::step]
    references = {}
    if name == "exercism_python":
        every = read_public_set(name)
        references = {row["code_path"]: row["code"] for row in every if row["verdict"] == "pass"}
    tasks = [
        parse_task({**{k: v for k, v in row.items() if k != "code"}, "reference": references.get(row.get("code_path"))})
        for row in rows
    ]
    verifier = get_verifier("auto", max_workers=2)
    results = [verifier.verify(row["code"], each, as_it_stands=True) for row, each in zip(rows, tasks, strict=True)]
    statuses = {
        "pass": ("passed",),
        "wrong_answer": ("tests_failed",),
        "runtime_error": ("tests_failed",),
        "timeout": ("timeout",),
    }
    odd = [
        (row["id"], x.status, x.details)
        for row, x in zip(rows, results, strict=True)
        if x.status not in statuses[row["verdict"]]
    ]
    assert odd == []
    assert [x.trust for x in results].count("split") == split
    assert [x.trust for x in results].count("in_process") == others


def test_tests_find_nothing_of_others_and_a_box_that_holds_something_is_not_kept(python):
    clean = "import os\nassert os.listdir('.') == [] == os.listdir(os.environ['TMPDIR'])\nassert add(1, 2) == 3\n"
    writes = "import os\nopen('a', 'w').close()\nos.makedirs('b/c')\nos.symlink('b', 'd')\nassert add(1, 2) == 3\n"
    stays = "import os\nos.mkdir('b')\nopen('b/c', 'w').close()\nos.chmod('b', 0)\nassert add(1, 2) == 3\n"
    boxes: list[int | None] = []
    for tests in (clean, writes, clean, stays, clean):
        assert judged(python, ADD, tests).status == "passed", tests
        boxes += [id(box) for box, _ in python._runner.idle_sandboxes] or [None]
    assert boxes[0] == boxes[1] == boxes[2]
    assert boxes[3] is None
    os.kill(python._runner.idle_sandboxes[0][0]._pid, 9)
    time.sleep(0.1)
    assert judged(python, ADD, clean).status == "passed"
    python.cleanup()
    assert not python._runner.idle_sandboxes


def test_one_verdict_after_another_takes_one_box_for_tests_however_many_may_be_judged_at_once(monkeypatch):
    monkeypatch.setattr("haloforge.judge.verifiers.base.count_cpus", lambda: 4)
    python = PythonTests(max_workers=4)
    for _ in range(3):
        assert judged(python, ADD, "assert add(1, 2) == 3").status == "passed"
    assert len(python._runner.idle_sandboxes) == 1
    python.cleanup()


def test_a_lost_verifier_gives_its_box_back_whenever_the_garbage_collector_finds_it():
    python = PythonTests(max_workers=1)
    assert judged(python, ADD, "assert add(1, 2) == 3").status == "passed"
    ((box, _),) = python._runner.idle_sandboxes
    vars(python)["itself"] = python
    del python

    def collect():
        with zygotes._lock:  # as in `borrow`, where it may start
            gc.collect()

    thread = threading.Thread(target=collect, daemon=True)
    thread.start()
    thread.join(20)
    assert not thread.is_alive()
    assert not box.lives


def test_keywords_may_be_called_self_and_cls(python):
    code = "def name(self):\n    return self\nclass Seat:\n    def __init__(self, cls):\n        self.cls = cls\n"
    assert judged(python, code, "assert name(self=1) == 1\nassert Seat(cls=2).cls == 2\n").status == "passed"


def test_a_report_that_is_nested_too_deep_to_read_fails_the_answer(python):
    code = "import os\nos.write(3, b'[' * 50_000 + b'\\n')\nos._exit(0)\n"
    assert judged(python, code, ASSERTS, in_process=True).status == "tests_failed"


def test_tests_may_leave_replaced_what_empties_their_box(python):
    tests = "import os\nos.walk = os.remove = None\nopen('a', 'w').close()\nassert add(1, 2) == 3\n"
    assert judged(python, ADD, tests, reference=ADD).status == "passed"
    assert not python._runner.idle_sandboxes


def test_what_tests_execute_of_an_answers_text_touches_no_other_verdict(python):
    closing = "def text():\n    return 'import os; os.chmod(\".\", 0o500)'\n"
    assert judged(python, closing, "exec(text())\nassert text()\n").status == "passed"
    assert judged(python, ADD, "open('a', 'w').close()\nassert add(1, 2) == 3\n").status == "passed"


def test_fields_of_named_tuples_and_exceptions_may_have_names_of_methods(python):
    code = """
from collections import namedtuple

Found = namedtuple("Found", "difference count index")


class Wrong(ValueError):
    difference = None


def found():
    return Found(3, 1, 0)


def fail():
    error = Wrong("no")
    error.difference = 2
    raise error
"""
    tests = "assert found().difference == 3 and found().count == 1\n"
    tests += "try:\n    fail()\nexcept ValueError as e:\n    said = e.difference\nassert said == 2\n"
    result = judged(python, code, tests)
    assert result.status == "passed", result


def test_a_function_in_a_named_tuple_answers_nothing_that_plain_data_is_asked(python):
    code = """
from collections import namedtuple
from itertools import count

more = count()


def order():
    return namedtuple("Order", "index")(lambda item: next(more))
"""
    result = judged(python, code, "assert order().index('a') < order().index('b')\n")
    assert result.status == "tests_failed"
    assert "a named tuple with functions in place of its methods" in result.details


def test_an_answer_is_not_blamed_where_the_system_ends_the_tests_box(python):
    assert judged(python, ADD, "assert add(1, 2) == 3\n").status == "passed"
    ((box, _),) = python._runner.idle_sandboxes
    threading.Timer(0.3, os.kill, (box._pid, 9)).start()
    assert judged(python, ADD, "import time\ntime.sleep(0.7)\nassert add(1, 2) == 3\n").status == "passed"


def test_tests_that_crash_on_what_an_answer_gives_them_are_no_fault_of_ours(python):
    crash = "import os, signal\nif add(1, 2) != 3:\n    os.kill(os.getpid(), signal.SIGSEGV)\nassert add(1, 2) == 3\n"
    assert judged(python, ADD, crash).status == "passed"
    result = judged(python, WRONG, crash)
    assert (result.status, result.reward) == ("runtime_error", 0)
    assert "killed by SIGSEGV" in result.details


def test_a_box_whose_tests_gave_no_report_serves_no_others(python):
    silent = "import os\nassert add(1, 2) == 3\nos._exit(0)\n"
    assert judged(python, ADD, silent).status == "infra_error"
    assert not python._runner.idle_sandboxes


def test_files_of_tests_that_cannot_be_written_are_named(python):
    files = {"main.py": "", "tests": "", "tests/test_a.py": "from main import add\nassert add(1, 2) == 3\n"}
    cmd = "python -m unittest tests/test_a.py"
    result = python.verify(ADD, Task("p", "", tests_kind="files", files=files, code_path="main.py", cmd=cmd))
    assert result.status == "infra_error"
    assert "File exists: '/work/tests'" in result.error


@pytest.mark.parametrize(
    ("name", "tests", "why"),
    [
        ("asserts", UNITTEST, "no statement calls the functions that they define"),
        (
            "auto",
            '"""Checks."""\ndef verify():\n    assert add(1, 2) == 3\n',
            "no statement calls the functions that they define",
        ),
        ("unittest", ASSERTS, "they have no TestCase class"),
        ("pytest", ASSERTS, "they have no function whose name begins with test"),
    ],
)
def test_tests_that_would_run_nothing_are_refused_before_a_run(name, tests, why):
    with pytest.raises(BadInput, match=f"prompt 'p'.*its tests check nothing: {why}"):
        get_verifier(name, max_workers=1).check([task(tests)])


PACKAGE = {
    "src/pkg/__init__.py": "from .sums import total\nfrom .more import twice\n", "src/pkg/numbers.py": "ZERO = 0\n",
    "src/pkg/more.py": "from pkg.sums import total\n\ndef twice(x):\n    return total([x, x])\n",
    "tests/test_sums.py": (
        "from pkg import total, twice\n\ndef test_it():\n    assert total([1, 2]) == 3\n    assert twice(4) == 8\n"
    ),
}  # fmt: skip


def test_a_module_of_a_package_imports_from_its_own_package():
    row = {"prompt": "p", "files": PACKAGE, "code_path": "src/pkg/sums.py", "cmd": "pytest tests/test_sums.py"}
    verifier = PythonTests(max_workers=1, trust="split")
    answer = "from .numbers import ZERO\n\ndef total(xs):\n    return sum(xs, ZERO)\n"
    result = verifier.verify(answer, parse_task(row), as_it_stands=True)
    assert (result.status, result.trust) == ("passed", "split"), result.details
    assert verifier.verify(answer.replace("ZERO)", "1)"), parse_task(row), as_it_stands=True).status == "tests_failed"


def test_a_module_may_be_called_as_its_package():
    files = {
        "slug/__init__.py": "from slug.slug import slug\n", "slug/parts.py": "DASH = '-'\n",
        "test_slug.py": "from slug import slug\n\ndef test_it():\n    assert slug('a b') == 'a-b'\n",
    }  # fmt: skip
    row = {"prompt": "p", "files": files, "code_path": "slug/slug.py", "cmd": "pytest test_slug.py"}
    answer = "from .parts import DASH\n\ndef slug(text):\n    return text.replace(' ', DASH)\n"
    result = PythonTests(max_workers=1, trust="split").verify(answer, parse_task(row), as_it_stands=True)
    assert (result.status, result.trust) == ("passed", "split"), result.details


def test_an_answer_may_be_one_function_of_a_projects_file():
    stub = (
        "import math\n\nHALF = 0.5\n\ndef half(x):\n    raise NotImplementedError\n\ndef other():\n    return half(1)\n"
    )
    row = {
        "prompt": "p", "code_path": "halves.py", "cmd": "pytest test_halves.py", "entry_point": "half",
        "files": {
            "halves.py": stub, "test_halves.py": "import halves\n\ndef test_it():\n    assert halves.other() == 0.5\n",
        },
    }  # fmt: skip
    verifier = PythonTests(max_workers=1)
    for answer, status in (
        ("Here it is:\n```python\ndef half(x):\n    return x * HALF\n```", "passed"),
        ("```python\ndef half(x):\n    return x\n```", "tests_failed"),
        (f"```python\n{stub.replace('raise NotImplementedError', 'return x / 2')}```", "passed"),
    ):
        assert verifier.verify(answer, parse_task(row)).status == status
