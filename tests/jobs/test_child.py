"""A job's child process hands back its result, its error and its output, and ends when the caller is interrupted."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys

import pytest

import haloforge
from haloforge.api.arguments import name_arguments
from haloforge.jobs.child import call_in_child


def test_the_result_and_the_output_arrive_under_a_running_event_loop(capsys):
    async def as_in_a_notebook():
        call_in_child(print, "from the child", quiet=True)
        return call_in_child(os.getpid, quiet=True)

    assert asyncio.run(as_in_a_notebook()) != os.getpid()
    assert capsys.readouterr().out == "from the child\n"


def test_where_the_command_would_exit_the_function_raises(tmp_path):
    with pytest.raises(haloforge.BadInput, match=r"prompts 'absent\.jsonl' not found"):
        haloforge.evaluate_model("model", "absent.jsonl", output=tmp_path / "result.json")


def test_a_child_that_dies_is_an_error():
    with pytest.raises(haloforge.RunStopped, match="killed by signal 9"):
        call_in_child(signal.raise_signal, signal.SIGKILL, quiet=True)


def test_an_interrupted_caller_goes_on_without_its_child():
    script = """
import os, signal
from haloforge.jobs.child import call_in_child
signal.signal(signal.SIGINT, signal.default_int_handler)
try:
    call_in_child(exec, f"import os, time; print(os.getpid(), flush=True); time.sleep(600)", quiet=True)
except KeyboardInterrupt:
    print(os.path.exists(f"/proc/{input()}"))
"""
    pipe = subprocess.PIPE
    caller = subprocess.Popen([sys.executable, "-c", script], stdin=pipe, stdout=pipe, text=True)
    child = caller.stdout.readline()
    caller.send_signal(signal.SIGINT)
    assert caller.communicate(child)[0] == "False\n"


def test_errors_name_arguments_and_not_flags(tmp_path):
    with pytest.raises(haloforge.BadInput, match="`quantize` works only with `format` gguf"):
        haloforge.export_model(tmp_path, quantize="q8_0")


def test_a_command_or_a_path_in_an_error_keeps_its_dashes():
    @name_arguments
    def fail(format="merged", fresh=False):
        raise haloforge.BadInput("a--model: run haloforge export a --format merged; use --fresh or another --output")

    with pytest.raises(haloforge.BadInput) as raised:
        fail()
    assert (
        str(raised.value)
        == "a--model: run haloforge export a --format merged; use `fresh=True` or another `output_dir`"
    )
