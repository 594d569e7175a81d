"""Pythons that lack a part of `os`: conda's, and uv's until July 2026, are built against an old C library."""

from __future__ import annotations

import subprocess
import sys

import pytest

from haloforge.judge.sandbox import LANDLOCK, NS, RLIMITS
from tests.support.in_sandboxes import wait_until
from tests.support.processes import alive

LACKING = """
import os, posix
def spawn(*words, started=posix.posix_spawn, setsid=False, **options):
    if setsid:
        raise NotImplementedError("posix_spawn: setsid unavailable on this platform")
    return started(*words, **options)
for module in (os, posix):
    module.posix_spawn = spawn
    for name in ("memfd_create", "pidfd_open", "MFD_CLOEXEC", "P_PIDFD"):
        vars(module).pop(name, None)
"""

JUDGE = """
import sys
from haloforge.judge.sandbox import canaries, zygotes
from haloforge.judge.verifiers import Case, GCCVerifier, Task, PytestVerifier
lacking, level = sys.argv[1:]
zygotes._BOOT = lacking + zygotes._BOOT
canaries._ATTACKS = lacking + canaries._ATTACKS
if level != "rlimits":
    print(canaries.attack(level))
canaries._answers[False] = level
doubled = Task("p", "t", language="c", cases=(Case("4", "8"),))
for factor in (2, 3):
    code = '#include <stdio.h>\\nint main(void) { int n; scanf("%d", &n); printf("%d", FACTOR * n); }'
    result = GCCVerifier().verify(code.replace("FACTOR", str(factor)), doubled)
    print(result.level, result.status, result.error)
tests = Task("p", "t", language="python", tests="def test_it():\\n    assert double(4) == 8\\n", tests_kind="python")
for factor in (2, 3):
    result = PytestVerifier().verify(f"def double(n):\\n    return {factor} * n\\n", tests, as_it_stands=True)
    print(result.level, result.status)
"""


@pytest.mark.long
@pytest.mark.parametrize("level", [NS, LANDLOCK, RLIMITS])
def test_verdicts_need_nothing_of_os_that_a_python_for_old_systems_lacks(level):
    done = subprocess.run(
        [sys.executable, "-c", LACKING + JUDGE, LACKING, level], capture_output=True, text=True, check=False
    )
    proved = [] if level == RLIMITS else ["[]"]
    verdicts = ["passed None", "wrong_answer None", "passed", "tests_failed"]
    assert done.stdout.splitlines() == [*proved, *(f"{level} {words}" for words in verdicts)], done.stderr


def test_processes_end_with_an_owner_whose_python_lacks_pidfd_open(tmp_path):
    code = """
import os, subprocess, sys
from haloforge.core import leash
leash._WATCH = sys.argv[1] + leash._WATCH
name = leash.make_token()
leash.kill_at_exit(name, grace_s=0)
quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
print(subprocess.Popen(["sleep", "99"], env={name: "1"}, **quiet).pid)
"""
    done = subprocess.run([sys.executable, "-c", LACKING + code, LACKING], capture_output=True, text=True, check=True)
    pid = int(done.stdout)
    wait_until(lambda: not alive(pid), seconds=60)
