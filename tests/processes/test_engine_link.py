"""A step's link to an engine server that answers once, and then hangs."""

from __future__ import annotations

import signal
import subprocess
import sys

import pytest

from haloforge.core.errors import ProcessLost
from haloforge.processes import engine_link

SERVER = """
import time
from haloforge.processes import engine_link
listener = engine_link.listen()
print(flush=True)
step = listener.accept()
step.send(step.recv()[1])
time.sleep(600)
"""


@pytest.mark.parametrize("hangs_in", ["a call", "the next step's connection"])
def test_a_server_that_hangs_is_killed_and_not_waited_for(monkeypatch, hangs_in):
    with (
        engine_link.offer_engine_server(),
        subprocess.Popen([sys.executable, "-c", SERVER], stdout=subprocess.PIPE) as server,
    ):
        server.stdout.readline()
        with engine_link.link_to_engine_server() as link:
            assert link.call("echo", 7) == 7
            monkeypatch.setattr(engine_link, "ANSWER_TIMEOUT_S", 0.05)
            if hangs_in == "a call":
                with pytest.raises(ProcessLost, match="died or hangs"):
                    link.call("echo", 8)
            else:
                engine_link.release_engine()
        assert server.wait(60) == -signal.SIGKILL
