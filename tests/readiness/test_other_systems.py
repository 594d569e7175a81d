"""Other systems than the one that tests run on: macOS, Windows, ARM, newer Pythons and newer compilers."""

from __future__ import annotations

import ctypes
import shutil
import subprocess
import sys

import pytest

from haloforge.core.errors import BadInput
from haloforge.engine.launch import build_cpu_arguments
from haloforge.engine.settings import EngineSettings
from haloforge.hardware.packages import require_libnuma
from haloforge.judge.verifiers import Case, Task, get_verifier
from haloforge.judge.verifiers.toolchain import find_lenient_flags
from haloforge.readiness.installing import refuse_newer_python
from haloforge.readiness.software import check_requirement

PRETEND = """
import platform, runpy, sys
_, system, machine, *sys.argv = sys.argv
platform.system, platform.machine = lambda: system, lambda: machine
if system == "Windows":
    sys.modules.update(dict.fromkeys(("resource", "fcntl", "pwd", "termios")))
runpy.run_module(sys.argv[0], run_name="__main__")
"""
OLD_C = """#include <stdio.h>
twice(n) { return 2 * n; }
int main() { long wide = 0; int *other = &wide, *number = 4; printf("%d", twice(abs(-4)) + !number + !other); }
"""


@pytest.mark.parametrize(
    ("typed", "code", "words"),
    [
        ("Windows AMD64 haloforge version", 2, "needs WSL 2"),
        ("Windows AMD64 haloforge.sft", 2, "needs WSL 2"),
        ("Darwin arm64 haloforge.raft", 2, "on macOS no answer can be judged"),
        ("Darwin arm64 haloforge.hardware.platforms", 2, "on macOS no answer can be judged"),
        ("Linux aarch64 haloforge version", 0, "without a filter of system calls"),
    ],
)
def test_the_first_command_says_what_works(typed, code, words):
    done = subprocess.run([sys.executable, "-c", PRETEND, *typed.split()], capture_output=True, text=True, check=False)
    (line,) = done.stderr.splitlines()
    assert (done.returncode, words in line) == (code, True), line


def test_a_system_without_libnuma_is_told_before_the_engine_fails_for_it(monkeypatch):
    assert not list(check_requirement("libnuma", "absent", require_libnuma))
    load = ctypes.CDLL
    monkeypatch.setattr(ctypes, "CDLL", lambda name: load(f"absent-{name}"))
    assert [check.good for check in check_requirement("libnuma", "absent", require_libnuma)] == [False]
    with pytest.raises(BadInput, match=r"apt-get install libnuma1.*Without root"):
        build_cpu_arguments(EngineSettings("model"))


def test_a_python_without_wheels_is_refused_before_anything_is_installed():
    refuse_newer_python((3, 14))
    with pytest.raises(BadInput, match=r"Python 3\.15, and the pinned packages have wheels up to 3\.14"):
        refuse_newer_python((3, 15))


@pytest.mark.parametrize("compiler", ["gcc", "clang"])
def test_c_that_old_compilers_only_warn_of_passes_with_the_installed_one(compiler):
    if not shutil.which(compiler):
        pytest.skip(f"no {compiler}")
    result = get_verifier(compiler).verify(OLD_C, Task("p", "t", language="c", cases=(Case("", "8"),)))
    assert result.status == "passed", result


@pytest.mark.parametrize("flag", ["-fpermissive", "-Wno-error=int-conversion"])
def test_a_strict_compiler_gets_the_flags_with_which_it_relents(flag, tmp_path):
    """Stand-ins for gcc 14 and clang 16."""
    compiler = tmp_path / "cc"
    compiler.write_text(f'#!/bin/sh\ncase " $* " in *" {flag} "*) exit 0;; esac\nexit 1\n')
    compiler.chmod(0o755)
    assert flag in find_lenient_flags(str(compiler))
