"""The process in which a measurement runs."""

import json
import subprocess
import sys

ABORTS_AT_SHUTDOWN = """
import atexit, os
from haloforge.readiness import on_device

def measure(model, folder):
    atexit.register(os.abort)  # as autograd's thread can on a GPU
    return {"model": model}

on_device.MEASUREMENTS["attention"] = measure
on_device.main("attention", "tiny", ".")
"""


def test_a_finished_measurement_does_not_depend_on_pythons_shutdown():
    process = subprocess.run([sys.executable, "-c", ABORTS_AT_SHUTDOWN], capture_output=True, text=True)

    assert process.returncode == 0, process.stderr
    assert json.loads(process.stdout) == {"model": "tiny"}
