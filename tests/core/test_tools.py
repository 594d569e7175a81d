"""Waiting for a program of this machine."""

import pytest

from haloforge.core.errors import RunStopped
from haloforge.core.tools import run_tool


def test_a_program_that_hangs_is_killed_and_named():
    with pytest.raises(RunStopped, match=r"sleep had not ended after 0\.1 s"):
        run_tool(["sleep", "600"], limit_s=0.1)
