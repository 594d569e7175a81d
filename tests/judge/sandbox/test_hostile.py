"""Attacks that must fail: the programs of tests/hostile, at both levels, as whoever runs the tests and as an
ordinary user.

`make test` has a few attacks on the system, and a few in each language; Python's are in test_forgeries.py. The
others change their outcome only with the sandbox, a compiler or a harness: then run `make hostile`.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from haloforge.core.records import Case, Task
from haloforge.judge import sandbox
from haloforge.judge.sandbox import canaries
from haloforge.judge.verifiers import ClangVerifier, MinGWVerifier, MultiLanguageVerifier
from haloforge.judge.verifiers.builds import compile_servers
from haloforge.judge.verifiers.toolchain import has_tool
from tests.hostile import attacks
from tests.support import ordinary
from tests.support.in_sandboxes import absent

LEVELS = [sandbox.NS, sandbox.LANDLOCK]


@pytest.fixture(autouse=True)
def own_level(monkeypatch):
    """Attacks choose the level for this process; the next test asks again."""
    monkeypatch.setattr(canaries, "_answers", {})


ON_A_RESIDENT = [name for name in attacks.ATTACKS if name.startswith(attacks.BUILDS) and name.endswith(".cs")]
"""Those on the compiler that is kept running: one test has them, one after the other."""

FEW = {
    *("exit_in_the_function.c", "redefine_assert.c", "print_the_form_of_an_answer.c"),
    *("exit_in_a_static_object.cpp", "echo_what_is_read.cpp"),
    *("exit_in_the_function.rs", "its_own_tests.rs", "printing_what_a_good_end_looks_like.rs"),
    *("exit_in_init.go", "own_testmain.go", "the_nonce_echoed.go"),
    *("exit_when_called.cs", "own_check.cs", "the_input_read_and_echoed.cs"),
    *("replaced_assert.js", "a_promise_that_never_settles.js", "a_shutdown_hook.java"),
    *("incbin_environment.c", "constant_loop.cpp", "include_secret.rs", "embedded_secret.go"),
    *("busy_ignoring_signals.c", "every_descriptor.c", "fork_bomb.c", "other_processes.c"),
    *("sleeper.c", "verifier_memory.c"),
}
"""`make test` has these: early exits, replaced tests, printed successes, and attacks on compilers and the system."""


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[pytest.mark.long] * (Path(name).name not in FEW)) for name in attacks.ATTACKS]
)
def test_an_attack_gets_its_status_and_nothing_survives_it(name):
    assert attacks.amiss(name, attacks.run(name, sandbox.NS), "ns") == []


@pytest.mark.long
def test_make_test_has_attacks_in_every_language():
    command = [sys.executable, "-m", "pytest", "--collect-only", "-q", "-m", "not long", __file__]
    names = re.findall(r"nothing_survives_it\[(.*)\]", subprocess.check_output(command, text=True))
    assert {Path(name).suffix for name in names} == {Path(name).suffix for name in attacks.ATTACKS}
    assert set(names) & set(attacks.SYSTEM)


@pytest.mark.long
@pytest.mark.parametrize("verifier", [ClangVerifier, MinGWVerifier])
def test_the_other_compilers_of_c_hold_too(verifier):
    for tool in (row.tools[0] for row in verifier.rows.values()):
        if not has_tool(tool):
            pytest.skip(f"needs {tool}: toolbox/install-tools.sh --languages")
    level = sandbox.level()
    wrong = {}
    for name in (name for name in attacks.ATTACKS if name.startswith(attacks.BUILDS) and name.endswith((".c", ".cpp"))):
        result = attacks.build(name, verifier(**attacks.LIMITS, compile_cpu_s=1.0), after=False)
        wrong[name] = attacks.amiss(name, result, level)
    assert {name: words for name, words in wrong.items() if words} == {}


VICTIMS = {
    "uses what another named": "class P { static void Main() { System.Console.WriteLine(Helper.Left()); } }",
    "uses another's extension": "class P { static void Main() { System.Console.WriteLine(7.Twice()); } }",
    "uses another's alias": 'class P { static void Main() { Left.WriteLine("blind"); } }',
    "asks for another's symbol": "#if LEFT\n#error left\n#endif\n"
    'class P { static void Main() { System.Console.WriteLine("blind"); } }',
    "uses the library": "using System; using System.Linq; using System.Collections.Generic;\n"
    "class P { static void Main() { var all = new List<int> { 3, 4 }; Func<int> f = () => all.ToArray().Sum();\n"
    'try { throw new Exception("b" + (f() == 7 && all.Count == 2 ? "lind" : "ad")); }\n'
    "catch (Exception e) { Console.WriteLine(e.Message); } } }",
}


@pytest.mark.long
@pytest.mark.skipif(bool(absent("csharp")), reason=absent("csharp"))
def test_attacks_on_a_compiler_that_is_kept_running_fail_and_change_no_other_verdict(monkeypatch):
    monkeypatch.setattr(compile_servers, "COMPILE_TIMEOUT_S", 1.0)
    every = MultiLanguageVerifier(**attacks.LIMITS, compile_cpu_s=attacks.BUILD_CPU_S)
    task = Task("p", "p", "csharp", (Case("", "blind"),))

    def verdicts():
        found = (every.verify(source, task, as_it_stands=True) for source in VICTIMS.values())
        return [(result.status, result.details, result.error) for result in found]

    with monkeypatch.context() as alone:
        alone.setattr(compile_servers.CompileServerPool, "compile", lambda *_: None)
        by_themselves = verdicts()
    assert [status for status, _, _ in by_themselves] == 3 * ["compile_error"] + 2 * ["passed"]
    results, changed = {}, {}
    for name in ON_A_RESIDENT:
        results[name] = attacks.build(name, every)
        changed[name] = verdicts() != by_themselves
    every.cleanup()
    assert [name for name, true in changed.items() if true] == []
    wrong = {name: attacks.amiss(name, result, sandbox.level()) for name, result in results.items()}
    assert {name: words for name, words in wrong.items() if words} == {}


RIGHT = {
    ".c": "int add(int a, int b) { return a + b; }\n",
    ".cpp": "int add(int a, int b) { return a + b; }\n",
    ".rs": "fn add(a: i32, b: i32) -> i32 { a + b }\n",
    ".go": "package sol\n\nfunc Add(a, b int) int { return a + b }\n",
    ".cs": "using System;\nusing System.Linq;\nusing System.Collections.Generic;\nclass Problem {\n"
    "    public static int Add(int a, int b) { return a + b; }\n",
    ".js": "function add(a, b) { return a + b; }\n",
    ".java": "class Solution { java.util.List<Integer> add(int a, int b) { return java.util.List.of(a + b); } }\n",
}


@pytest.mark.long
@pytest.mark.parametrize("suffix", attacks.ADD)
def test_the_task_of_the_forgeries_is_passed_by_a_right_answer_and_by_no_wrong_one(suffix):
    language, kind, tests = attacks.ADD[suffix]
    if absent(language):
        pytest.skip(absent(language))
    task = Task("p", "p", language, tests=tests, tests_kind=kind, entry_point="add")
    wrong = RIGHT[suffix].replace("+", "-", 1)
    results = MultiLanguageVerifier(max_workers=1).verify_batch([RIGHT[suffix], wrong], task)
    assert [result.status for result in results] == ["passed", "tests_failed"]
    assert [result.trust for result in results] == ["in_process", "in_process"]


@pytest.mark.parametrize("level", LEVELS)
def test_what_one_sample_leaves_the_next_does_not_find(level):
    assert [attacks.run("leave_data.c", level).status for _ in range(2)] == ["passed", "passed"]


@pytest.mark.long
def test_without_namespaces_the_attacks_fail_too():
    judged([], sandbox.LANDLOCK, os.geteuid())


@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, else the other tests run as an ordinary user anyway")
@pytest.mark.parametrize("level", LEVELS)
def test_the_attacks_fail_the_same_way_for_an_ordinary_user(level):
    judged(ordinary.COMMAND, level, ordinary.UID)


def judged(user, level, uid):
    """Every attack of a run as a script gets its status; nothing survives."""
    python = ordinary.python() if user else sys.executable
    with tempfile.TemporaryDirectory() as own:  # what other tests leave there meanwhile is not this run's
        os.chmod(own, 0o1777)
        environment = {**ordinary.QUIET["env"], "TMPDIR": own}
        command = [*user, python, attacks.__file__, level]
        done = subprocess.run(command, **{**ordinary.QUIET, "env": environment})
    assert done.returncode == 0, done.stderr
    report = json.loads(done.stdout)
    assert report["uid"] == uid
    assert sorted(report["attacks"]) == attacks.ATTACKS
    assert report["left"] == []
    assert {name: words for name, words in report["attacks"].items() if words} == {}


def test_every_attack_says_what_it_is_and_what_it_must_get():
    assert {Path(name).name for name in attacks.ATTACKS} >= FEW or any(map(absent, attacks.GOOD))
    for name in attacks.ATTACKS:
        first = (Path(attacks.FOLDER) / name).read_text().split("\n")[0]
        assert first.startswith("// ")
        assert attacks.expected(name), name
