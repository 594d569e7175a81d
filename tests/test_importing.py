"""haloforge inside of another program: importing it changes nothing there, and numbers of many digits go through."""

from __future__ import annotations

import ast
import json
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from hypothesis import given
from hypothesis import strategies as st

import haloforge
from haloforge.core import long_numbers
from haloforge.judge.answers.lexing import explain_syntax_error
from haloforge.judge.tasks.prompts import read_prompts, write_prompts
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
        "digits of numbers": sys.get_int_max_str_digits(), "recursion": sys.getrecursionlimit(),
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


def test_importing_any_module_changes_nothing_in_the_process():
    code = f"HEAVY = {sorted(HEAVY)}\nPATH = {[*haloforge.__path__]}\n{IMPORTING}"
    plain = {name: os.environ[name] for name in ("PATH", "HOME")}
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False, env=plain)
    assert done.stdout == "True\n", done.stdout + done.stderr


@pytest.fixture(params=[640, 4300])
def limit(request):
    """Python's limit as the program has set it that uses haloforge."""
    before = sys.get_int_max_str_digits()
    sys.set_int_max_str_digits(request.param)
    yield request.param
    assert sys.get_int_max_str_digits() == request.param
    sys.set_int_max_str_digits(before)


def repeated(digit: int, count: int) -> int:
    """The number that has this digit so many times."""
    return digit * (10**count - 1) // 9


@given(st.integers(1, 9), st.integers(1, 6000), st.integers(0, 3000))
def test_numbers_of_any_length_are_read_and_written_exactly(digit, count, zeros):
    text, number = str(digit) * count + "0" * zeros, repeated(digit, count) * 10**zeros
    assert long_numbers.read_number(f"-{text}") == -number
    assert long_numbers.from_json(f'{{"a": [{text}, 1.5]}}') == {"a": [number, 1.5]}
    assert long_numbers.to_json({"a": [-number, "x"], "b": 1}) == f'{{"a": [-{text}, "x"], "b": 1}}'
    assert long_numbers.write_literal([(number,)]) == f"[({text},)]"
    assert long_numbers.read_literal(f"{{'a': (-{text}, '{text}')}}") == {"a": (-number, text)}


def test_python_code_with_long_numbers_is_parsed_as_it_stands(limit):
    long = "7" * 5000
    code = f'a = {long}; b = 1\nc = \'{long}\', {long}.0, 0x{long}  # {long}\nd = """\'{long}""", {long[:-1]}_8\n'
    tree = long_numbers.parse_module(code)
    assert ast.get_source_segment(code, tree.body[1]) == "b = 1"
    assert f"a = {long}" in ast.unparse(tree)
    found: dict[str, object] = {}
    exec(long_numbers.compile_python(tree, "code"), found)
    assert found["a"] == repeated(7, 5000)
    assert found["c"] == (long, float("inf"), int(long, 16))
    assert found["d"] == (f"'{long}", repeated(7, 5000) + 1)


def test_a_number_beyond_the_limit_of_haloforge_is_refused_in_words():
    assert explain_syntax_error(f"a = 1\nb = {'7' * 100_000}") == ""
    assert explain_syntax_error(f"a = 1\nb = {'7' * 100_001}") == (
        "line 2: a number has more than 100,000 digits; write it in hexadecimal"
    )
    with pytest.raises(ValueError, match="more than 100,000 digits"):
        repr(long_numbers.LongNumber(16**100_000))


def test_tasks_with_long_numbers_are_judged_in_threads_of_a_program_with_a_limit_of_its_own(limit, tmp_path):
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


def test_code_is_parsed_although_python_confuses_two_threads_at_it(monkeypatch):
    parse, faults = (
        ast.parse,
        iter((SystemError("AST constructor recursion depth mismatch (before=60, after=44)"),) * 2),
    )

    def flaky(code):
        for fault in faults:
            raise fault
        return parse(code)

    monkeypatch.setattr(long_numbers.ast, "parse", flaky)
    assert ast.unparse(long_numbers.parse_module("x = 1")) == "x = 1"


def test_a_star_import_gives_the_public_names_and_only_verifiers_sees_its_taskset(monkeypatch):
    monkeypatch.delitem(sys.modules, "verifiers.v1", raising=False)
    exec("from haloforge import *", names := {})
    assert {"train_raft", "build_sql_prompt", "BadInput"} <= {*names}
    monkeypatch.setitem(sys.modules, "verifiers.v1", None)
    assert "CodeTaskset" in haloforge.__all__
