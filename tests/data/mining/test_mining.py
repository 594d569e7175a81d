"""`haloforge data mine` on Python: a small project for each way in which real ones differ."""

from __future__ import annotations

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import sysconfig
import zipfile
from collections import Counter

import pytest
from typer.testing import CliRunner

from haloforge.core.errors import RunStopped
from haloforge.data.mining import passes
from haloforge.judge.judge import Judge
from haloforge.judge.kinds import get_family
from haloforge.judge.kinds.project.stored import read_project
from haloforge.judge.languages.python.project.suite import PythonSuite
from haloforge.judge.tasks.writing import format_prompt_row
from haloforge.judge.verifiers import get_verifier
from tests.support.cli import app
from tests.support.in_sandboxes import wait_until
from tests.support.projects import CALC, PYTEST, TEST, make_environment, mine, run_unwatched, write_project
from tests.support.small_project import write_files, write_small_project

PLAIN = {**CALC, "tests/test_prices.py": TEST}


@pytest.fixture(scope="module")
def verifier():
    verifier = get_verifier("auto", max_workers=1)
    yield verifier
    verifier.cleanup()


@pytest.fixture
def calc(tmp_path):
    return lambda files, *packages: write_project(tmp_path / "calc", files, *packages)


def require_references_pass(mined, verifier):
    assert {task.metadata["category"] for task in mined.tasks} == {"function", "gap", "repair"}, mined.said
    for task in mined.tasks:
        verdict = verifier.verify(task.reference, task)
        assert (verdict.status, verdict.metadata["exact"], verdict.trust) == ("passed", True, "in_process"), verdict


def tell(task, expression):
    """What an answer finds out."""
    return run_unwatched(task, f"raise Exception({expression})")


def list_files(folder):
    return {path: path.lstat().st_mtime_ns for path in folder.rglob("*")}


def test_each_kind_of_task_is_made_and_the_project_is_not_written_to(calc, verifier):
    project = calc(PLAIN)
    before = list_files(project)
    mined = mine(project)
    require_references_pass(mined, verifier)
    assert list_files(project) == before
    assert "5 of 5 share a process with their tests" in mined.said
    assert {json.loads(row)["trust"] for row in mined.file.read_text().splitlines()} == {"in_process"}
    whole, repair = mined.find("function"), mined.find("repair")
    assert "subtotal" not in whole.text
    assert all(part in whole.text for part in ("RATE = 0.25", "The price with taxes.", "gross(8, 2)"))
    assert "A test fails" in repair.text
    assert repair.reference.strip() not in repair.text
    bug = next(line for line in repair.text.splitlines() if line.endswith("# BUG"))
    assert verifier.verify(bug, repair).status == "tests_failed"
    assert Judge("pytest").judge_rows([format_prompt_row(whole) | {"completion": whole.reference}])[0].success
    for name in ("auto", "pytest"):
        assert "share the answer's process" in get_verifier(name, trust="split").untrusted([whole])[0]


def test_an_answer_finds_no_secret_and_no_copy_of_the_original(calc, tmp_path):
    files = {
        **PLAIN,
        ".gitignore": "secrets.yaml\nlocal_settings.py\n_build/\nhtmlcov/\n",
        "htmlcov/a": "x" * 9_000_000,
    }
    files |= {"secrets.yaml": "SECRET", "calc/local_settings.py": "KEY = 'SECRET'"}
    files |= {f"{copy}/calc/prices.py": CALC["calc/prices.py"] for copy in ("_build/lib", "old")}
    project = calc(files)
    (project / "linked.json").symlink_to(write_files(tmp_path, {"outside.json": "SECRET"}) / "outside.json")
    (site,) = project.glob(".venv/lib/*/site-packages")
    write_files(site, {**CALC, "other/_vendor/calc/prices.py": CALC["calc/prices.py"]})
    mined = mine(project)
    (stored,) = mined.file.parent.glob("*.project/*.zip")
    with zipfile.ZipFile(stored) as archive:
        assert not [name for name in archive.namelist() if b"SECRET" in archive.read(name)]
    assert "hidden from answers" in mined.said
    search = f"__import__('subprocess').getoutput('grep -rlsE \"SECRE[T]|subtota[l]\" ~ /tmp {tmp_path}')"
    assert tell(mined.find("function"), f"'found: ' + {search}").endswith("found:")
    control = f"__import__('subprocess').getoutput('grep -rls \"RAT[E] =\" ~ {tmp_path}')"
    assert "calc/prices.py" in tell(mined.find("function"), control)


@pytest.mark.long
def test_conftest_config_and_plugins_are_the_owners(calc, verifier):
    files = {
        "src/calc/__init__.py": "",
        "src/calc/prices.py": CALC["calc/prices.py"],
        "pyproject.toml": '[tool.pytest.ini_options]\npython_files = "check_*.py"\naddopts = "-x -p counting"\n',
        "tests/conftest.py": "import pytest\n@pytest.fixture\ndef net():\n    return 8\n",
        "tests/check_it.py": "from calc.prices import gross\n"
        "def test_it(net, count):\n    assert gross(net, count) == 20\n",
    }
    project = calc(files, *PYTEST)
    (site,) = project.glob(".venv/lib/*/site-packages")
    write_files(
        site,
        {"counting.py": "import pytest\n@pytest.fixture\ndef count():\n    return 2\n", "calc.pth": f"{project}/src"},
    )
    require_references_pass(mine(project), verifier)


BAD_TESTS = """
import os, socket, threading, time
order = []

class Others(unittest.TestCase):
    def test_a_fails(self): self.assertEqual(gross(1), 5)
    def test_b_spins(self):
        while gross(1): pass
    def test_c_sleeps(self): time.sleep(999)
    def test_d_crashes(self): os.abort()
    def test_e_connects(self): socket.create_connection(("127.0.0.1", PORT))
    def test_f_first(self): order.append(1)
    def test_g_second(self): self.assertTrue(order)
    def test_h_threads(self):
        threads = [threading.Thread(target=time.sleep, args=[0.01]) for _ in range(100)]
        [thread.start() for thread in threads]
    def test_i_serves_itself(self):
        with socket.create_server(("localhost", 0)) as server:
            socket.create_connection(server.getsockname())
"""


@pytest.mark.long
@pytest.mark.parametrize("packages", [(), PYTEST], ids=["unittest", "pytest"])
def test_tests_that_fail_hang_or_vary_are_dropped_one_by_one(packages, calc, verifier):
    with socket.create_server(("127.0.0.1", 0)) as database:
        tests = TEST + BAD_TESTS.replace("PORT", str(database.getsockname()[1]))
        files = {
            **CALC,
            "tests/test_prices.py": tests,
            "tests/test_gone.py": "import psycopg2",
            "tests/test_exit.py": "exit(0)",
        }
        mined = mine(calc(files, *packages), "--test-seconds=0.5")
    for words in (
        "with 4 tests",
        "2 fail in the sandbox",
        "2 hang",
        "1 need a server",
        "1 pass only",
        "2 test files cannot",
    ):
        assert words in mined.said
    require_references_pass(mined, verifier)


def test_data_files_of_any_suffix_and_overloads(calc, verifier):
    source = """from pathlib import Path
from typing import overload

RATE = float(Path(__file__).with_name("rate.dat").read_bytes()[1:])

@overload
def gross(net: int, count: int) -> float: ...
@overload
def gross(net: float) -> float: ...
def gross(net, count=1):
    subtotal = net * count
    return subtotal + subtotal * RATE
"""
    require_references_pass(mine(calc({**PLAIN, "calc/prices.py": source, "calc/rate.dat": b"\xff0.25"})), verifier)


@pytest.mark.long
def test_the_settings_of_django_are_found(calc, verifier):
    files = {
        "calc/__init__.py": "",
        "calc/models.py": """from django.db import models

class Item(models.Model):
    net = models.IntegerField()

    def gross(self):
        others = Item.objects.count()
        return self.net * 2 + others
""",
        "tests/__init__.py": "",
        "tests/settings.py": "INSTALLED_APPS = ['calc']\n"
        "DATABASES = {'default': {'ENGINE': 'django.db.backends.sqlite3'}}",
        "tests/tests.py": """from django.test import TestCase
from calc.models import Item

class Items(TestCase):
    def test_gross(self):
        self.assertEqual(Item.objects.create(net=4).gross(), 9)
""",
    }
    require_references_pass(mine(calc(files, "django", "asgiref", "sqlparse")), verifier)


@pytest.mark.long
def test_tests_may_freeze_the_clock(calc, verifier):
    test = "import freezegun\n" + TEST.replace("    def", "    @freezegun.freeze_time('2020-02-02')\n    def")
    project = calc({**CALC, "tests.py": test}, "freezegun", "dateutil", "six")
    require_references_pass(mine(project), verifier)


@pytest.mark.parametrize("packages", [(), pytest.param(PYTEST, marks=pytest.mark.long)], ids=["unittest", "pytest"])
def test_test_cases_are_found_in_files_of_any_name(packages, calc):
    files = {**CALC, "test/__init__.py": "from test.prices import Prices", "test/prices.py": TEST}
    assert mine(calc(files, *packages), "--limit=1").tasks


def test_doctests_alone_are_tests(calc, verifier):
    source = CALC["calc/prices.py"].replace('taxes."""', 'taxes.\n\n    >>> gross(8, 2)\n    20.0\n    """')
    mined = mine(calc({**CALC, "calc/prices.py": source}))
    require_references_pass(mined, verifier)
    assert {(">>> gross(8, 2)" in task.text, "20.0" in task.text + task.place.prefill) for task in mined.tasks} == {
        (True, False)
    }


@pytest.mark.parametrize(
    ("other", "is_shown"), [("", False), ("gross(4)", False), ("self.assertEqual(gross(4), 5)", True)]
)
def test_a_prompt_shows_an_expected_value_only_where_another_test_judges_too(other, is_shown, calc):
    mined = mine(
        calc({**CALC, "tests/test_prices.py": TEST + f"    def test_other(self):\n        {other or 'pass'}\n"})
    )
    for kind in ("function", "gap", "repair"):
        assert ("assertEqual" in mined.find(kind).text, "gross(" in mined.find(kind).text) == (is_shown, True)


@pytest.mark.few(1)
@pytest.mark.parametrize("how", ["--python", "VIRTUAL_ENV"])
def test_an_environment_elsewhere_is_taken_and_missed(how, tmp_path, verifier, monkeypatch):
    project = write_files(tmp_path / "calc", {**PLAIN, "tests/test_prices.py": "import only_there\n" + TEST})
    write_files(make_environment(tmp_path / "elsewhere"), {"only_there.py": ""})
    monkeypatch.setenv("VIRTUAL_ENV", str(tmp_path / "elsewhere") if how == "VIRTUAL_ENV" else "")
    mined = mine(project, *([how, str(tmp_path / "elsewhere")] if how == "--python" else []))
    require_references_pass(mined, verifier)
    shutil.rmtree(tmp_path / "elsewhere")
    result = CliRunner().invoke(app, ["data", "validate", str(mined.file)])
    assert (result.exit_code, "is not on this machine" in " ".join(result.output.split())) == (2, True)


def test_a_missing_package_or_ignored_module_is_named_with_the_way_on(calc):
    project = calc({**PLAIN, "tests/test_prices.py": "import numpy\n" + TEST})
    said = mine(project).said
    assert all(words in said for words in ("No module named 'numpy'", "--python", "--dataset mbpp"))
    assert "lacks" in mine(project, "--packages=numpy").said
    write_files(
        project, {".gitignore": "local.py", "calc/local.py": "", "tests/test_prices.py": "import calc.local\n" + TEST}
    )
    assert "git ignores calc/local.py" in mine(project).said


@pytest.mark.few(1)
@pytest.mark.parametrize("place", ["calc", ".venv/lib/*/site-packages/calc"])
def test_extensions_and_generated_modules_are_shown_listed_and_not_stored(place, calc, verifier):
    source = "from calc import _fast, _version\n" + CALC["calc/prices.py"]
    project = calc({**PLAIN, "calc/prices.py": source, ".gitignore": "*.so\n_version.py\n*_pb2.py"})
    folder = project / place.replace("*", f"python3.{sys.version_info[1]}")
    write_files(folder, {"_version.py": "V = 1", "unused_pb2.py": ""})
    code = '#include <Python.h>\nstatic PyModuleDef m = {PyModuleDef_HEAD_INIT, "_fast"};\n'
    code += "PyMODINIT_FUNC PyInit__fast(void) { return PyModule_Create(&m); }"
    built = [
        "gcc",
        "-shared",
        "-fPIC",
        "-xc",
        "-",
        f"-I{sysconfig.get_path('include')}",
        "-o",
        folder / "_fast.abi3.so",
    ]
    subprocess.run(built, input=code, text=True, check=True)
    mined = mine(project)
    require_references_pass(mined, verifier)
    assert "not stored: calc/_fast.abi3.so, calc/_version.py hidden" in mined.said + " hidden"
    with zipfile.ZipFile(mined.tasks[0].place.project) as archive:
        assert not [name for name in archive.namelist() if "_fast" in name or "_version" in name]


@pytest.mark.long
@pytest.mark.parametrize(
    "script",
    [TEST + "unittest.main()", "from calc.prices import gross\nassert gross(8, 2) == 20"],
    ids=["unittest", "asserts"],
)
def test_any_command_with_any_variable_runs_the_tests(script, calc, verifier):
    project = calc({**CALC, "check.py": "import os\nassert os.environ['MODE'] == 'a b'\n" + script})
    assert "--test-command" in mine(project).said
    mined = mine(project, "--test-command", ".venv/bin/python check.py", "--env", "MODE=a b")
    require_references_pass(mined, verifier)
    for leaving in ("raise SystemExit(0)", "import os; getattr(os, '_ex' + 'it')(0)"):
        assert verifier.verify(leaving, mined.find("gap")).reward == 0


def test_tests_of_another_copy_are_found_out_before_mining(calc):
    runs_a_copy = (
        "import calc.prices as p\ngross = {}\nexec(compile(open(p.__file__).read(), p.__file__, 'exec'), gross)\n"
    )
    runs_a_copy += "code = gross.pop('gross').__code__\ngross = lambda *a: type(lambda: 0)(code, vars(p))(*a)\n"
    mined = mine(calc({**CALC, "tests/test_prices.py": TEST.replace("from calc.prices import gross\n", runs_a_copy)}))
    assert (mined.code, "they test another copy" in mined.said) == (2, True)


def test_a_package_of_a_project_is_mined_with_the_project_around_it(calc, verifier):
    files = {
        **PLAIN,
        "setup.py": "",
        "calc/shop/__init__.py": "from calc.prices import RATE\n" + CALC["calc/prices.py"][12:],
    }
    files["calc/shop/test_shop.py"] = TEST.replace("prices", "shop")
    project = calc(files)
    mined = mine(project / "calc/shop", file=project.parent / "tasks.jsonl")
    require_references_pass(mined, verifier)
    assert {task.place.path for task in mined.tasks} == {"calc/shop/__init__.py"}


@pytest.mark.long
def test_a_monorepo_is_told_which_parts_were_taken(calc, verifier):
    files = {f"libs/one/{name}": text for name, text in (PLAIN | {"pyproject.toml": ""}).items()}
    files |= {
        "libs/two/pyproject.toml": "",
        "libs/two/shop.py": "from calc.prices import RATE\n" + CALC["calc/prices.py"][12:],
    }
    files |= {"libs/two/test_shop.py": TEST.replace("calc.prices", "shop"), "libs/bare/setup.py": ""}
    mined = mine(calc(files | {"web/package.json": "{}", "web/a.ts": "", "app/pom.xml": "", "app/A.java": ""}))
    require_references_pass(mined, verifier)
    for words in (
        "taken: libs/one (Python)",
        "taken: libs/two (Python)",
        "not taken: web (TypeScript): its script `test` is None",
        "not taken: app (Java)",
        "not taken: libs/bare",
    ):
        assert words in mined.said
    assert {task.place.path for task in mined.tasks} == {"libs/one/calc/prices.py", "libs/two/shop.py"}


@pytest.mark.parametrize(
    ("files", "words"),
    [({"a.c": "", "b.c": "", "tests/test_a.py": ""}, "is written in C,"), ({"a.ts": ""}, "is written in TypeScript,"),
     ({"a.cpp": "", "docs/a.js": "", "docs/b.js": ""}, "is written in C++,"), ({"a.txt": ""}, "has no source files")],
)  # fmt: skip
def test_a_project_in_another_language_is_told_so(files, words, tmp_path):
    mined = mine(write_files(tmp_path / "other", files))
    assert (mined.code, words in mined.said, "mbpp" in mined.said) == (2, True, False)


@pytest.mark.few(1)
@pytest.mark.parametrize(("first", "encoding"), [("", "utf-8-sig"), ("# coding: latin-1\n", "latin-1")])
def test_a_source_with_tabs_and_crlf_is_read_as_python_reads_it(first, encoding, calc, verifier):
    text = first + CALC["calc/prices.py"].replace("taxes.", "täxes.").replace("    ", "\t")
    mined = mine(calc({**PLAIN, "calc/prices.py": text.replace("\n", "\r\n").encode(encoding)}))
    require_references_pass(mined, verifier)
    assert "täxes" in mined.find("function").text
    assert verifier.verify("def gross(net, count=1):\n    return 1.25 * net * count", mined.find("function")).success


def test_places_that_the_tests_do_not_hold_are_counted(calc):
    source = (
        CALC["calc/prices.py"] + "\ndef loose(n):\n    one = n\n    return one + 1\n\ndef unused():\n    return 1\n"
    )
    source += "\ndef early():\n    return 2\n\nTWO = early()\n\ndef word():\n    return 'no one can guess'\n"
    tests = (
        TEST + "        p.loose(1)\n        assert p.early() == 2 and len(set(p.word())) == 9\nimport calc.prices as p"
    )
    mined = mine(calc({**CALC, "calc/prices.py": source, "tests/test_prices.py": tests}))
    assert "loose" not in {task.place.function for task in mined.tasks if task.metadata["category"] == "function"}
    for words in (
        "1 functions that no test runs (first: unused)",
        "accept code that does nothing",
        "while the tests are imported",
        "demand a text",
    ):
        assert words in mined.said


@pytest.fixture(scope="module")
def lists(tmp_path_factory):
    return write_small_project(tmp_path_factory.mktemp("small") / "lists")


@pytest.mark.long
def test_a_limit_spreads_tasks_are_light_and_an_interrupted_command_goes_on(lists, tmp_path):
    file = tmp_path / "tasks.jsonl"
    line = [sys.executable, "-m", "haloforge", "data", "mine", lists, "--output", file, "--limit=48", "--max-workers=1"]
    line.append("--easy")
    with subprocess.Popen(line, stderr=subprocess.DEVNULL) as mining:
        wait_until(lambda: file.exists() and file.read_text().count("\n") > 3)
        mining.send_signal(signal.SIGTERM)
    first = file.read_text().rpartition("\n")[0]
    assert (mining.returncode, first.count("\n") < 47) == (143, True)
    mined = mine(lists, "--limit=48", "--easy", file=file)
    assert "run the tests" not in mined.said
    assert file.read_text().startswith(first)
    assert len(file.read_text().splitlines()) == len(mined.tasks) == 48
    most = {"function": 1, "gap": 1, "repair": 3}
    made = Counter((task.metadata["category"], get_family(task)) for task in mined.tasks)
    assert {kind: max(count for (one, _), count in made.items() if one == kind) for kind in most} == most
    assert os.path.getsize(file) < 48 * 2000
    assert len(mine(lists, "--limit=2", "--easy", file=file).tasks) == 2


@pytest.mark.long
def test_only_the_named_kinds_are_made_and_other_kinds_begin_anew_without_another_recording(calc, tmp_path):
    project, file = calc(PLAIN), tmp_path / "tasks.jsonl"
    gaps = mine(project, "--kinds=gap", file=file)
    assert {task.metadata["category"] for task in gaps.tasks} == {"gap"}
    others = mine(project, "--kinds=repair, function", file=file)
    assert {task.metadata["category"] for task in others.tasks} == {"function", "repair"}
    assert "run the tests" not in others.said
    refused = CliRunner().invoke(app, ["data", "mine", str(project), "--kinds=gaps", f"--output={file}"])
    assert (refused.exit_code, "one or more of function, gap, repair" in refused.output) == (2, True)


@pytest.mark.long
def test_an_interrupted_recording_goes_on_and_two_workers_record_what_one_does(calc, tmp_path, monkeypatch):
    many = "".join(f"    def test_{n}(self): self.assertEqual(gross({4 * n}), {5 * n})\n" for n in range(10, 70))
    project, plain, jobs = calc({**CALC, "tests/test_prices.py": TEST + many}), PythonSuite.record, []
    alone = read_project(mine(project, "--limit=1").tasks[0].place.project).parts[0]

    def record(suite, tests, *more):
        jobs.append((suite, len(tests)))
        if len(jobs) == 2:
            raise RunStopped("interrupted")
        return plain(suite, tests, *more)

    monkeypatch.setattr(PythonSuite, "record", record)
    file = tmp_path / "again.jsonl"
    assert "interrupted" in mine(project, "--limit=1", file=file).said
    monkeypatch.setattr(passes, "ALONE_S", 0.0)
    again = read_project(mine(project, "--limit=1", "--max-workers=2", file=file).tasks[0].place.project).parts[0]
    assert (again.tests, again.reach) == (alone.tests, alone.reach)
    assert sum(count for _, count in jobs[2:]) == 2 * 61 - jobs[0][1]
    assert len({suite for suite, _ in jobs[2:]}) == 2
    assert not list(tmp_path.glob("again.project/*.recording.jsonl"))


@pytest.mark.long
def test_tests_that_import_only_after_another_file_has_failed_to_still_verify(calc, verifier):
    half_installed = {"calc/__init__.py": "import calc.prices\nimport psycopg2", "tests/test_a.py": "import calc"}
    task = mine(calc({**CALC, **half_installed, "tests/test_prices.py": TEST}, *PYTEST), "--limit=1").tasks[0]
    assert verifier.verify(task.reference, task).status == "passed"


@pytest.mark.long
def test_tasks_are_moved_with_their_project_and_a_changed_project_is_mined_anew(calc, tmp_path):
    project = calc(PLAIN)
    first = mine(project, file=project / "data" / "tasks.jsonl")
    assert "run the tests" not in mine(project, file=first.file).said
    shutil.copytree(project / "data", tmp_path / "moved")
    write_files(project, {"calc/prices.py": CALC["calc/prices.py"].replace("subtotal", "sum_")})
    assert "sum_" in mine(project, file=first.file).find("function").reference
    shutil.rmtree(project / "data")
    assert (
        CliRunner().invoke(app, ["data", "validate", str(tmp_path / "moved/tasks.jsonl"), "--changes=2"]).exit_code == 0
    )
    shutil.rmtree(tmp_path / "moved/tasks.project")
    said = CliRunner().invoke(app, ["data", "validate", str(tmp_path / "moved/tasks.jsonl")]).output
    assert "must be moved with their file" in " ".join(said.split())
