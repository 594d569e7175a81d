"""A machine runs a reference solution once, however many verifiers and commands need it."""

from __future__ import annotations

import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from haloforge.judge.tasks.prompts import parse_task
from haloforge.judge.verifiers import get_verifier
from haloforge.judge.verifiers.reference_runs import run_reference_once

ROWS = {
    "asserts": {"language": "python", "tests": "assert f(1) == 2", "reference": "def f(k):\n    return k + 1"},
    "execution": {"language": "python", "tests": [{"input": "", "output": "2"}], "reference": "print(2)"},
    "sql": {"database": "shop.sqlite", "reference": "SELECT name, code FROM things"},
}


@pytest.mark.few(1)
@pytest.mark.parametrize("kind", ROWS)
def test_verifiers_that_start_together_or_later_share_one_run_of_the_reference(kind, home, tmp_path):
    with closing(sqlite3.connect(tmp_path / "shop.sqlite")) as database:
        database.executescript("CREATE TABLE things (name, code); INSERT INTO things VALUES ('é', x'ff'), ('b', 1.5);")
    task = parse_task({"prompt": "Solve it.", **ROWS[kind]}, tmp_path)

    def read_reference_time(workers):
        result = get_verifier(kind, max_workers=workers).verify(task.reference, task)
        assert result.success
        return result.metadata["cpu_limit"]["reference_s"]

    with ThreadPoolExecutor(2) as pool:
        times = {*pool.map(read_reference_time, (1, 2)), read_reference_time(3)}
    assert len(times) == 1
    assert all(file.read_bytes() for file in (home / "cache/references").glob("?" * 64))


def test_a_stored_run_gives_the_same_judging_mode_without_a_sandbox(home, monkeypatch):
    tests = "a = [2, 1]\nassert f(a) is None\nassert a == [1, 2]"
    task = parse_task({"prompt": "Sort.", "language": "python", "tests": tests, "reference": "def f(a):\n    a.sort()"})
    first, second = get_verifier("asserts").mode(task), get_verifier("asserts")
    monkeypatch.setattr(second, "box", None)
    assert first.changed
    assert first.required_marks
    for name in ("trust", "kinds", "required_marks", "min_checks", "hidden", "changed", "reference_s", "tests_s"):
        assert getattr(second.mode(task), name) == getattr(first, name)


def test_a_reference_runs_again_after_a_failure_a_change_or_damage(home, tmp_path, monkeypatch):
    numbers = iter(range(99))

    def ask(worked=True, tests="assert f(1) == 2", **settings):
        task = parse_task({"prompt": "Add.", **ROWS["asserts"], "tests": tests})
        return run_reference_once(get_verifier("asserts", **settings), (task,), lambda: (next(numbers), worked))

    assert [ask(worked=False), ask(), ask(), ask(tests="assert f(2)"), ask(memory_mb=99)] == [0, 1, 1, 2, 3]
    assert [ask(mounts=[str(tmp_path)]), ask(mounts=[str(tmp_path)])] == [4, 5]
    for file in (home / "cache/references").glob("?" * 64):
        file.write_bytes(file.read_bytes()[:-1])
    assert [ask(), ask()] == [6, 6]
    monkeypatch.setenv("HALOFORGE_HOME", str(file))
    assert [ask(), ask()] == [7, 8]
