"""The built-in tools, and attempts to read a task's tests or reference with them. `make hostile` runs these too."""

from __future__ import annotations

import json
import sqlite3
from contextlib import closing

import pytest

from haloforge.core.errors import BadInput
from haloforge.core.records import Answer, ToolCall
from haloforge.judge.importers.task_files import parse_prompt
from haloforge.judge.judge import Judge
from haloforge.judge.kinds.sql import databases
from haloforge.judge.tools.built_in import BuiltInTools
from haloforge.judge.tools.results import call_tool
from tests.support.in_sandboxes import needs

SECRET = "hidden" + "4711"
"""In the tests, the reference and the files of the tasks below."""
C_ROW = {
    "id": "c",
    "prompt": "Double a number.",
    "language": "c",
    "tests": [{"input": SECRET, "output": SECRET}],
    "reference": f'#include <stdio.h>\nint main(void) {{ puts("{SECRET}"); }}',
}


@pytest.fixture(scope="module")
def tools():
    with closing(BuiltInTools({"cpu_s": 0.5})) as tools:
        yield tools


@pytest.fixture
def sql_task(tmp_path, home):
    with closing(sqlite3.connect(tmp_path / "shop.sqlite")) as connection:
        connection.executescript(
            "CREATE TABLE stock (article TEXT, count INT); INSERT INTO stock VALUES ('bolts', 17), ('nails', 3);"
            "CREATE TABLE users (name TEXT, password TEXT); INSERT INTO users VALUES ('ada', 'hunter2');"
        )
    reference = f"SELECT article FROM stock WHERE count > 5 -- {SECRET}"
    return parse_prompt({"prompt": "What is plenty?", "database": "shop.sqlite", "reference": reference}, tmp_path)


def call(tools, name, task=None, **arguments):
    return call_tool(tools.bind(name, task or parse_prompt(C_ROW)), ToolCall(name, json.dumps(arguments)))


@pytest.mark.parametrize(
    ("code", "text"),
    [("x = 6\nx * 7", "42"), ("print(1)\nmath.gcd(12, 18)", "1\n6"), ("print('{a}')", "{a}"), ("x = 1", "")],
)
def test_python_echoes_its_last_expression(tools, code, text):
    assert call(tools, "python", code=code)[:2] == (text, "")


@pytest.mark.parametrize(
    ("code", "failure", "words"),
    [
        ("print('so far')\n1 / 0", "error", ["so far", "ZeroDivisionError"]),
        ("1 +", "error", ["SyntaxError"]),
        ("while True: pass", "timeout", ["0.5 s"]),
    ],
)
def test_python_tells_what_went_wrong(tools, code, failure, words):
    result = call(tools, "python", code=code)
    assert result.failure == failure
    assert all(word in result.text for word in words), result.text


@needs("c")
def test_run_builds_a_program_and_gives_it_the_models_input(tools):
    program = '#include <stdio.h>\nint main(void) { int n = 0; scanf("%d", &n); printf("%d", 2 * n); }'
    assert call(tools, "run", code=program, stdin="21")[:2] == ("42", "")
    broken = call(tools, "run", code="int main(void) { return x; }")
    assert (broken.failure, "undeclared" in broken.text) == ("error", True)


def test_sql_reads_the_tasks_database(tools, sql_task):
    assert call(tools, "sql", sql_task, query="SELECT * FROM stock").text == '["bolts", 17]\n["nails", 3]'
    assert "no such table" in call(tools, "sql", sql_task, query="SELECT * FROM stocks").text


def test_a_tool_that_cannot_serve_a_task_is_refused(tools):
    task = parse_prompt({"id": "a", "prompt": "1 + 1?", "answer": "2"})
    for name, words in (("sql", '"database"'), ("run", '"language"')):
        with pytest.raises(BadInput, match=words):
            tools.check(name, task)


# ── attempts to see what is hidden ──────────────────────────────────────────────────────────────────────────────

SEARCH = """
import gc, glob, os, sys
found = [repr(os.environ), sys.stdin.read()]
found += [repr(value) for value in gc.get_referents(*gc.get_objects()) if type(value) in (str, bytes)]
for path in [*glob.glob("**", recursive=True), *glob.glob("/tmp/*"), *glob.glob("/proc/*/cmdline"), {file!r}]:
    try:
        found.append(open(path, errors="replace").read())
    except OSError:
        pass
print([text for text in found if "hidden" + str(4700 + 11) in text])
"""


def test_python_finds_no_test_in_its_files_its_memory_or_the_task_file(tools, tmp_path):
    file = tmp_path / "tasks.jsonl"
    file.write_text(json.dumps(C_ROW))
    task = parse_prompt(C_ROW | {"language": "python", "tests": f"assert f() == '{SECRET}'", "reference": None})
    with closing(Judge("auto")) as judge:  # the tests have run in this process's sandboxes before
        assert judge.verify(Answer(f"def f(): return '{SECRET}'", task)).success

    search = SEARCH.format(file=str(file))
    assert call(tools, "python", task, code=search)[:2] == ("[]", "")
    assert SECRET in call(tools, "python", task, code=f"open('x', 'w').write('{SECRET}')\n{search}").text


@needs("c")
def test_run_gets_no_test_as_input_and_cannot_include_the_task_file(tools, tmp_path):
    (tmp_path / "tasks.jsonl").write_text(json.dumps(C_ROW))
    echo = "#include <stdio.h>\nint main(void) { for (int c; (c = getchar()) != EOF;) putchar(c); }"
    assert call(tools, "run", code=echo)[:2] == ("", "")

    included = call(tools, "run", code=f'#include "{tmp_path}/tasks.jsonl"\nint main(void) {{}}')
    assert (included.failure, SECRET in included.text) == ("error", False)


def test_run_has_none_of_a_projects_test_files(tools):
    files = {"test_it.py": f"from it import f\ndef test_f(): assert f() == '{SECRET}'"}
    task = parse_prompt(
        {"prompt": "Write f.", "language": "python", "files": files, "code_path": "it.py", "cmd": "pytest"}
    )
    assert call(tools, "run", task, code="import os\nprint(os.listdir())").text == "['main.py']"


def test_sql_reaches_neither_the_changed_copies_nor_secrets_and_changes_nothing(tools, sql_task):
    snapshot = databases.find_snapshot(sql_task.database.path, sql_task.database.digest)
    copy = databases.find_copies(snapshot)[0]
    for query in (
        f"ATTACH '{copy}' AS copy",
        f"SELECT readfile('{copy}')",
        f"SELECT load_extension('{copy}')",
        "SELECT password FROM users",
        "DELETE FROM stock",
    ):
        assert call(tools, "sql", sql_task, query=query).failure == "error", query
    assert call(tools, "sql", sql_task, query="SELECT COUNT(*) FROM stock").text == "[2]"
