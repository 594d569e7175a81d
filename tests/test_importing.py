"""haloforge inside of another program: importing it changes nothing there but the limit on digits."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

import haloforge
from haloforge.judge.answers.lexing import explain_syntax_error
from haloforge.judge.importers.foreign_rows import write_prompts
from haloforge.judge.tasks.prompts import read_prompts
from haloforge.judge.verifiers import get_verifier
from tests.support.layers import HEAVY

IMPORTING = """
import csv, decimal, gc, importlib, locale, logging, multiprocessing, os, pkgutil, signal, socket, sys, threading
import warnings

def state():
    umask = os.umask(0)
    os.umask(umask)
    root = logging.getLogger()
    return {
        "environment": dict(os.environ), "folder": os.getcwd(), "umask": umask,
        "locale": locale.setlocale(locale.LC_ALL),
        "recursion": sys.getrecursionlimit(),
        "warnings": [*warnings.filters], "logging": (root.level, [*root.handlers], logging.root.manager.disable),
        "signals": {number: signal.getsignal(number) for number in signal.valid_signals()},
        "start method": multiprocessing.get_start_method(allow_none=True), "threads": threading.active_count(),
        "sys.path": [*sys.path], "finders": [*sys.meta_path], "path hooks": [*sys.path_hooks],
        "hooks": (sys.excepthook, sys.displayhook, sys.stdout, sys.stderr),
        "collector": (gc.isenabled(), gc.get_threshold()),
        "csv": csv.field_size_limit(), "decimal": repr(decimal.getcontext()), "sockets": socket.getdefaulttimeout(),
    }

for name in (*HEAVY, "verifiers"):
    sys.modules[name] = None  # what they change is theirs
before, told, imported = state(), set(), 0
for found in pkgutil.walk_packages(PATH, "haloforge."):
    if {"inside", "gym_inside", "with_pytest"} & {*found.name.split(".")}:  # these are imported in sandboxes only
        continue
    try:
        importlib.import_module(found.name)
        imported += 1
    except ImportError as e:
        assert any(name in str(e) for name in (*HEAVY, "verifiers")), (found.name, e)
    after = state()
    after["finders"] = [one for one in after["finders"] if type(one).__name__ != "MovedModules"]
    for name in before:
        if after[name] != before[name] and name not in told:
            told.add(name)
            print(f"{found.name} changes {name}: {before[name]} to {after[name]}")
print(imported > 150)
"""


def test_importing_any_module_changes_nothing_else_in_the_process():
    code = f"HEAVY = {sorted(HEAVY)}\nPATH = {[*haloforge.__path__]}\n{IMPORTING}"
    plain = {name: os.environ[name] for name in ("PATH", "HOME")}
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False, env=plain)
    assert done.stdout == "True\n", done.stdout + done.stderr


@pytest.mark.parametrize(("before", "after"), [(640, 100_000), (4300, 100_000), (200_000, 200_000), (0, 0)])
def test_the_limit_on_digits_is_raised_and_never_lowered(before, after):
    code = "import sys, haloforge.core; print(sys.get_int_max_str_digits())"
    assert int(subprocess.check_output([sys.executable, "-X", f"int_max_str_digits={before}", "-c", code])) == after


def repeated(digit: int, count: int) -> int:
    """The number that has this digit so many times."""
    return digit * (10**count - 1) // 9


def test_a_number_beyond_the_limit_of_haloforge_is_refused_in_words():
    assert explain_syntax_error(f"a = 1\nb = {'7' * 100_000}") == ""
    assert explain_syntax_error(f"a = 1\nb = {'7' * 100_001}") == (
        "line 2: a number has more than 100,000 digits; write it in hexadecimal"
    )


def test_tasks_with_long_numbers_are_judged_in_threads(tmp_path):
    long = "7" * 5000
    calls = {"fn_name": "same", "inputs": [[0]], "outputs": [0]}
    rows = [
        json.dumps({"id": "call", "prompt": "same", "input_output": json.dumps(calls)}).replace("0", long),
        f'{{"id": "program", "prompt": "p", "language": "python", "kept": {long}, "tests":'
        f' [{{"input": {long}, "output": {"15" + "5" * 4998 + "4"}}}]}}',
    ]
    (tmp_path / "tasks.jsonl").write_text("\n".join(rows))
    write_prompts(tmp_path / "again.jsonl", read_prompts(tmp_path / "tasks.jsonl"))
    tasks = read_prompts(tmp_path / "again.jsonl")
    assert tasks[1].metadata["kept"] == repeated(7, 5000)
    verifier = get_verifier("auto", max_workers=2)
    answers = ["def same(n):\n    return n\n", "import sys\nsys.set_int_max_str_digits(0)\nprint(int(input()) * 2)\n"]
    with ThreadPoolExecutor(4) as pool:
        results = list(pool.map(verifier.verify, answers * 2, tasks * 2))
    assert [result.status for result in results] == ["passed"] * 4, results


def test_a_star_import_gives_the_public_names_and_only_verifiers_sees_its_taskset(monkeypatch):
    monkeypatch.delitem(sys.modules, "verifiers.v1", raising=False)
    exec("from haloforge import *", names := {})
    assert {"train_raft", "build_sql_prompt", "BadInput"} <= {*names}
    monkeypatch.setitem(sys.modules, "verifiers.v1", None)
    assert "CodeTaskset" in haloforge.__all__
