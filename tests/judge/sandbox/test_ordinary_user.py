"""The tests of the sandbox once more, as an ordinary user: user namespaces instead of root's rights."""

from __future__ import annotations

import os
import subprocess

import pytest

from tests.support import ordinary

pytestmark = pytest.mark.xdist_group("boxes")  # they look for processes by name


@pytest.mark.few(1)
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, else these tests run as an ordinary user anyway")
@pytest.mark.parametrize(
    "file",
    [
        "sandbox/test_sandboxes.py",
        "sandbox/test_levels.py",
        pytest.param("sandbox/test_calls.py", marks=pytest.mark.long),
        pytest.param("sandbox/test_zygotes.py", marks=pytest.mark.long),
        pytest.param("verifiers/test_verifiers.py", marks=pytest.mark.long),
        pytest.param("kinds/program/test_checkers.py", marks=pytest.mark.long),
    ],
)
def test_all_of_it_holds_for_an_ordinary_user(file):
    command = [ordinary.python(), "-m", "pytest", "-q", "-p", "no:cacheprovider", "--rootdir=/", "-c/dev/null"]
    path = str(ordinary.ROOT / "tests/judge" / file)
    done = subprocess.run([*ordinary.COMMAND, *command, path], **ordinary.QUIET)
    assert done.returncode == 0, done.stdout[-5000:] + done.stderr
    assert " passed" in done.stdout
