"""What a user's tool starts in a session of its own ends with the program that called the tool."""

from __future__ import annotations

import subprocess
import sys
import time

import psutil
import pytest

TOOL = """
import subprocess

def detach():
    quiet = dict(stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    return subprocess.Popen(["sleep", "120"], start_new_session=True, **quiet).pid
"""
PROGRAM = """
import asyncio
from haloforge.core.records import Task, ToolCall
from haloforge.judge.tools.definitions import ToolSettings
from haloforge.judge.tools.runner import ToolRunner

runner = ToolRunner(ToolSettings(["own_tools.py"]))
print(asyncio.run(runner.open(Task("a", "")).call(ToolCall("detach", "{}"))).text)
runner.close()
"""


def is_running(pid):
    try:
        return psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


@pytest.mark.long
def test_a_detached_child_of_a_tool_ends_with_the_program(tmp_path):
    (tmp_path / "own_tools.py").write_text(TOOL)
    pid = int(subprocess.check_output([sys.executable, "-c", PROGRAM], cwd=tmp_path))

    deadline = time.monotonic() + 60
    while is_running(pid) and time.monotonic() < deadline:
        time.sleep(0.1)
    assert not is_running(pid)
