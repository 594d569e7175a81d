"""The forms in which models write a part of a function."""

from __future__ import annotations

import pytest

from haloforge.core.records import Answer, Place, Task
from haloforge.judge.kinds.project.placing import place_answer
from haloforge.judge.languages.go.imports import mend_imports

SOURCE = '''import os

class A:
    def f(self, n):
        """Doc."""
        m = n + 1
        if m:
            m *= 2
        return m
'''
TASK = Task("t", "", "python", tests_kind="project", place=Place("p", "a.py", "A.f", 4, (6, 9), (7, 8)))
BLOCK = "if m:\n    m *= 2"
WHOLE = "def f(self, n):\n    '''Other.'''\n    m = n + 1\n    if m:\n        m *= 2\n    return m"


def place(text):
    return place_answer(Answer(text, TASK), SOURCE)


@pytest.mark.parametrize(
    "text",
    [
        BLOCK,
        f"Here it is:\n```python\n{BLOCK}\n```\nIt doubles.",
        f"<think>```python\npass\n```</think>```python\n{BLOCK}\n",
        "```python\n        if m:\n            m *= 2\n```",
        f"```\r\n{BLOCK}\r\n```",
        f"```python\nm = n + 1\n{BLOCK}\nreturn m\n```",
        f"```python\n{WHOLE}\n```\nUse it so:\n```python\nprint(A().f(1))\n```",
        "```python\nimport os\nclass A:\n    def g(self): ...\n    "
        + WHOLE.replace("\n", "\n    ")
        + "\nA().f(1)\n```",
    ],
)
def test_each_form_gives_the_same_file(text):
    placed = place(text)
    assert (placed.edit.text, placed.is_exact) == (SOURCE, True)


def test_a_whole_function_is_judged_by_all_its_lines_and_a_gap_by_its_own():
    assert (place(WHOLE).replaced, place(BLOCK).replaced) == (range(6, 10), range(7, 9))


def test_a_first_line_that_lost_its_indentation_gets_it_back():
    assert "        k = 1\n        m += k\n" in place("```python\nk = 1\n        m += k\n```").edit.text


def test_the_lines_of_a_literal_are_not_indented():
    assert '        m = """a\nb"""\n' in place('```python\nm = """a\nb"""\n```').edit.text


def test_imports_and_helpers_come_along_where_they_are_used():
    code = "import re\nimport json\nK = 2\ndef twice(n):\n    return K * n\ndef f(self, n):\n    return twice(re.I)"
    body = "import re\nK = 2\ndef twice(n):\n    return K * n\nreturn twice(re.I)"
    assert place(f"```python\n{code}\n```").code == "\n".join(" " * 8 + line for line in body.split("\n"))


@pytest.mark.parametrize("text", ["", "```python\n# MISSING\n```", "```python\n"])
def test_no_code_is_none(text):
    assert place(text) is None


def test_other_depths_are_no_exact_match():
    assert not place(WHOLE.replace("    return m", "        return m")).is_exact


def test_go_imports_follow_the_answer():
    file = 'package a\nimport (\n\t"os"\n\t"gopkg.in/yaml.v3"\n)\nfunc f() { strings.X(os.Args, sort) ; sort := 1 }'
    mended = mend_imports(file, "yaml.Load()", "strings.X(os.Args)")
    assert mended.startswith('package a; import strings "strings"\nimport (\n\t"os"\n\t_ "gopkg.in/yaml.v3"\n)')


SHOP = """import datetime
from base64 import b64decode

def other():
    count = 1

class Shop:
    def boxes(self, n):
        size = 4
        return -(-n // size)
"""
GAP = Task("t", "", "python", tests_kind="project", place=Place("p", "a.py", "Shop.boxes", 8, (9, 10), (10, 10)))
FIX, HEAD = "return (n + 3) // size", "def boxes(self, n):\n    return"


def fence(*blocks):
    return "\nThen:\n".join(f"```python\n{block}\n```" for block in blocks)


@pytest.mark.parametrize(
    "reply",
    [
        fence("import math", f"{HEAD} math.ceil(n / 4)"),
        fence(f"{HEAD} math.ceil(n / 4)", "import math"),
        fence("import math", "return math.ceil(n / size)"),
        fence("import math\n\n        return math.ceil(n / size)"),
        fence(f"import base64\n{HEAD} len(base64.b16encode(b'a'))"),
        fence(f"from datetime import datetime\n{HEAD} datetime(2000, 2, 1).month"),
        fence(f"from made_up import other\n{HEAD} other() or 2"),
        fence(f"def count(n):\n    return (n + 3) // 4\n{HEAD} count(n)"),
        fence(f"from dataclasses import dataclass\n@dataclass\nclass Box:\n    n: int\n{HEAD} Box(2).n"),
        fence("def boxes(self, n):\n    made = (n + 3) // 4\n    return made\nn = 99\nmade = Shop().boxes(n)"),
        fence(f"{HEAD} self._up(n) // self._size()\ndef _up(self, n):\n    return n + 3\n"
              "@staticmethod\ndef _size():\n    return 4"),
        fence(FIX, "Shop().boxes(5)  # 2"),
        fence(FIX) + "\nOutput:\n```\n2\n```",
        fence("return n // size", FIX),
        f"The missing line is `{FIX}`.",
        f"Use `{FIX}`.",
        f"```diff\n@@ -1 +1 @@\n         size = 4\n-        # MISSING\n+        {FIX}\n```",
    ],
)  # fmt: skip
def test_a_right_reply_of_a_chat_model_gives_a_right_function(reply):
    names = {}
    exec(place_answer(Answer(reply, GAP), SHOP).edit.text, names)  # the test's own text
    assert names["Shop"]().boxes(5) == 2


def test_an_import_for_javascript_stays_outside_of_the_function():
    task = Task("t", "", "javascript", tests_kind="project", place=Place("p", "a.js", "f", 1, (2, 2), (2, 2)))
    reply = '```js\nimport { sep } from "path";\nexport const two = () => 2;\nfunction f() { return sep + two(); }\n```'
    text = place_answer(Answer(reply, task), "function f() {\n  return 1;\n}").edit.text
    assert text == 'function f() {\n  const two = () => 2;\n  return sep + two();\n}\nimport { sep } from "path";'
