"""Which of the files that a reward opens outdate its stored verdicts, seen through `verify --output`."""

from __future__ import annotations

import json
import os
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from typer.testing import CliRunner

from tests.support.cli import app

IMPORTS = "import atexit, glob, importlib, json, os, pathlib, shelve, sqlite3, subprocess, sys, tempfile\n"


@pytest.fixture(autouse=True)
def place(tmp_path, home, monkeypatch):
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")
    Path("rows.jsonl").write_text(json.dumps({"id": "a", "prompt": "Say yes.", "completion": "yes"}) + "\n")


def write_reward(expression, setup=""):
    body = f"def reward(completions, **columns):\n    return [float({expression})]\n"
    Path("graded.py").write_text(f"{IMPORTS}{setup}\n{body}")


def verify():
    """Return the reward, and whether it was in the output already."""
    words = ["verify", "rows.jsonl", f"--verifier={Path.cwd()}/graded.py:reward", "--output=out.jsonl"]
    done = CliRunner().invoke(app, words, catch_exceptions=False)
    assert done.exit_code == 0, done.output
    return json.loads(Path("out.jsonl").read_text())["reward"], "already" in done.output


def write_number(number):
    Path("number.txt").write_text(str(number))


def write_database(number):
    with closing(sqlite3.connect("numbers.db")) as database:
        database.executescript(f"PRAGMA journal_mode = WAL; PRAGMA user_version = {number}")


def add_file(number):
    Path("rules").mkdir(exist_ok=True)
    Path(f"rules/{number}.txt").write_text("1")


def install_package(number):
    package = Path("env/site-packages/graded_rates")
    package.mkdir(parents=True, exist_ok=True)
    (package / "__init__.py").write_text(f"RATE = {number}{' ' * number}\n")


def create_file(number):
    if number == 2:
        write_number(number)


READ_OR_DEFAULT = """
def read():
    try:
        return open("number.txt").read()
    except OSError:
        return 1
"""
READERS = {
    "in a call": ("open('number.txt').read()", "", write_number),
    "on import": ("NUMBER", "NUMBER = pathlib.Path('number.txt').read_text()", write_number),
    "opened for both": ("open('number.txt', 'r+').read()", "", write_number),
    "by another program": ("subprocess.check_output('cat number.txt', shell=True)", "", write_number),
    "database": ("sqlite3.connect('numbers.db').execute('PRAGMA user_version').fetchone()[0]", "", write_database),
    "added to a folder": ("sum(int(open(file).read()) for file in glob.glob('rules/*.txt'))", "", add_file),
    "missing at first": ("read()", READ_OR_DEFAULT, create_file),
    "package": (
        "sys.path.append(os.path.abspath('env/site-packages')) or importlib.import_module('graded_rates').RATE",
        "",
        install_package,
    ),
}


@pytest.mark.few(1)
@pytest.mark.parametrize("reader", READERS)
def test_a_change_of_what_the_reward_reads_is_scored_again(reader):
    expression, setup, prepare = READERS[reader]
    write_reward(expression, setup)
    prepare(1)
    assert verify() == (1, False)
    assert verify() == (1, True)
    prepare(2)
    assert verify() == (2, False)


WRITERS = {
    "counter": "def act():\n    n = int(open('state').read())\n    open('state', 'w').write(str(n + 1))",
    "log": "def act():\n    print('called', file=open('state', 'a'))",
    "replaced": "def act():\n    open('state').read()\n    open('new', 'w').close()\n    os.replace('new', 'state')",
    "at exit": "open('state').read()\ndef act():\n    atexit.register(lambda: open('state', 'a').write('1'))",
    "database": "def act():\n    sqlite3.connect('state.db').executescript('CREATE TABLE IF NOT EXISTS t (a)')",
    "temporary": "def act():\n    with tempfile.NamedTemporaryFile() as file:\n        open(file.name).read()",
}


@pytest.mark.few(1)
@pytest.mark.parametrize("writer", WRITERS)
def test_what_the_reward_writes_does_not_count(writer):
    write_reward("act() or 1", WRITERS[writer])
    Path("state").write_text("0")
    verify()
    for name in ("state", "state.db"):
        Path(name).write_text("77")  # as another command with this reward would
    assert verify() == (1, True)


@pytest.mark.long
def test_a_file_counts_by_its_content_and_also_in_a_copy_of_the_working_folder(tmp_path, monkeypatch):
    write_reward("open('number.txt').read()")
    write_number(1)
    verify()
    os.utime("number.txt", (0, 0))
    monkeypatch.chdir(shutil.copytree(".", tmp_path / "copy"))
    assert verify() == (1, True)
    write_number(2)
    assert verify() == (2, False)
