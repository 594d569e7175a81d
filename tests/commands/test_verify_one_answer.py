"""`haloforge verify ANSWER` with checks that are typed: `--stdin`, `--expect`, `--tests`."""

from __future__ import annotations

import json
import os
import shutil
from pathlib import Path

import pytest

from tests.support import warm_python

pytestmark = pytest.mark.xdist_group("bad input")  # for the Python that is warm there

FILES = {
    "double.py": "print(2 * int(input()))\n",
    "said.py": "Doubling is easy:\n```python\nprint(2 * int(input()))\n```\nHope this helps!\n",
    "said.md": "Doubling is easy:\n```c\n#include <stdio.h>\n"
    'int main(void) { int n; scanf("%d", &n); printf("%d", 2 * n); }\n```\n',
    "fences.py": 'DOC = """\n```\nno program\n```\n"""\nprint(2 * int(input()))\n',
    "lines.py": "import sys\nfor line in sys.stdin:\n    assert line.endswith('\\n')\n    print(line, end='')\n",
    "square.py": "def square(n):\n    return n * n\n",
    "cube.py": "def square(n):\n    return n ** 3\n",
    "square_test.py": "from square import square\n\n\ndef test_square():\n    assert square(3) == 9\n",
    "cube_test.py": "import unittest\nfrom cube import square\n\n\nclass T(unittest.TestCase):\n"
    "    def test_a(self):\n        self.assertEqual(square(3), 9)\n",
    "double.c": '#include <stdio.h>\nint main(void) { int n; scanf("%d", &n); printf("%d\\n", 2 * n); }\n',
    "twice.c": "int twice(int n) { return 2 * n; }\n",
    "twice_test.c": "#include <assert.h>\nint twice(int n);\nint main(void) { assert(twice(2) == 4); return 0; }\n",
    "add.go": "package add\n\nfunc Add(a, b int) int { return a - b }\n",
    "add_test.go": 'package add\n\nimport "testing"\n\nfunc TestAdd(t *testing.T) {\n\tif Add(1, 2) != 3 {\n'
    '\t\tt.Fatal("wrong")\n\t}\n}\n',
    "cases.json": '[{"input": "4", "output": "8"}, {"input": "5", "output": "11"}]',
    "cases.jsonl": '{"input": "4", "output": "8"}\n{"input": "5", "output": "10"}\n',
    "task.json": '{"prompt": "Double it.", "tests": [{"input": "4", "output": "8"}]}',
    "tasks.jsonl": '{"prompt": "a", "tests": "assert f()"}\n{"prompt": "b", "tests": "assert g()"}\n',
    "in.txt": "4\n",
    "out.txt": "8\n",
    "nothing.py": "\n",
}


@pytest.fixture(scope="module")
def place(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("one-answer")
    for name, text in FILES.items():
        (folder / name).write_text(text)
    return folder


def verify(place: Path, *arguments: str) -> tuple[int, str, str]:
    environment = {**os.environ, "HALOFORGE_HOME": str(place / "home")}
    done = warm_python.run("haloforge.commands.cli", ["verify", *arguments], place, environment)
    return done.returncode, done.stdout, done.stderr


@pytest.mark.few(1)
@pytest.mark.parametrize(
    ("arguments", "status", "said"),
    [
        ("double.py --stdin 4 --expect 8", "passed", "1 of 1 cases"),
        ("double.py --stdin 4 --expect 9", "wrong_answer", "case 1 of 1: printed '8', expected '9'"),
        ("double.py --stdin 4 --expect 8 --stdin 5 --expect 11", "wrong_answer", "case 2 of 2: printed '10', exp"),
        ("double.py --stdin @in.txt --expect @out.txt", "passed", "1 of 1"),
        ("said.py --stdin 4 --expect 8", "passed", "1 of 1"),
        ("said.md --stdin 4 --expect 8", "passed", "1 of 1"),
        ("fences.py --stdin 4 --expect 8", "passed", "1 of 1"),
        (r"lines.py --stdin 4\n5 --expect 4\n5\n", "passed", "1 of 1"),
        (r"lines.py --stdin a\\nb --expect a\\nb", "passed", "1 of 1"),
        (r"lines.py --stdin \@in.txt --expect \@in.txt", "passed", "1 of 1"),
        ("double.py --expect 8", "runtime_error", "EOFError"),
        ("double.py --tests cases.json", "wrong_answer", "case 2 of 2: printed '10', expected '11'"),
        ("double.py --tests cases.jsonl", "passed", "2 of 2 cases"),
        ("double.py --tests task.json", "passed", "1 of 1 cases"),
        ("square.py --tests square_test.py", "passed", "1 of 1 checks"),
        ("cube.py --tests cube_test.py", "tests_failed", "27 != 9"),
        ("double.c --stdin 4 --expect 8", "passed", "1 of 1 cases"),
        ("twice.c --tests twice_test.c", "passed", "1 of 1 tests"),
        ("add.go --tests add_test.go", "tests_failed", "0 of 1 tests passed"),
    ],
)
def test_an_answer_is_judged_by_what_is_typed(place, arguments, status, said):
    if arguments.startswith("add.go") and not shutil.which("go"):
        pytest.skip("go is not installed")
    code, out, err = verify(place, *arguments.split())
    assert out.split(": ", 1)[1].startswith(f"{status}, "), out + err
    assert said in out
    assert (code, err) == (int(status != "passed"), "")


def test_an_answer_that_nothing_checks_is_told_how_to_check_it(place):
    code, out, _ = verify(place, "double.py")
    assert (code, "double.py: compiled, reward 0.5" in out) == (0, True)
    assert "no test was run: add --expect TEXT" in out
    assert "no test was run" not in verify(place, "double.c", "--args", "check_only=true")[1]


@pytest.mark.few(2)
@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        ("double.py --stdin 4", "--stdin needs --expect TEXT"),
        ("double.py --stdin 4 --stdin 5 --expect 8", "2 --stdin and 1 --expect"),
        ("double.py --expect 4 --expect 5", "0 --stdin and 2 --expect"),
        ("double.py --stdin @none.txt --expect 5", "the file of --stdin 'none.txt' not found"),
        ("double.py --tests cases.json --expect 5", "leave one of them out"),
        ("double.py --tests twice_test.c", "the answer is in python, but the tests in"),
        ("double.py --tests nothing.py", "is empty; expected test code"),
        ("double.py --tests square.py", "needs Python statements with an assert or a check"),
        ("double.py --tests tasks.jsonl", "--input ANSWERS --tasks TASKS"),
        ("--input cases.jsonl --expect 5", "check a single answer; in a file of answers"),
        ("double.py --tasks task.json --expect 5", "--tasks works with --input only"),
    ],
)
def test_checks_that_make_no_sense_are_refused_with_what_would(place, arguments, said):
    code, out, err = verify(place, *arguments.split())
    assert (code, out) == (2, "")
    assert said in err


def test_of_a_notebook_the_code_cells_are_judged(place):
    cells = [("markdown", ["# Twice"]), ("code", ["%time\n", "n = int(input())"]), ("code", "print(2 * n)")]
    (place / "twice.ipynb").write_text(json.dumps({"cells": [{"cell_type": k, "source": s} for k, s in cells]}))
    assert [verify(place, "twice.ipynb", "--stdin", "4", "--expect", wanted)[0] for wanted in "89"] == [0, 1]
